"""Churns a cluster until its histories have wrapped. Fails if a node keeps growing or exceeds the manual's formula."""

import argparse
import http.client
import os
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import samples
from churn import Churn
from full_cluster import FullCluster
from pacing import Pacer, Workload
from processes import wait_until
from programs import NotOk, Programs
from sampler import Sampler
from verdict import exceeds_limit, judge

# The time in which every history wraps often enough.
WRAP_SECONDS = 900
# A seed's memory in use rises fastest in the first 600 s. The verdict judges growth in the second half.
DEFAULT_SECONDS = 1_200
FORMER_MEMBERS = 10_000
SAMPLE_INTERVAL = 2
STATUS_INTERVAL = 30


def fill_former_members(churn: Churn, count: int, timeout: float) -> None:
    """Fills the seeds' longest history. A join costs much less while there are no other members and no broadcasts."""
    print(f"{count} members join and leave", flush=True)
    workload, start = Workload(churn.early_leave, 200, threads=4), time.monotonic()
    with Pacer([workload]):
        wait_until("the former members", lambda: workload.succeeded >= count or workload.failed > 100, timeout)
    if workload.succeeded < count:
        raise NotOk(f"{workload.failed} members failed")
    print(f"they took {time.monotonic() - start:.0f} s", flush=True)


def watch(churn: Churn, pacer: Pacer, planned_seconds: float, timeout: float) -> Iterator[samples.Sample]:
    """Yields samples until the work is done, a node exits, or the time is up."""
    sampler = Sampler(churn, pacer.workloads)
    start, next_status = time.monotonic(), 0.0
    while (seconds := time.monotonic() - start) < timeout:
        for node in churn.cluster.all:
            if (status := node.process.child.poll()) is not None:
                print(f"{node.name} exited with {status}{churn.cluster.programs.log_tails()}")
                return
        slowest = pacer.slowest()
        try:
            sample = sampler.take(seconds, min(1, slowest.next_start / planned_seconds))
        except (OSError, http.client.HTTPException, NotOk) as error:
            print(f"a sample failed: {error!r}", flush=True)
        else:
            if seconds >= next_status:
                next_status = seconds + STATUS_INTERVAL
                memory = ", ".join(f"{name} {node['memory'] / samples.MIB:.0f}" for name, node in sample.nodes.items())
                print(f"{seconds:4.0f} s {sample.progress:4.0%}  MiB: {memory}; slowest: {slowest.name}", flush=True)
            yield sample
            if sample.progress >= 1:
                return
        time.sleep(SAMPLE_INTERVAL)


def record(arguments: argparse.Namespace) -> None:
    # A node answers HTTP requests at nice level 10. A load at normal priority would starve those threads.
    os.nice(max(0, 10 - os.nice(0)))
    timeout = arguments.timeout or 4 * arguments.seconds
    arguments.samples.parent.mkdir(parents=True, exist_ok=True)
    with Programs(program=arguments.program) as programs, arguments.samples.open("w") as file:
        try:
            churn = Churn(FullCluster(programs))
            fill_former_members(churn, FORMER_MEMBERS * min(arguments.seconds, WRAP_SECONDS) // WRAP_SECONDS, timeout)
            churn.cluster.start_members()
        except AssertionError as error:
            sys.exit(f"the cluster did not start: {error}{programs.log_tails()}")
        with Pacer(churn.workloads()) as pacer:
            for sample in watch(churn, pacer, arguments.seconds, timeout):
                print(sample.to_line(), file=file, flush=True)
                if exceeds_limit(sample) and not arguments.keep_going:
                    return


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    mode = parser.add_mutually_exclusive_group(required=True)
    mode.add_argument("program", type=Path, nargs="?", help="the coterie program")
    mode.add_argument("--judge", type=Path, metavar="FILE", help="judge the samples of an earlier run")
    parser.add_argument("--seconds", type=int, default=DEFAULT_SECONDS, help="planned duration (default: %(default)s)")
    parser.add_argument("--timeout", type=int, help="seconds after which a slow run fails (default: 4 times as many)")
    parser.add_argument("--samples", type=Path, default="target/soak.jsonl", help="output file (default: %(default)s)")
    parser.add_argument("--keep-going", action="store_true", help="continue after a node has exceeded a limit")
    arguments = parser.parse_args()
    if arguments.seconds <= 0:
        parser.error("--seconds must be greater than zero")
    # The exception ends the nodes too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    if arguments.program:
        record(arguments)
    verdict = judge(samples.load(arguments.judge or arguments.samples))
    print(*verdict.report, "", sep="\n")
    print("\n".join(f"FAILED: {failure}" for failure in verdict.failures) or "PASSED")
    return 1 if verdict.failures else 0


if __name__ == "__main__":
    sys.exit(main())
