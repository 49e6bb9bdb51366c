"""Compares this package with that of an earlier release, in one run of about two minutes. It needs Linux.

The packages take turns in a secure cluster of three seeds and two peers. The earlier package may need the
seeds of its own release, and `cryptography`. Build this package with `maturin develop --release`, and the Rust leader
with `cargo build --release --example leader`.
"""

import argparse
import json
import statistics
import sys
import time
from collections import defaultdict
from contextlib import ExitStack, closing
from pathlib import Path

from processes import PROGRAM, ROOT, wait_until
from programs import Process, Programs, wait_for
from takeover_probes import Store

HERE = Path(__file__).resolve().parent
OLD, NEW, RUST = "earlier", "current", "Rust"
HOSTS = ("first", "second")
TAKEOVERS_PER_ROUND = 3
# Seconds in which two new members get their links, their leases and their witnesses.
SETTLE_SECONDS = 0.5
# On a busy machine, the broadcasts of an unoptimized or a pure Python member take minutes.
RESULT_SECONDS = 600

# The title and the unit of each measure, and the factor from seconds or bytes.
MEASURES = {
    "takeover": ("takeover after a kill", "ms", 1e3),
    "import": ("import", "ms", 1e3),
    "join": ("join", "ms", 1e3),
    "lock": ("uncontended lock and unlock", "ms", 1e3),
    "broadcasts": ("10,000 broadcasts of 100 bytes", "ms", 1e3),
    "missed": ("  missed by their reader", "", 1),
    "resident": ("resident memory when idle", "MiB", 2**-20),
    "private": ("  without mapped files", "MiB", 2**-20),
}

Samples = dict[tuple[str, str], list[float]]


class Cluster(Programs):
    def __init__(self, program: Path) -> None:
        super().__init__(program=program)
        self.started = 0

    def form(self) -> None:
        self.write_seed_list(3)
        self.run(self.program, "keygen")
        self.create_token("join.token", "--for", "1days", "--reusable")
        for port in self.seed_ports:
            self.start_node(f"seed-{port}", "seed", port, "--lease", "10s", "--log-file", "none")
        for host in HOSTS:
            options = ("--token-file", "join.token", "--socket", f"{host}.sock", "--log-file", "none")
            self.start_node(host, "peer", self.port(), *options)
        self.wait_until_idle()

    def wait_until_idle(self) -> None:
        def members() -> int:
            return len(json.loads(self.run(self.program, "members", "--format", "json"))["members"])

        wait_for("a cluster with only its peers", members, len(HOSTS))


class Contender:
    """A package, or the Rust leader, with the cluster that it joins."""

    def __init__(self, cluster: Cluster, path: Path) -> None:
        self.cluster, self.path = cluster, path.resolve()

    def start(self, stack: ExitStack, *arguments: str, host: str = HOSTS[0]) -> Process:
        """Starts a member, and waits for its first line. Only a package takes the first argument, which is a role."""
        is_package = self.path.is_dir()
        command = (sys.executable, HERE / "measured_member.py", *arguments) if is_package else (self.path, arguments[1])
        self.cluster.started += 1
        process = self.cluster.start(
            f"member-{self.cluster.started}",
            *command,
            COTERIE_CONFIG="config.csv",
            COTERIE_TOKEN_FILE="join.token",
            PEER_SOCKET=f"{host}.sock",
            PYTHONPATH=str(self.path),
            # Both packages get compiled files, also if their directories are read-only.
            PYTHONPYCACHEPREFIX=str(self.cluster.directory / "compiled"),
            PYTHONDONTWRITEBYTECODE="",
        )
        stack.callback(process.kill)
        wait_until("the member's join", lambda: process.child.poll() or "joined" in process.output(), interval=0.02)
        if "joined" not in process.output():
            sys.exit(f"a member with {self.path} has failed:\n{process.output()}")
        return process

    def takeover(self) -> dict[str, float]:
        with ExitStack() as stack:
            store = stack.enter_context(closing(Store()))
            leader = self.start(stack, "lead", store.address)
            held = store.wait_for("the first leader", bool)
            self.start(stack, "lead", store.address, host=HOSTS[1])
            time.sleep(SETTLE_SECONDS)
            return {"takeover": store.time_takeover(held, leader.child.kill)}

    def alone(self) -> dict[str, float]:
        with ExitStack() as stack:
            return result_of(self.start(stack, "alone"))

    def broadcasts(self) -> dict[str, float]:
        with ExitStack() as stack:
            run = str(self.cluster.started)
            receiver, sender = self.start(stack, "receive", run), self.start(stack, "send", run)
            received, sent = result_of(receiver), result_of(sender)
            return {"broadcasts": received["ended"] - sent["began"], "missed": received["missed"]}


def result_of(process: Process) -> dict[str, float]:
    wait_until("the member's exit", lambda: process.child.poll() is not None, RESULT_SECONDS)
    if process.child.returncode != 0:
        sys.exit(f"a member has failed:\n{process.output()}")
    return dict(json.loads(process.wait_for_output(r"^\{.*\}$")[0]))


def measure(contenders: dict[str, Contender], rounds: int) -> Samples:
    samples: Samples = defaultdict(list)
    # This compiles the Python files, and brings all files into the page cache.
    for name in (OLD, NEW):
        contenders[name].alone()
    steps = [(Contender.takeover, name) for name in contenders] * TAKEOVERS_PER_ROUND
    steps += [(step, name) for step in (Contender.alone, Contender.broadcasts) for name in (OLD, NEW)]
    for step, name in steps * rounds:
        contenders[name].cluster.wait_until_idle()
        for key, value in step(contenders[name]).items():
            samples[key, name].append(value)
    return samples


def report(samples: Samples) -> None:
    medians = {key: statistics.median(values) for key, values in samples.items()}
    print(f"{'Medians':32}{OLD:>12}{NEW:>12}{f'{NEW} / {OLD}':>20}")
    for key, (title, unit, factor) in MEASURES.items():
        old, new = medians[key, OLD], medians[key, NEW]
        values = "".join(f"{value * factor:8.{1 if unit else 0}f} {unit:3}" for value in (old, new))
        print(f"{title:32}{values}" + (f"{new / old:20.2f}" if unit else ""))
    rust = medians["takeover", RUST]
    ratios = ", ".join(f"{name} {medians['takeover', name] / rust:.2f}" for name in (OLD, NEW))
    print(f"Rust's takeover: {rust * 1e3:.1f} ms. As multiples of it: {ratios}.")
    print(f"Samples: {len(samples['takeover', RUST])} of each takeover, {len(samples['join', NEW])} of the others.")


def main() -> None:
    parser = argparse.ArgumentParser("cargo benchmark python-package", description=__doc__)
    parser.add_argument("old_package", type=Path, help="the directory clients/python of the earlier release")
    parser.add_argument("old_program", type=Path, help="a coterie program that the earlier package works with")
    parser.add_argument("rust_leader", type=Path, help="the built example `leader` of the crate coterie")
    parser.add_argument("--two-clusters", action="store_true", help="run this package and Rust with current nodes")
    parser.add_argument("--rounds", type=int, default=5, help="samples of each measure (default: 5)")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")
    for file in (options.old_package / "coterie/__init__.py", options.old_program, options.rust_leader):
        if not file.is_file():
            parser.error(f"{file} is not a file")
    with ExitStack() as stack:
        programs = [options.old_program, PROGRAM] if options.two_clusters else [options.old_program]
        clusters = [stack.enter_context(Cluster(program)) for program in programs]
        for cluster in clusters:
            cluster.form()
        contenders = {
            OLD: Contender(clusters[0], options.old_package),
            NEW: Contender(clusters[-1], ROOT / "clients/python"),
            RUST: Contender(clusters[-1], options.rust_leader),
        }
        report(measure(contenders, options.rounds))


if __name__ == "__main__":
    main()
