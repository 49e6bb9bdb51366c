"""Measures what leases cost and how soon work moves, against etcd and release 0.5.0. It needs Linux and root."""

import argparse
import itertools
import math
import os
import random
import shutil
import signal
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from datetime import datetime
from functools import partial
from pathlib import Path
from statistics import median
from typing import NamedTuple

import takeover_cases as cases
import usage
from lease_hosts import (
    HOSTS_MAX,
    Host,
    HostedCoterie,
    HostedEtcd,
    acts,
    check_exclusive,
    count_losses,
    enter_own_network,
)
from processes import PROGRAM, wait_until
from programs import HOST, Programs, wait_for
from takeover_cases import QUIET_BEFORE, Cluster, fresh

BASELINE_VARIABLE = "COTERIE_PROGRAM_64252871"

# The seeds' option without which release 0.5.0 has no leases.
OLD_LEASES = ("--lease", "10s")

# With this timeout, etcd grants a lease of 1 s, the shortest of any tuning. By default it grants 2 s.
ETCD_TUNING = ("--election-timeout", 500)

# Each random wait spans a whole number of every period that matters: Coterie's renewals, etcd's renewals, and etcd's
# search for expired leases.
PHASE_SECONDS = 1.0

# The number of successive rounds that may be void because the work has moved before the cut.
VOID_ROUNDS_MAX = 5

# A Raft leader that resumes within 3.3 s counts as slow. If that recurs, the seeds lengthen their election timeout.
HANG_SECONDS = 4

LOSS_PERCENT = 2

# The number of peers that join together, and the seconds after the last join in which they still open links.
JOINS_AT_ONCE = 20
SETTLE_SECONDS = 10


class Result(NamedTuple):
    lines: list[str]
    is_met: bool


def compare(unit: str, own: list[float], other: str, theirs: list[float], ratio_max: float | None) -> Result:
    """Compares the medians."""
    ratio = median(own) / median(theirs) if median(theirs) else math.inf
    is_met = ratio_max is None or ratio <= ratio_max
    target = "no target" if ratio_max is None else f"the target is at most {ratio_max}: {verdict(is_met)}"
    lines = [series("Coterie", unit, own), series(other, unit, theirs), f"ratio {ratio:.2f}; {target}"]
    return Result(lines, is_met)


def series(name: str, unit: str, values: list[float]) -> str:
    return f"{name:32} median {median(values):8.1f}  maximum {max(values):8.1f} {unit}, {len(values)} samples"


def verdict(is_met: bool) -> str:
    return "met" if is_met else "MISSED"


def take_turns(rounds: int, first: Callable[[], float], second: Callable[[], float]) -> tuple[list[float], list[float]]:
    """Runs the two measurements in alternating order, and converts their seconds to milliseconds."""
    results: tuple[list[float], list[float]] = ([], [])
    for number in range(rounds):
        for index in (number % 2, 1 - number % 2):
            results[index].append((first, second)[index]() * 1000)
    return results


@contextmanager
def launcher(program: Path = PROGRAM) -> Iterator[Programs]:
    with Programs(program=program) as programs:
        try:
            yield programs
        except Exception:
            print(programs.log_tails(), file=sys.stderr)
            raise


def try_cut(system: HostedCoterie | HostedEtcd, hosts: list[Host], stops_server: bool) -> float | None:
    """Returns the seconds from the cut until the successor acts, or None if the work has moved before the cut."""
    with ExitStack() as stack:
        election, raft_leader = fresh("election"), system.raft_leader()
        # etcd's Raft leader answers soonest.
        server = (raft_leader + stops_server) % len(system.servers)
        time.sleep(random.uniform(0, PHASE_SECONDS))
        leader = system.add_candidate(stack, hosts[0], election, server)
        leader.wait_for_output("^acts")
        successor = system.add_candidate(stack, hosts[1], election, server)
        successor.wait_for_output("^waiting")
        time.sleep(QUIET_BEFORE + random.uniform(0, PHASE_SECONDS))

        stopped = system.servers[system.raft_leader()]
        stack.callback(stopped.resume)
        stack.callback(hosts[0].reconnect)
        began = time.monotonic()
        if stops_server:
            stopped.pause()
        hosts[0].cut_off()
        successor.wait_for_output("^acts .*\n")
        first = acts(successor.output())[0]
        if isinstance(system, HostedCoterie):
            # The former leader gets the time to act wrongly.
            time.sleep(HANG_SECONDS if stops_server else system.lease_seconds)
            check_exclusive(acts(leader.output()) + acts(successor.output()))
        return first.at - began if first.at > began and not count_losses(acts(leader.output()), began) else None


def cut(
    lease: float, tuning: tuple[object, ...], stops_server: bool, ratio_max: float | None, options: argparse.Namespace
) -> Result:
    void: list[str] = []

    def time_cut(name: str, system: HostedCoterie | HostedEtcd) -> float:
        for _ in range(VOID_ROUNDS_MAX):
            if (seconds := try_cut(system, hosts, stops_server)) is not None:
                return seconds
            void.append(name)
        raise AssertionError(f"{name} lost its leader before the cut in {VOID_ROUNDS_MAX} successive rounds")

    with launcher() as programs:
        hosts = [Host(programs), Host(programs)]
        coterie, etcd = HostedCoterie(programs, lease), HostedEtcd(programs, tuning)
        name = f"etcd {etcd.version}, TTL {etcd.lease_seconds} s"
        own, theirs = take_turns(options.rounds, partial(time_cut, "Coterie", coterie), partial(time_cut, name, etcd))
    result = compare("ms", own, name, theirs, ratio_max)
    result.lines.extend(f"{it} lost its leader before the cut in {void.count(it)} further rounds" for it in set(void))
    return result


def time_proved_exit(cluster: Cluster) -> float:
    with ExitStack() as stack:
        trial = cases.lead(cluster, stack)
        cluster.wait_for_quiet()
        seconds = trial()
    cluster.wait_for_members(cluster.idle_members)
    return seconds


def time_removal(cluster: Cluster) -> float:
    """Returns the seconds from the kill of a peer until the last other node logs its death."""
    port = cluster.programs.port()
    with ExitStack() as stack:
        command = (cluster.programs.program, "peer", HOST, port, "--token-file", "join.token")
        victim = cluster.add_member(stack, "victim", *command)
        cluster.wait_for_quiet()
        began = time.time()
        victim.kill()
        # Polling would take processor time from the nodes.
        time.sleep(0.2)
    nodes = [seed.process for seed in cluster.seeds] + cluster.peers
    stamps = [node.wait_for_output(rf"^(\S+)Z .* DEAD_CONFIRMED dead={HOST}:{port} ")[1] for node in nodes]
    return datetime.fromisoformat(f"{max(stamps)}+00:00").timestamp() - began


def crash(trial: Callable[[Cluster], float], old_options: tuple[str, ...], options: argparse.Namespace) -> Result:
    with launcher() as programs, launcher(options.baseline) as old_programs:
        new, old = Cluster(programs), Cluster(old_programs, seed_options=old_options)
        own, theirs = take_turns(options.rounds, partial(trial, new), partial(trial, old))
    return compare("ms", own, " ".join(("0.5.0", *old_options)), theirs, 1)


def loss(options: argparse.Namespace) -> Result:
    with launcher() as programs, ExitStack() as stack:
        cluster = HostedCoterie(programs, 1)
        hosts = [Host(programs) for _ in range(options.holders)]
        candidates = [cluster.add_candidate(stack, host, fresh("election")) for host in hosts]
        for candidate in candidates:
            candidate.wait_for_output("^acts")
        for host in hosts + cluster.hosts:
            host.lose_packets(LOSS_PERCENT)
        began = time.monotonic()
        restarts = max(1, int(options.loss_seconds / options.restart_every))
        for number in range(restarts):
            time.sleep(max(0, began + (number + 0.5) * options.loss_seconds / restarts - time.monotonic()))
            index = number % len(cluster.servers)
            wait_until("seed-can-stop to allow a restart", partial(cluster.can_stop, index))
            cluster.servers[index].terminate()
            cluster.servers[index].start()
        cluster.raft_leader()
        time.sleep(max(cluster.lease_seconds, began + options.loss_seconds - time.monotonic()))
        end = time.monotonic()
        # Each series starts with the last act before the packet loss.
        histories = [acts(candidate.output()) for candidate in candidates]
        histories = [history[max(0, sum(act.at < began for act in history) - 1) :] for history in histories]
        dropped, accepted = map(sum, zip(*(host.packets() for host in hosts + cluster.hosts), strict=True))
    losses = sum(count_losses(history, end) for history in histories)
    gaps = [(new.at - old.at) * 1000 for history in histories for old, new in itertools.pairwise(history)]
    lines = [
        f"{len(hosts)} holders, {end - began:.0f} s, {restarts} restarts of a seed",
        f"{dropped / (dropped + accepted):.2%} of {dropped + accepted} packets were dropped",
        *([series("Time between a holder's renewals", "ms", gaps)] if gaps else []),
        f"work was lost {losses} times; the target is 0: {verdict(not losses)}",
    ]
    return Result(lines, not losses)


def seed_load(program: Path, seed_options: tuple[str, ...], options: argparse.Namespace) -> list[float]:
    """Returns the milliseconds of processor time per second of the busiest seed, for each round."""
    with launcher(program) as programs:
        cluster = Cluster(programs, seed_options=seed_options)
        for number in range(options.peers - cluster.idle_members):
            work = ("--campaign", fresh("election")) if number < options.workers else ()
            common = ("--token-file", "join.token", "--log-file", "none")
            programs.start_node(fresh("peer"), "peer", programs.port(), *common, *work)
            if (number + 1) % JOINS_AT_ONCE == 0:
                cluster.wait_for_members(cluster.idle_members + number + 1)

        def state() -> tuple[int, int]:
            leaders = sum(name.startswith("coterie_election_leader{") for name in cluster.seeds[0].metrics())
            return cluster.seeds[0].member_count(), leaders

        def spent() -> list[float]:
            return [usage.cpu_seconds(seed.process.child.pid) for seed in cluster.seeds]

        wait_for("all members and leaders", state, (options.peers, options.workers))
        time.sleep(min(SETTLE_SECONDS, options.rest_seconds))
        applied, loads = cluster.applied(), []
        for _ in range(options.rounds):
            began, before = time.monotonic(), spent()
            time.sleep(options.rest_seconds / options.rounds)
            most = max(now - then for now, then in zip(spent(), before, strict=True))
            loads.append(most * 1000 / (time.monotonic() - began))
        assert cluster.applied() == applied, f"the cluster of {program} was not at rest, because its log has grown"
        return loads


def rest(options: argparse.Namespace) -> Result:
    # Two such clusters at once would compete for the processors.
    own, theirs = seed_load(PROGRAM, (), options), seed_load(options.baseline, OLD_LEASES, options)
    return compare("ms/s", own, " ".join(("0.5.0", *OLD_LEASES)), theirs, 0.75)


ROWS: dict[str, tuple[str, Callable[[argparse.Namespace], Result]]] = {
    "cut-500ms": ("A leader's host is cut off, with a lease of 500 ms", partial(cut, 0.5, ETCD_TUNING, False, 0.5)),
    "cut-1s": ("A leader's host is cut off, with a lease of 1 s", partial(cut, 1, (), False, 0.6)),
    "cut-seed": ("As cut-500ms, and the Raft leader stops too", partial(cut, 0.5, ETCD_TUNING, True, None)),
    "exit": ("A leader crashes, and its exit is proved", partial(crash, time_proved_exit, OLD_LEASES)),
    "kill": ("kill -9 of a plain peer, until every node has its death", partial(crash, time_removal, ())),
    "loss": (f"Holders with a lease of 1 s, {LOSS_PERCENT}% packet loss, and restarts of the seeds", loss),
    "rest": ("The processor time of the busiest seed at rest", rest),
}


def parse_arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser("cargo benchmark lease", description=__doc__)
    parser.add_argument("--rows", default=",".join(ROWS), help="comma-separated rows (default: %(default)s)")
    parser.add_argument(
        "--baseline",
        type=Path,
        default=os.environ.get(BASELINE_VARIABLE) or None,
        metavar="PROGRAM",
        help=f"the program of release 0.5.0, for exit, kill and rest (default: ${BASELINE_VARIABLE})",
    )
    for name, default, text in (
        ("--rounds", 30, "samples of each system in each row but loss"),
        ("--holders", 20, "holders in the row loss"),
        ("--loss-seconds", 3600, "length of the row loss"),
        ("--restart-every", 30, "seconds between two restarts in the row loss"),
        ("--peers", 500, "peers in the row rest"),
        ("--workers", 50, "peers that hold work in the row rest"),
        ("--rest-seconds", 150, "length of each system's measurement in the row rest"),
    ):
        parser.add_argument(name, type=positive, default=default, metavar="N", help=f"{text} (default: {default})")
    parser.add_argument("--check", action="store_true", help="exit with status 1 if a target is missed")
    options = parser.parse_args()
    selected = set(options.rows.split(","))
    if unknown := selected - set(ROWS):
        parser.error(f"--rows has the unknown row {min(unknown)!r}; choose from {', '.join(ROWS)}")
    if options.holders > HOSTS_MAX - 3:
        parser.error(f"--holders must be at most {HOSTS_MAX - 3}")
    if options.peers < options.workers + Cluster.idle_members:
        parser.error(f"--peers must exceed --workers by at least {Cluster.idle_members}")
    if (rows := selected & {"exit", "kill", "rest"}) and not (options.baseline and options.baseline.is_file()):
        parser.error(f"the row {min(rows)} needs the program of release 0.5.0 in --baseline or {BASELINE_VARIABLE}")
    tools = ["ip", "unshare", "nsenter"] + ["iptables"] * ("loss" in selected)
    tools += ["etcd"] * any(row.startswith("cut") for row in selected)
    if missing := [tool for tool in tools if not shutil.which(tool)]:
        parser.error(f"these rows need {missing[0]} on the PATH")
    options.rows = [row for row in ROWS if row in selected]
    return options


def positive(text: str) -> int:
    if int(text) <= 0:
        raise argparse.ArgumentTypeError("must be greater than zero")
    return int(text)


def main() -> int:
    options = parse_arguments()
    # The exception ends the nodes too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    enter_own_network()
    are_met = True
    for row in options.rows:
        title, measure = ROWS[row]
        print(f"{row}: {title}", flush=True)
        result = measure(options)
        print("".join(f"  {line}\n" for line in result.lines), flush=True)
        are_met &= result.is_met
    return 1 if options.check and not are_met else 0


if __name__ == "__main__":
    sys.exit(main())
