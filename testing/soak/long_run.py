"""Fills a cluster's histories, and then churns it. Fails if a node keeps growing or exceeds the manual's formula."""

import argparse
import http.client
import os
import signal
import sys
import time
from collections.abc import Generator, Iterator
from contextlib import closing
from pathlib import Path

from churn import EARLY_SECONDS, FAST_SECONDS, Churn
from full_cluster import NODES, FullCluster
from leak import Leaks
from pacing import Outcomes, Pacer, Workload
from programs import NotOk, Programs
from sampler import Sampler
from samples import MIB, Sample, load
from verdict import exceeds_limit, judge

# The steady work in which every history wraps often enough. A shorter run is a trial with shorter first phases.
WRAP_SECONDS = 600
DEFAULT_SECONDS = 1_200
SAMPLE_INTERVAL = 2
STATUS_INTERVAL = 30
# One sample can fail while a seed is paused in a commit. This many in a row have a lasting cause.
FAILED_SAMPLES_MAX = 10


class EarlyEnd(Exception):
    """The run cannot continue."""


class Run:
    def __init__(self, cluster: FullCluster, timeout: float) -> None:
        self._cluster = cluster
        self._timeout = timeout
        self._churn = Churn(cluster)
        self._outcomes = Outcomes()
        self._sampler = Sampler(self._churn, self._outcomes)

    def samples(self, seconds: float) -> Generator[Sample, None, None]:
        """Fills the histories, and then does `seconds` of steady work."""
        share = min(1, seconds / WRAP_SECONDS)
        yield from self._phase("early", self._churn.early_workloads(), share * EARLY_SECONDS)
        self._cluster.start_members()
        self._cluster.leaks.check(self._cluster.all)
        yield from self._phase("fast", self._churn.fast_workloads(), share * FAST_SECONDS)
        yield from self._phase("steady", self._churn.workloads(), seconds)

    def _phase(self, name: str, workloads: list[Workload], planned_seconds: float) -> Iterator[Sample]:
        next_status, progress = 0.0, 0.0
        with Pacer(workloads, self._outcomes) as pacer:
            while progress < 1:
                time.sleep(SAMPLE_INTERVAL)
                slowest = pacer.slowest()
                progress = min(1, slowest.next_start / planned_seconds)
                steady_progress = progress if name == "steady" else 0
                self._cluster.leaks.advance(steady_progress * planned_seconds)
                sample = self._take_sample(steady_progress * planned_seconds, steady_progress)
                if sample.seconds >= next_status:
                    next_status = sample.seconds + STATUS_INTERVAL
                    memory = ", ".join(f"{node} {it['memory'] / MIB:.0f}" for node, it in sample.nodes.items())
                    position = f"{sample.seconds:4.0f} s {name} {progress:4.0%}"
                    print(f"{position}  MiB: {memory}; slowest: {slowest.name}", flush=True)
                yield sample

    def _take_sample(self, work: float, progress: float) -> Sample:
        for _ in range(FAILED_SAMPLES_MAX):
            if self._outcomes.seconds() > self._timeout:
                raise EarlyEnd(f"the timeout of {self._timeout} s has expired")
            for node in self._cluster.all:
                if (status := node.process.child.poll()) is not None:
                    raise EarlyEnd(f"{node.name} exited with {status}{self._cluster.programs.log_tails()}")
            try:
                return self._sampler.take(work, progress)
            except (OSError, ValueError, http.client.HTTPException, NotOk) as error:
                print(f"a sample failed: {error!r}", flush=True)
                time.sleep(SAMPLE_INTERVAL)
        raise EarlyEnd(f"{FAILED_SAMPLES_MAX} samples in a row have failed")


def record(arguments: argparse.Namespace) -> None:
    # A node answers HTTP requests at nice level 10. A load at normal priority would starve those threads.
    os.nice(max(0, 10 - os.nice(0)))
    timeout = arguments.timeout or 5 * arguments.seconds
    arguments.samples.parent.mkdir(parents=True, exist_ok=True)
    with Programs(program=arguments.program) as programs, arguments.samples.open("w") as file:
        try:
            run = Run(FullCluster(programs, Leaks(programs, arguments.leak, arguments.leak_rate)), timeout)
            with closing(run.samples(arguments.seconds)) as samples:
                for sample in samples:
                    print(sample.to_line(), file=file, flush=True)
                    if exceeds_limit(sample) and not arguments.keep_going:
                        return
        except AssertionError as error:
            sys.exit(f"the cluster did not start: {error}{programs.log_tails()}")
        except EarlyEnd as error:
            print(error)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("program", type=Path, nargs="?", help="the coterie program")
    mode.add_argument("--judge", type=Path, metavar="FILE", help="judge the samples of an earlier run")
    parser.add_argument("--seconds", type=int, default=DEFAULT_SECONDS, help="steady work to do (default: %(default)s)")
    parser.add_argument("--timeout", type=int, help="seconds after which a slow run fails (default: 5 times as many)")
    parser.add_argument("--samples", type=Path, default="target/soak.jsonl", help="output file (default: %(default)s)")
    parser.add_argument("--keep-going", action="store_true", help="continue after a node has exceeded a limit")
    parser.add_argument("--leak", action="append", choices=NODES, default=[], help="inject a leak into this node")
    parser.add_argument("--leak-rate", type=float, default=50, help="its MiB per day of work (default: %(default)s)")
    arguments = parser.parse_args()
    if arguments.seconds <= 0:
        parser.error("--seconds must be greater than zero")
    # The exception ends the nodes too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if arguments.program:
        record(arguments)
    try:
        samples = load(arguments.judge or arguments.samples)
    except (OSError, ValueError) as error:
        sys.exit(f"cannot read the samples: {error}")
    verdict = judge(samples)
    print(*verdict.report, "", sep="\n")
    print("\n".join(f"FAILED: {failure}" for failure in verdict.failures) or "PASSED")
    return 1 if verdict.failures else 0


if __name__ == "__main__":
    sys.exit(main())
