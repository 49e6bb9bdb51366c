"""CPU quotas, for both versions of the cgroup file system. Control groups outlive a trial's namespaces."""

import contextlib
import os
from pathlib import Path

VERSION_1_ROOT = Path("/sys/fs/cgroup/cpu")
ROOT = VERSION_1_ROOT if (VERSION_1_ROOT / "cpu.cfs_quota_us").exists() else VERSION_1_ROOT.parent
PREFIX = "coterie-judge-"
# One percent of a core. A throttled node stalls for up to one period.
PERIOD_MICROSECONDS = 500_000
QUOTA_MICROSECONDS = 5_000


def stem(trial: int) -> Path:
    """Returns the start of the paths of a trial's groups."""
    return ROOT / f"{PREFIX}{os.getpid()}-{trial}"


def set_throttled(group: Path, is_throttled: bool) -> None:
    if ROOT == VERSION_1_ROOT:
        (group / "cpu.cfs_period_us").write_text(str(PERIOD_MICROSECONDS))
        (group / "cpu.cfs_quota_us").write_text(str(QUOTA_MICROSECONDS if is_throttled else -1))
    else:
        (group / "cpu.max").write_text(f"{QUOTA_MICROSECONDS if is_throttled else 'max'} {PERIOD_MICROSECONDS}")


def throttled_periods(group: Path) -> int:
    return int(dict(line.split() for line in (group / "cpu.stat").read_text().splitlines())["nr_throttled"])


def remove_unused() -> None:
    """Removes the empty groups of this run, and those that a killed run has left."""
    for group in ROOT.glob(f"{PREFIX}*"):
        owner = group.name.removeprefix(PREFIX).partition("-")[0]
        if owner == str(os.getpid()) or not Path("/proc", owner).exists():
            with contextlib.suppress(OSError):
                group.rmdir()
