"""Measures the takeover after a crash in a cluster with leases, against a cluster without leases and against etcd."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
import uuid
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import takeover_cases as cases
from processes import PROGRAM, ROOT, run, wait_until
from programs import Programs
from takeover_cases import Cluster, Etcd, Tools, Trial
from takeover_report import COMPARED_WITH_ETCD, GRACEFUL, LEASES, NO_LEASES, WITHOUT_PROOF, Report, Results

Case = Callable[[Cluster, ExitStack], Trial]

CASES: dict[str, Case] = {
    "rust": cases.rust,
    "lead": cases.lead,
    "go": cases.go,
    "node": cases.node,
    "python": cases.python,
    "shards": cases.shards,
    "container": cases.container,
    "restart": cases.restart,
    "stopped": cases.stopped,
    "dns": cases.dns,
    "stopped-dns": cases.stopped_dns,
}

# The directory of the programs that campaign with the Go and the Node package.
WORKERS = ROOT / "clients/examples/tests"
GO_CASES = {"go", "container"}

# Each round of the cases in WITHOUT_PROOF takes a whole lease.
SLOW_ROUNDS_MAX = 5

# The seconds without a new entry before a fault. A seed reuses the result of a joiner's probe for 500 ms.
QUIET_BEFORE = 0.6
# The same after a takeover. It exceeds the 100 ms for which the seeds delay marking a member as unreachable.
QUIET_AFTER = 0.2


def wait_for_quiet(clusters: list[Cluster], seconds: float) -> None:
    def is_quiet() -> bool:
        before = [cluster.applied() for cluster in clusters]
        time.sleep(seconds)
        return before == [cluster.applied() for cluster in clusters]

    wait_until(f"{seconds} s without a Raft entry", is_quiet, interval=0)


def run_round(name: str, number: int, leased: Cluster, plain: Cluster, results: Results) -> None:
    """Prepares the case in both clusters, and then injects one fault at a time."""
    series: list[tuple[str, Cluster, Case]] = [(LEASES, leased, CASES[name]), (NO_LEASES, plain, CASES[name])]
    if name == "restart":
        series.append((GRACEFUL, leased, cases.graceful_restart))
    if number % 2:
        series.reverse()
    with ExitStack() as stack:
        trials = [(label, cluster, case(cluster, stack)) for label, cluster, case in series]
        wait_for_quiet([leased, plain], QUIET_BEFORE)
        for label, cluster, trial in trials:
            applied = cluster.applied()
            # The processor is idle again after that read.
            time.sleep(cases.POLL_INTERVAL)
            results.seconds[name, label].append(trial())
            wait_for_quiet([cluster], QUIET_AFTER)
            results.entries[name, label].append(cluster.applied() - applied)
    for cluster in (leased, plain):
        cluster.wait_for_members(cluster.idle_members)


def measure(tools: Tools, names: list[str], rounds: int) -> Results:
    results = Results()
    with ExitStack() as stack:
        launchers = [stack.enter_context(Programs()) for _ in range(3)]
        try:
            etcd = Etcd(launchers[0]) if set(names) & set(COMPARED_WITH_ETCD) else None
            leased = Cluster(launchers[1], tools, has_leases=True)
            plain = Cluster(launchers[2], tools, has_leases=False)
            print(f"{rounds} rounds in secure clusters with three seeds; the lease is {cases.LEASE_SECONDS} s")
            if etcd:
                print(f"etcd {etcd.version} has three servers; its lease is {etcd.lease_seconds} s")
            for number in range(rounds):
                for name in names:
                    if name not in WITHOUT_PROOF or number < SLOW_ROUNDS_MAX:
                        run_round(name, number, leased, plain, results)
                if etcd:
                    results.etcd_seconds.append(etcd.time_takeover())
                print(f"round {number + 1} of {rounds} is complete", file=sys.stderr)
        except Exception:
            print(*(launcher.log_tails() for launcher in launchers), file=sys.stderr)
            raise
    return results


def build_go_worker(program: Path) -> None:
    """Builds a static program, so that it also runs in a container."""
    command = ("go", "-C", ROOT / "clients/go", "build", "-o", program, WORKERS / "package_worker.go")
    run(*command, env=os.environ | {"CGO_ENABLED": "0"}, timeout=600)


def install_node_worker(script: Path) -> None:
    shutil.copy(WORKERS / "package_worker.mjs", script)
    modules = script.with_name("node_modules")
    modules.mkdir()
    (modules / "coterie").symlink_to(ROOT / "clients/node")


def has_docker() -> bool:
    return bool(shutil.which("docker")) and run("docker", "version", check=False).returncode == 0


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("cargo benchmark takeover", description=__doc__)
    parser.add_argument("--rust-leader", type=Path, metavar="PROGRAM", help="the build of leader.rs")
    parser.add_argument("--rounds", type=int, default=10, help="rounds of each case (default: 10)")
    parser.add_argument("--cases", default=",".join(CASES), help="comma-separated cases (default: %(default)s)")
    parser.add_argument("--check", action="store_true", help="exit with status 1 if a target is missed")
    arguments = parser.parse_args()
    if arguments.rounds <= 0:
        parser.error("--rounds must be greater than zero")
    selected = set(arguments.cases.split(","))
    if unknown := selected - set(CASES):
        parser.error(f"--cases has the unknown case {min(unknown)!r}; choose from {', '.join(CASES)}")
    if "container" in selected and not has_docker():
        print("The case container is SKIPPED, because no Docker engine answers.")
        selected.remove("container")
    if selected & {"rust", "stopped"} and not (arguments.rust_leader and arguments.rust_leader.is_file()):
        parser.error("the cases rust and stopped need a program in --rust-leader; see docs/internals/benchmarks.md")
    for tool, users in (("etcd", set(COMPARED_WITH_ETCD)), ("go", GO_CASES), ("node", {"node"})):
        if selected & users and not shutil.which(tool):
            parser.error(f"the case {min(selected & users)} needs {tool} on the PATH; see testing/bench/README.md")
    arguments.cases = [name for name in CASES if name in selected]
    return arguments


def main() -> int:
    arguments = parse_arguments()
    # The exception ends the nodes too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        rust_leader, image = Path(arguments.rust_leader or "").absolute(), f"coterie-takeover:{uuid.uuid4().hex}"
        tools = Tools(rust_leader, directory / "worker", directory / "worker.mjs", image)
        if GO_CASES & set(arguments.cases):
            build_go_worker(tools.go_worker)
        install_node_worker(tools.node_worker)
        if "container" in arguments.cases:
            run(ROOT / "deploy/tests/image", tools.image, PROGRAM, timeout=300)
            stack.callback(run, "docker", "rmi", tools.image, check=False)
        report = Report(measure(tools, arguments.cases, arguments.rounds))
    print("\n".join(report.lines))
    return 1 if arguments.check and not report.are_targets_met else 0


if __name__ == "__main__":
    sys.exit(main())
