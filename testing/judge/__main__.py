"""Judges a cluster's list of problems by the work that really stops. It needs root, iproute2 and iptables.

Without --faults, --singles or --pairs, it runs the control, every kind of fault, and 10 pairs.
The exit status is 1 if a trial has a miss or could not be carried out.
"""

import argparse
import os
import random
import signal
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from . import control_groups
from .faults import KINDS, Fault, draw, draw_pair, format_draw
from .hosts import TrialError
from .isolation import PYTHON_PACKAGE, run_trial
from .record import Record
from .report import describe
from .trial import RECORD_FILE, Settings
from .verdicts import Verdict, judge

DEFAULT_PAIRS = 10


def create_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m testing.judge", description=__doc__)
    add = parser.add_argument
    add("program", nargs="?", type=Path, help="the coterie program")
    add("--list", action="store_true", help="list the kinds of fault")
    add("--faults", metavar="TRIAL,...", help="run these trials: all, control, or KIND[:HOST...][+KIND[:HOST...]]")
    add("--singles", type=int, default=0, metavar="N", help="draw N different kinds, one for each trial")
    add("--pairs", type=int, default=0, metavar="N", help="draw N pairs of faults")
    add("--number", type=int, default=random.getrandbits(32), help="seed of the draws (default: random)")
    add("--jobs", type=int, default=1, metavar="N", help="run N trials at once, each with its own cluster")
    add("--output", type=Path, metavar="DIR", help="new directory for logs and records (default: a temporary one)")
    add("--wait-long", action="store_true", help="also wait for the warnings that may last 10 minutes")
    add("--no-stops", action="store_true", help="do not search for the spare seeds")
    add("--infer-spare", action="store_true", help="for a program without seed-can-stop: take the answer from the list")
    add("--incidents", type=Path, metavar="DIR", help="judge nothing, and save each trial's screens in DIR/incident-K")
    add("--answers", type=Path, metavar="FILE", help="with --incidents: the file for the draws, outside DIR")
    return parser


def draw_trials(options: argparse.Namespace) -> list[list[Fault]]:
    if not (options.faults or options.singles or options.pairs):
        options.faults, options.pairs = "control,all", DEFAULT_PAIRS
    if not 0 <= options.singles <= len(KINDS):
        raise ValueError(f"--singles is {options.singles}; give at most {len(KINDS)}")
    rng = random.Random(options.number)
    texts = [text for it in (options.faults or "").split(",") if it for text in (KINDS if it == "all" else [it])]
    trials = [draw(it, rng) for it in texts + rng.sample(list(KINDS), options.singles)]
    trials += [draw_pair(rng) for _ in range(options.pairs)]
    if options.incidents:
        # The order must not reveal which incidents are pairs.
        rng.shuffle(trials)
    return trials


def check_options(options: argparse.Namespace) -> None:
    if not options.program or not os.access(options.program, os.X_OK):
        raise ValueError("give the path of the coterie program")
    if os.geteuid() != 0:
        raise ValueError("run as root")
    if not any(PYTHON_PACKAGE.glob("coterie/_native*.so")):
        raise ValueError("build the Python package with `maturin develop -m clients/python/Cargo.toml`")
    if options.jobs < 1:
        raise ValueError(f"--jobs is {options.jobs}; give at least 1")
    for directory in (options.output, options.incidents):
        if directory and directory.exists() and any(directory.iterdir()):
            raise ValueError(f"{directory} is not empty; name a new directory")
    if options.incidents:
        hidden = (it.resolve() for it in (options.answers, options.output) if it)
        if not options.answers or any(it.is_relative_to(options.incidents.resolve()) for it in hidden):
            raise ValueError(f"--incidents needs --answers; keep that and --output outside {options.incidents}")
    elif not (options.no_stops or options.infer_spare):
        command = [options.program.resolve(), "seed-can-stop", "--help"]
        if subprocess.run(command, capture_output=True).returncode != 0:
            raise ValueError(f"{options.program} lacks seed-can-stop; add --infer-spare")


def run(options: argparse.Namespace, output: Path, number: int, faults: list[Fault]) -> Verdict | None:
    """Runs one trial and prints its line. Returns None if it could not be carried out."""
    started, directory = time.monotonic(), output / f"trial-{number}"
    settings = Settings(
        program=str(options.program.resolve()),
        draw=format_draw(faults),
        control_group=str(control_groups.stem(number)),
        stops_seeds=not options.no_stops,
        infers_spare_seeds=options.infer_spare,
        waits_long=options.wait_long,
        screens=options.incidents and str(options.incidents.resolve() / f"incident-{number}"),
    )
    verdict = None
    try:
        run_trial(settings, directory)
        if options.incidents:
            verdict, text = Verdict(), "saved"
        else:
            record = Record.load(directory / RECORD_FILE)
            verdict = judge(record)
            text = describe(record, verdict)
    except TrialError as error:
        text = f"see {directory}" if options.incidents else str(error)
    result = "ERROR" if verdict is None else "MISS" if verdict.misses else "ok"
    name = "incident" if options.incidents else settings.draw
    print(f"{result:5} {number:2} {name} ({time.monotonic() - started:.0f} s): {text}\n", end="", flush=True)
    return verdict


def save_answers(path: Path, number: int, trials: list[list[Fault]]) -> None:
    lines = [f"--number {number}"]
    for index, faults in enumerate(trials, 1):
        causes = "; ".join(it.describe() for it in faults) or "no fault"
        lines.append(f"incident-{index}: {causes} ({format_draw(faults)})")
    path.write_text("\n".join(lines) + "\n")


def main() -> int:
    parser = create_parser()
    options = parser.parse_args()
    if options.list:
        for name, kind in KINDS.items():
            print(f"{name:23} {kind.text.format(*'ABC')}")
        return 0
    try:
        check_options(options)
        trials = draw_trials(options)
    except ValueError as error:
        parser.error(str(error))
    output = options.output or Path(tempfile.mkdtemp(prefix="coterie-judge-"))
    if options.incidents:
        save_answers(options.answers, options.number, trials)
    else:
        print(f"{len(trials)} trials of --number {options.number}, with their logs in {output}", flush=True)
    # Ctrl-C ends this process at once, and with it every trial.
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    with ThreadPoolExecutor(options.jobs) as threads:
        results = list(threads.map(lambda it: run(options, output, *it), enumerate(trials, 1)))
    control_groups.remove_unused()
    verdicts = [it for it in results if it]
    missed, errors = sum(bool(it.misses) for it in verdicts), len(results) - len(verdicts)
    cautions = sum(len(it.needless_cautions) for it in verdicts)
    print(f"trials: {len(results)}, with a miss: {missed}, with an error: {errors}; needless cautions: {cautions}")
    return 1 if missed or errors else 0


if __name__ == "__main__":
    sys.exit(main())
