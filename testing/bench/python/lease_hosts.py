"""The hosts of the lease benchmark, the two systems that run on them, and the checks of their candidates' output."""

import ctypes
import itertools
import os
import re
import sys
from collections.abc import Iterable
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple

from processes import run, wait_until
from programs import ENVIRONMENT, Process, Programs, request, wait_for
from takeover_cases import Etcd, fresh, start

CLONE_NEWNET = 0x40000000
BRIDGE = "10.0.0.1"
HOSTS_MAX = 250

# Each seed has a host of its own, so all use the same ports.
SEED_PORT, MONITOR_PORT = 5011, 9011

WORKER = (sys.executable, Path(__file__).absolute().with_name("lease_worker.py"))

_numbers = itertools.cycle(range(2, 2 + HOSTS_MAX))


def enter_own_network() -> None:
    """Moves this process into a new network namespace with a bridge. Nothing in it outlasts the processes."""
    if ctypes.CDLL(None, use_errno=True).unshare(CLONE_NEWNET) != 0:
        sys.exit(f"cannot create a network namespace: {os.strerror(ctypes.get_errno())}; this benchmark needs root")
    # A bridge without an address of its own would take that of a port, and change it with each cut.
    bridge = f"link add hub up address 02:00:00:00:00:01 type bridge\naddress add {BRIDGE}/24 dev hub\n"
    run("ip", "-batch", "-", input=f"link set lo up\n{bridge}")


class Host:
    """A network namespace with a link to the bridge."""

    def __init__(self, programs: Programs) -> None:
        number = next(_numbers)
        self.ip, self.link = f"10.0.0.{number}", fresh("link")
        keeper = programs.start(self.link, "unshare", "--net", "sh", "-c", "echo ready; exec sleep infinity")
        keeper.wait_for_output("ready")
        # `nsenter` replaces itself with the command that follows, so signals reach that command.
        self.enter = ("nsenter", "--target", keeper.child.pid, "--net")
        other_end = ("peer", "name", "eth0", "netns", keeper.child.pid)
        run("ip", "link", "add", self.link, "up", "master", "hub", "type", "veth", *other_end)
        run(*self.enter, "ip", "-batch", "-", input=f"address add {self.ip}/24 dev eth0\nlink set eth0 up\n")
        run(*self.enter, "ip", "link", "set", "lo", "up")

    def cut_off(self) -> None:
        """Drops all packets in both directions. The link stays up, so no socket gets an error."""
        run("ip", "link", "set", self.link, "nomaster")

    def reconnect(self) -> None:
        run("ip", "link", "set", self.link, "master", "hub")

    def lose_packets(self, percent: float) -> None:
        """Drops a random share of the arriving packets. A sender would notice a drop in its own host."""
        rule = (*self.enter, "iptables", "--append", "INPUT", "--in-interface", "eth0")
        run(*rule, "--match", "statistic", "--mode", "random", "--probability", percent / 100, "--jump", "DROP")
        run(*rule, "--jump", "ACCEPT")

    def packets(self) -> tuple[int, int]:
        """Returns the numbers of packets that were dropped and accepted since `lose_packets`."""
        rules = run(*self.enter, "iptables", "--list", "INPUT", "--verbose", "--exact", "--numeric").stdout
        dropped, accepted = map(int, re.findall(r"^ *(\d+) ", rules, re.MULTILINE))
        return dropped, accepted


class HostedCoterie:
    """A secure cluster of three seeds with default options. Its peers ask for a lease of `lease_seconds`."""

    def __init__(self, programs: Programs, lease_seconds: float) -> None:
        self.programs, self.lease_seconds = programs, lease_seconds
        self.hosts = [Host(programs) for _ in range(3)]
        programs.write("config.csv", "".join(f"{host.ip},{SEED_PORT}\n" for host in self.hosts))
        programs.run(programs.program, "keygen")
        key = f"seed_{self.hosts[0].ip}_{SEED_PORT}.key"
        programs.run(programs.program, "token", "--key-file", key, "--to", "join.token", "--for", "1days", "--reusable")
        self.servers = []
        for host in self.hosts:
            options = ("--http-monitor", f"{host.ip}:{MONITOR_PORT}", "--log-file", "none")
            command = (*host.enter, programs.program, "seed", host.ip, SEED_PORT, *options)
            self.servers.append(programs.start(fresh("seed"), *command))
        self._ports = itertools.count(6001)

    def raft_leader(self) -> int:
        """Waits until all seeds are ready, and returns the index of their leader."""

        def get(host: Host, path: str) -> str:
            return request(MONITOR_PORT, "GET", path, host=host.ip).ok().text

        def leaders() -> list[int]:
            return [index for index, host in enumerate(self.hosts) if "\ncoterie_is_leader 1" in get(host, "/metrics")]

        wait_for("ready seeds", lambda: all(get(host, "/ready") is not None for host in self.hosts))
        return wait_until("the seeds' leader", leaders)[0]

    def add_candidate(self, stack: ExitStack, host: Host, election: str, _server: int = 0) -> Process:
        """Starts a peer, which uses all seeds, and a candidate at its socket."""
        socket = self.programs.directory / f"{fresh('peer')}.sock"
        options = ("--lease", f"{self.lease_seconds * 1000:.0f}ms", "--socket", socket, "--log-file", "none")
        command = (*host.enter, self.programs.program, "peer", host.ip, next(self._ports), *options)
        start(self.programs, stack, "peer", *command).wait_for_output(" ACTIVE ")
        return start(self.programs, stack, "candidate", *host.enter, *WORKER, election, "coterie", socket)

    def can_stop(self, index: int) -> bool:
        command = (self.programs.program, "seed-can-stop", f"{self.hosts[index].ip}:{SEED_PORT}")
        return run(*command, check=False, cwd=self.programs.directory, env=ENVIRONMENT).returncode == 0


class HostedEtcd(Etcd):
    """Three servers at the bridge's address. The candidates use the shortest lease that the options allow."""

    def __init__(self, programs: Programs, options: tuple[object, ...]) -> None:
        super().__init__(programs, BRIDGE, options)

    def add_candidate(self, stack: ExitStack, host: Host, election: str, server: int) -> Process:
        arguments = (election, "etcd", f"{BRIDGE}:{self.ports[server]}", self.lease_seconds)
        return start(self.programs, stack, "candidate", *host.enter, *WORKER, *arguments)


class Act(NamedTuple):
    token: int
    at: float
    # The time until which the candidate may work.
    deadline: float


def acts(output: str) -> list[Act]:
    lines = re.findall(r"^acts (\d+) (\S+) (\S+)\n", output, re.MULTILINE)
    return [Act(int(token), float(at), float(deadline)) for token, at, deadline in lines]


def check_exclusive(all_acts: Iterable[Act]) -> None:
    """Fails if a leader has acted before the deadline of one with a lower token."""
    latest = None
    for _, group in itertools.groupby(sorted(all_acts), lambda act: act.token):
        term = list(group)
        if latest and term[0].at < latest.deadline:
            raise AssertionError(f"two leaders overlap: {latest} and {term[0]}")
        latest = max(term, key=lambda act: act.deadline)


def count_losses(own_acts: list[Act], end: float) -> int:
    """Counts how often one candidate's token has changed, or its deadline has passed, until `end`."""
    pairs = itertools.pairwise(act for act in own_acts if act.at <= end)
    losses = sum(new.token != old.token or new.at > old.deadline for old, new in pairs)
    return losses + all(act.deadline < end for act in own_acts if act.at <= end)
