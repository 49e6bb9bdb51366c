"""Runs a trial in namespaces that end with it, or with this process."""

import json
import os
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path

from .hosts import TrialError
from .trial import Settings

TESTING = Path(__file__).resolve().parents[1]
PYTHON_PACKAGE = TESTING.parent / "clients/python"
# If this process dies, the kernel kills `unshare`, then the trial, and with it every process of its PID namespace.
ISOLATE = ["setpriv", "--pdeathsig=KILL", "unshare", "--net", "--pid", "--mount-proc", "--kill-child"]
# Longer than all the waits of a trial together.
TRIAL_SECONDS = 1800


def run_trial(settings: Settings, directory: Path) -> None:
    directory.mkdir(parents=True)
    # The nodes would read the caller's COTERIE_* variables as options.
    environment = {key: value for key, value in os.environ.items() if not key.startswith("COTERIE_")}
    environment["PYTHONPATH"] = f"{TESTING}:{PYTHON_PACKAGE}"
    command = [*ISOLATE, sys.executable, "-m", "judge.trial", json.dumps(asdict(settings))]
    log = directory / "trial.log"
    try:
        with log.open("wb") as output:
            # The kernel shares the processors between sessions, so a busy trial cannot starve another.
            result = subprocess.run(
                command,
                cwd=directory,
                env=environment,
                stdout=output,
                stderr=output,
                timeout=TRIAL_SECONDS,
                start_new_session=True,
            )
    except subprocess.TimeoutExpired:
        raise TrialError(f"the trial has not ended after {TRIAL_SECONDS} s") from None
    if result.returncode != 0:
        raise TrialError((log.read_text().splitlines() or [f"exit status {result.returncode}"])[-1])
