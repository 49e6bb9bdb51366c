"""Measures the takeover after a crash for each kind of client, and compares it with that in etcd."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import uuid
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path

import takeover_cases as cases
from processes import PROGRAM, ROOT, run
from programs import Programs
from takeover_cases import Cluster, Etcd, Tools, Trial
from takeover_report import COMPARED_WITH_ETCD, ETCD, GRACEFUL, WITHOUT_PROOF, Report, Results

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
    "member-dns": cases.member_dns,
    "go-dns": cases.go_dns,
    "node-dns": cases.node_dns,
    "stopped": cases.stopped,
    "dns": cases.dns,
    "stopped-dns": cases.stopped_dns,
}

# The directory of the programs that campaign with the Go and the Node package.
WORKERS = ROOT / "clients/examples/tests"
GO_CASES = {"go", "go-dns", "container"}

# Each round of the cases in WITHOUT_PROOF takes a whole lease.
SLOW_ROUNDS_MAX = 5


def run_round(name: str, number: int, cluster: Cluster, results: Results) -> None:
    series: list[tuple[str, Case]] = [(name, CASES[name])]
    if name == "restart":
        series.insert(number % 2, (GRACEFUL, cases.graceful_restart))
    for label, case in series:
        with ExitStack() as stack:
            trial = case(cluster, stack)
            cluster.wait_for_quiet()
            results[label].append(trial())
        cluster.wait_for_members(cluster.idle_members)


def measure(tools: Tools, names: list[str], rounds: int) -> Results:
    results: Results = defaultdict(list)
    with ExitStack() as stack:
        launchers = [stack.enter_context(Programs()) for _ in range(2)]
        try:
            etcd = Etcd(launchers[0]) if set(names) & set(COMPARED_WITH_ETCD) else None
            # The peers of the cases restart and dns hold no work, so they must ask for their leases.
            cluster = Cluster(launchers[1], tools, peer_options=("--lease", f"{cases.LEASE_SECONDS}s"))
            print(f"{rounds} rounds in a secure cluster with three seeds; the lease is {cases.LEASE_SECONDS} s")
            if etcd:
                print(f"etcd {etcd.version} has three servers; its lease is {etcd.lease_seconds} s")
            for number in range(rounds):
                for name in names:
                    if name not in WITHOUT_PROOF or number < SLOW_ROUNDS_MAX:
                        run_round(name, number, cluster, results)
                if etcd:
                    results[ETCD].append(etcd.time_takeover())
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
    for tool, users in (("etcd", set(COMPARED_WITH_ETCD)), ("go", GO_CASES), ("node", {"node", "node-dns"})):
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
