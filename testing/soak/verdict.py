"""Judges the samples of a long run. README.md explains the rules."""

import itertools
from dataclasses import dataclass, field

from samples import EVENT_CLASSES, IN_USE, KIB, LOG_FILE_BYTES, MIB, Sample
from trend import Trend, level

BROADCAST_HISTORY_BYTES = 16 * MIB

# A seed's memory in use wanders by about 2 MiB.
SEED_DIP_MAX = 3 * MIB

# Each of a seed's shard groups has seven metrics.
GROUP_SERIES_MAX = 256 * 7

# A seed keeps 5,000 entries after a snapshot and 1,000 before it. More arrive until it has taken the next one.
LOG_ENTRIES_MAX = 5_000 + 1_000 + 2_000

# redb rounds a snapshot's space up to a power of two, and keeps two snapshots while it replaces one. Whenever it picks
# unused space for those, the disk rises although the store's content does not.
SNAPSHOTS_OF_SLACK = 4

# The share by which the snapshot may grow in the last third. The histories that no run fills add less than 5%.
SNAPSHOT_RISE_MAX = 0.2

# The share of the steady phase in which changes of leader may excuse failures. The planned changes take about a fifth.
EXCUSED_SHARE_MAX = 1 / 3

WINDOW_SAMPLES_MIN = 10

# The rise of each measure that counts as noise: an amount or a share of the level, whichever is more.
TOLERANCES = {
    IN_USE: (MIB, 0.05),
    # Resident memory includes the heaps' free space, so it can rise by 10% while the memory in use is level.
    "memory": (MIB, 0.15),
    "disk": (MIB, 0.2),
    "descriptors": (8, 0.1),
    "threads": (2, 0.0),
    "series": (15, 0.05),
}


@dataclass(frozen=True)
class History:
    """A bounded history of docs/reference/limits.md. It wraps once for each `capacity` items that it receives."""

    name: str
    capacity: int
    # The totals whose sum is the number of those items.
    inputs: tuple[str, ...]
    wraps_min: float = 3

    def wraps(self, sample: Sample) -> float:
        return sum(sample.totals.get(name, 0) for name in self.inputs) / self.capacity


# The departures that the peers see. The seeds' counters also include those before the peers start.
DEPARTURES = ("leave", "crash", "scoped_member")

HISTORIES = (
    History("Raft log between snapshots", 5_000, ("entries",)),
    History("Recent changes, timestamps of epochs", 10_000, ("joined", "left", "health")),
    History("Recent epochs for /v1/events", 1_024, (*DEPARTURES, "health")),
    History("Former members at a seed", 10_000, ("left", "died"), wraps_min=1.5),
    History("Former members at a peer", 1_024, DEPARTURES),
    History("Tags of former members, of 180 bytes", 128 * KIB // 180, ("left", "died")),
    History("Evidence of deaths", 1_000, ("died",)),
    History("Former addresses of a reusable token", 1_000, ("leave", "crash")),
    History("Tokens without a member", 256, ("scoped_member",)),
    History("Tokens that have read", 256, ("token_read",)),
    History("Named tokens of people and jobs", 1_024, ("token_read",), wraps_min=1.5),
    History("Shard groups without a candidate", 256, ("scoped_member",)),
    History("Services whose last instance died", 256, ("crash", "scoped_member")),
    History("Consul's indexes of former services", 4_096, ("instance", "crash", "scoped_member")),
    History("Broadcasts, /v1/messages", BROADCAST_HISTORY_BYTES, ("broadcast bytes",)),
    History("Event log, which starts almost full", 1, ("rotations",), wraps_min=1),
    *(History(name, 1, (name,), wraps_min=1) for name in EVENT_CLASSES),
)


@dataclass
class Verdict:
    report: list[str] = field(default_factory=list)
    failures: list[str] = field(default_factory=list)


def show(measure: str, value: float) -> str:
    return f"{value / MIB:.1f} MiB" if measure in (IN_USE, "memory", "disk", "store", "event log") else f"{value:.0f}"


def limits(sample: Sample, node: str) -> dict[str, float]:
    """Returns the bounds of docs/reference/sizing.md and this run's own. There are none for a Python member."""
    members, instances = sample.totals["members"], sample.totals["instance bytes"]
    # Each of the two files may end with one write beyond its limit.
    event_log = 2 * (LOG_FILE_BYTES + MIB)
    if node.startswith("seed"):
        return {
            "memory": 64 * MIB + members * 48 * KIB + 20 * instances,
            "store": 64 * MIB + 10 * sample.totals["snapshot bytes"],
            "log entries": LOG_ENTRIES_MAX,
            "group series": GROUP_SERIES_MAX,
            "event log": event_log,
        }
    if node.startswith("peer"):
        broadcasts = sample.nodes[node]["broadcast histories"] * BROADCAST_HISTORY_BYTES
        churn = 12 * MIB
        # The answers on Consul's port have no instances, so the manual's term for those is 0.
        rendered_answers = 8 * MIB
        memory = 16 * MIB + members * 4 * KIB + 10 * instances + broadcasts + rendered_answers + churn
        return {"memory": memory, "event log": event_log}
    return {}


def exceeds_limit(sample: Sample) -> bool:
    return any(
        measures[measure] > limit
        for node, measures in sample.nodes.items()
        for measure, limit in limits(sample, node).items()
    )


def _judge_limits(samples: list[Sample], verdict: Verdict) -> None:
    verdict.report.append(f"\n{'Closest to the limit':40}{'used':>12}{'limit':>12}")
    for node in samples[-1].nodes:
        for measure in limits(samples[-1], node):
            points = [(it.nodes[node][measure], limits(it, node)[measure], it) for it in samples if node in it.nodes]
            used, limit, sample = max(points, key=lambda point: point[0] / point[1])
            verdict.report.append(f"{node:14}{measure:26}{show(measure, used):>12}{show(measure, limit):>12}")
            if used > limit:
                amounts = f"{show(measure, used)} of {show(measure, limit)} after {sample.seconds:.0f} s"
                verdict.failures.append(f"{node} {measure} exceeds its limit: {amounts}")


def _values(samples: list[Sample], node: str, measure: str) -> list[float]:
    return [sample.nodes[node][measure] for sample in samples if measure in sample.nodes[node]]


def _rise_of_peak(samples: list[Sample], node: str, measure: str) -> float:
    """Compares the last third with the earlier run. It omits the first sixth, which follows the burst of joins."""
    earlier = _values([sample for sample in samples if 1 < sample.progress * 6 <= 4], node, measure)
    late = _values([sample for sample in samples if sample.progress * 6 > 4], node, measure)
    return max(late) - max(earlier)


def _sixths(samples: list[Sample], *numbers: int) -> list[list[Sample]]:
    """Returns the samples of these sixths of the steady phase. The first has the number 1."""
    return [[sample for sample in samples if number - 1 < sample.progress * 6 <= number] for number in numbers]


def _has_returned(samples: list[Sample], node: str, first: float, last: float, tolerance: float) -> bool:
    """Returns whether the rise of the memory in use from `first` to `last` is only the return from a shallow dip."""
    earlier = (_values(window, node, IN_USE) for window in _sixths(samples, 2, 3))
    levels = (level(values) for values in earlier if len(values) >= WINDOW_SAMPLES_MIN)
    return any(last - tolerance <= min(before, first + SEED_DIP_MAX) for before in levels)


def _judge_growth(samples: list[Sample], verdict: Verdict) -> None:
    windows = _sixths(samples, 4, 5, 6)
    verdict.report.append(f"\n{'Level in each sixth':40}{'fourth':>12}{'fifth':>12}{'last':>12}{'tolerance':>12}")
    for node, measures in samples[0].nodes.items():
        for measure, (amount, share) in TOLERANCES.items():
            # Only some samples have the memory in use, but every node needs it.
            if measure not in measures and measure != IN_USE:
                continue
            if min(len(_values(window, node, measure)) for window in windows) < WINDOW_SAMPLES_MIN:
                verdict.failures.append(f"{node} {measure} has too few samples")
                continue
            first, second, last = (level(_values(window, node, measure)) for window in windows)
            is_store = measure == "disk" and node.startswith("seed")
            slack = SNAPSHOTS_OF_SLACK * samples[-1].totals["snapshot bytes"] if is_store else 0
            tolerance = max(amount, share * first, slack)
            cells = [show(measure, value) for value in (first, second, last, tolerance)]
            verdict.report.append(f"{node:14}{measure:26}" + "".join(f"{cell:>12}" for cell in cells))
            is_steady_rise = last - first > tolerance and min(second - first, last - second) > tolerance / 4
            if measure == IN_USE and node.startswith("seed") and _has_returned(samples, node, first, last, tolerance):
                is_steady_rise = False
            is_late_jump = last - max(first, second) > 6 * tolerance
            # redb shrinks its file only when the file's end is free. That cycle can be longer than a window.
            is_in_cycle = is_store and _rise_of_peak(samples, node, measure) <= tolerance / 2
            if (is_steady_rise or is_late_jump) and not is_in_cycle:
                verdict.failures.append(f"{node} {measure} still grows: {', '.join(cells[:3])}")


def _judge_trend(samples: list[Sample], verdict: Verdict) -> None:
    verdict.report.append(f"\n{'Memory in use, MiB per day of work':40}{'trend':>12}{'at least':>12}{'least leak':>12}")
    for node in samples[0].nodes:
        readings = [(it.work, it.nodes[node][IN_USE]) for it in samples if IN_USE in it.nodes[node]]
        trend = Trend(readings, samples[-1].work)
        if trend.fewest_readings() < WINDOW_SAMPLES_MIN:
            verdict.failures.append(f"{node} has too few samples for a trend")
            continue
        verdict.report.append(f"{node:40}{trend.estimate():12.0f}{trend.lower_bound():12.0f}{trend.least_leak():12}")
        if trend.is_leak():
            verdict.failures.append(f"{node} leaks: {trend.estimate():.0f} MiB of memory in use per day of work")


def _judge_snapshot(samples: list[Sample], verdict: Verdict) -> None:
    """The store's limit and tolerance grow with the snapshot, so they cannot detect a leak in it."""
    late = [sample.totals["snapshot bytes"] for sample in samples if sample.progress * 6 > 4]
    sizes = f"{show('store', late[0])}, {show('store', late[-1])}"
    verdict.report.append(f"\nThe snapshot at the start and the end of the last third: {sizes}")
    if late[-1] > late[0] * (1 + SNAPSHOT_RISE_MAX):
        verdict.failures.append(f"the snapshot still grows: {sizes}")


def _judge_wraps(steady: list[Sample], verdict: Verdict) -> None:
    verdict.report.append(f"\n{'Wraps of each history':40}{'at first':>12}{'at the end':>12}{'needed':>12}")
    for history in HISTORIES:
        first, last = history.wraps(steady[0]), history.wraps(steady[-1])
        verdict.report.append(f"{history.name:40}{first:12.2f}{last:12.2f}{history.wraps_min:12}")
        if first < 1:
            verdict.failures.append(f"not full before the steady phase: {history.name}: {first:.2f} of 1")
        elif steady[-1].progress >= 1 and last < history.wraps_min:
            verdict.failures.append(f"too few wraps: {history.name}: {last:.2f} of {history.wraps_min}")


def _leader_changes(samples: list[Sample]) -> list[tuple[float, float]]:
    """Returns the times from the sample before each one with a new term to the sample after it. Overlaps are merged."""
    changes: list[tuple[float, float]] = []
    for index, (before, sample) in enumerate(itertools.pairwise(samples)):
        if sample.totals["term"] > before.totals["term"]:
            start = changes.pop()[0] if changes and changes[-1][1] >= before.seconds else before.seconds
            changes.append((start, samples[min(index + 2, len(samples) - 1)].seconds))
    return changes


def _judge_failures(samples: list[Sample], verdict: Verdict) -> None:
    changes = _leader_changes(samples)
    failures = [failure for sample in samples for failure in sample.failures]
    verdict.report.append(f"\n{'Workload with failures':40}{'succeeded':>12}{'excused':>12}{'other':>12}")
    for name in sorted({failure.workload for failure in failures}):
        own = [failure for failure in failures if failure.workload == name]
        other = [it for it in own if not any(it.start <= end and start <= it.end for start, end in changes)]
        verdict.report.append(f"{name:40}{samples[-1].totals[name]:12.0f}{len(own) - len(other):12}{len(other):12}")
        if other:
            example = f"{len(other)} in all, the first after {other[0].end:.0f} s with {other[0].error}"
            verdict.failures.append(f"{name} failed without a change of leader: {example}")


def _judge_leader_changes(steady: list[Sample], verdict: Verdict) -> None:
    """Seeds that change their leader all the time would excuse every failure."""
    changes, seconds = _leader_changes(steady), steady[-1].seconds - steady[0].seconds
    share = sum(end - start for start, end in changes) / seconds
    verdict.report.append(f"\nChanges of leader excuse failures in {share:.0%} of the steady phase")
    if share > EXCUSED_SHARE_MAX:
        verdict.failures.append(f"the leader changes too often: {share:.0%} of the time")


def judge(samples: list[Sample]) -> Verdict:
    if not samples:
        return Verdict(failures=["there are no samples"])
    verdict, last = Verdict(), samples[-1]
    steady = [sample for sample in samples if sample.work]
    _judge_failures(samples, verdict)
    _judge_limits(samples, verdict)
    if steady:
        _judge_wraps(steady, verdict)
    if last.progress < 1:
        verdict.failures.append(f"the run ended early: {last.progress:.0%} of its work in {last.seconds:.0f} s")
    elif min(map(len, _sixths(steady, 4, 5, 6))) < WINDOW_SAMPLES_MIN:
        verdict.failures.append("there are too few samples to judge growth")
    else:
        _judge_leader_changes(steady, verdict)
        _judge_growth(steady, verdict)
        _judge_trend(steady, verdict)
        _judge_snapshot(steady, verdict)
    return verdict
