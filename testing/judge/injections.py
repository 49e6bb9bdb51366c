"""The mechanisms of the faults. Each injects a fault when its block starts, and heals it when the block ends."""

import itertools
import shutil
import signal
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from . import control_groups
from .cluster import LEASE_OPTION, Cluster, seed_address
from .hosts import Host, Process, TrialError, must
from .layout import PEER_PORT, PYTHON_MEMBER_PORT, SEED_PORT, SERVICE_PORT
from .waiting import repeat, wait_until

Injection = AbstractContextManager[None]

PORTS = f"-p tcp -m multiport --dports {SEED_PORT},{PEER_PORT},{PYTHON_MEMBER_PORT},{SERVICE_PORT}"
# Pings, grants and handshakes are smaller than this. The view, with the gateway's tags, is larger.
LARGE_PACKET_BYTES = 700
# With the delay of a restart, the peer lives for about 4 s.
PEER_CRASH_SECONDS = 6
# Covers an election, and the restart of a seed.
RECOVERY_SECONDS = 60

chain_numbers = itertools.count()


@contextmanager
def drop(cluster: Cluster, host: Host, *rules: str) -> Iterator[None]:
    """Drops the packets that match the rules, each of which starts with its chain."""
    chain = f"fault{next(chain_numbers)}"
    for command in (f"-N {chain}", f"-A {chain} -j DROP", *(f"-A {it} -j {chain}" for it in rules)):
        must(host.run("iptables", "--wait", *command.split()))
    yield
    packets = must(host.run("iptables", "--wait", "-nvxL", chain)).splitlines()[-1].split()[0]
    cluster.effects.append(f"{host.name} dropped {packets} packets")
    must(host.run("iptables", "--wait", "-F", chain))


def cut(cluster: Cluster, host: Host) -> Injection:
    return drop(cluster, host, "INPUT -i eth0", "OUTPUT -o eth0")


def cut_inbound(cluster: Cluster, host: Host) -> Injection:
    """Cuts the connections that others open. TCP would make a loss of all packets in one direction a full cut."""
    return drop(cluster, host, f"INPUT -i eth0 {PORTS}")


def cut_outbound(cluster: Cluster, host: Host) -> Injection:
    return drop(cluster, host, f"OUTPUT -o eth0 {PORTS}")


def cut_between(cluster: Cluster, host: Host, other: Host) -> Injection:
    return drop(cluster, host, f"INPUT -s {other.ip}", f"OUTPUT -d {other.ip}")


def drop_large_packets(cluster: Cluster, host: Host) -> Injection:
    return drop(cluster, host, f"INPUT -i eth0 -m length --length {LARGE_PACKET_BYTES}:65535")


@contextmanager
def restart_without_large_packets(cluster: Cluster, host: Host) -> Iterator[None]:
    with drop_large_packets(cluster, host):
        for process in host.processes.values():
            process.restart()
        yield


def block_seeds(cluster: Cluster, worker: Host, *seeds: Host) -> Injection:
    """Drops a worker's connections to these seeds, or else to all. The seeds' probes still pass."""
    rules = (f"OUTPUT -d {it.ip} -p tcp --dport {SEED_PORT}" for it in seeds or cluster.seeds)
    return drop(cluster, worker, *rules)


@contextmanager
def block_seeds_everywhere(cluster: Cluster) -> Iterator[None]:
    first, second, third = (block_seeds(cluster, it) for it in cluster.workers)
    with first, second, third:
        yield


@contextmanager
def kill(_: Cluster, *hosts: Host) -> Iterator[None]:
    processes = [it for host in hosts for it in host.processes.values()]
    for process in processes:
        process.stop(signal.SIGKILL)
    yield
    for process in processes:
        process.start()


@contextmanager
def pause(_: Cluster, host: Host) -> Iterator[None]:
    for process in host.processes.values():
        process.set_paused(True)
    yield
    for process in host.processes.values():
        process.set_paused(False)


@contextmanager
def throttle(cluster: Cluster, host: Host) -> Iterator[None]:
    """Makes the host's processes share a small CPU quota with a busy program."""
    group = Path(f"{cluster.control_group}-{host.name}")
    group.mkdir()
    control_groups.set_throttled(group, True)
    host.control_group = group
    for process in host.processes.values():
        process.enter(group)
    Process(host, "busy", ["sh", "-c", "while :; do :; done"]).start()
    yield
    cluster.effects.append(f"{host.name} was throttled in {control_groups.throttled_periods(group)} periods")
    control_groups.set_throttled(group, False)
    host.processes.pop("busy").stop(signal.SIGKILL)


def restart_seed(cluster: Cluster, seed: Host) -> None:
    seed.processes["node"].restart()
    # Another fault can keep the seed from becoming ready.
    wait_until(lambda: cluster.is_ready(seed), RECOVERY_SECONDS / 4)


@contextmanager
def omit_lease(cluster: Cluster, *seeds: Host) -> Iterator[None]:
    for seed in seeds:
        seed.processes["node"].command.remove(LEASE_OPTION)
        restart_seed(cluster, seed)
    yield
    for seed in seeds:
        seed.processes["node"].command.append(LEASE_OPTION)
        restart_seed(cluster, seed)


@contextmanager
def delete_data(cluster: Cluster, seed: Host) -> Iterator[None]:
    """Restarts a seed without its data directory, and heals it as recovery.md describes."""
    node = seed.processes["node"]
    node.stop(signal.SIGKILL)
    shutil.rmtree(seed.directory / "data")
    node.start()
    yield
    cluster.effects.append(f"{seed.name} exited {node.failure_count} times")
    node.stop()
    shutil.rmtree(seed.directory / "data", ignore_errors=True)
    other = next(it for it in cluster.seeds if it is not seed)
    replace = ("seed-replace", seed_address(seed), f"--seed={seed_address(other)}")
    if not wait_until(lambda: cluster.administer(other, *replace).returncode == 0, RECOVERY_SECONDS):
        must(cluster.administer(other, *replace))
    node.start()


@contextmanager
def misbehave(file: str, text: str, cluster: Cluster, *workers: Host) -> Iterator[None]:
    """Creates one of the files of work.py on these workers, or else on all."""
    paths = [it.directory / file for it in workers or cluster.workers]
    for path in paths:
        path.write_text(text)
    yield
    for path in paths:
        path.unlink(missing_ok=True)


@contextmanager
def crash_peer_repeatedly(_: Cluster, worker: Host) -> Iterator[None]:
    node = worker.processes["node"]
    node.send_signal(signal.SIGKILL)
    is_done = repeat(lambda: node.send_signal(signal.SIGKILL), PEER_CRASH_SECONDS)
    yield
    is_done.set()


@contextmanager
def rotate_secret(_: Cluster, worker: Host) -> Iterator[None]:
    """Gives the peer a new HTTP secret, which its program lacks."""
    path = worker.directory / "http.token"
    secret = path.read_text()
    path.write_text(f"new{secret}")
    yield
    path.write_text(secret)


@contextmanager
def expire_token(cluster: Cluster, worker: Host) -> Iterator[None]:
    """Reinstalls a peer with a token that has expired. The former token would still admit its address."""
    node = worker.processes["node"]
    node.stop()
    shutil.rmtree(worker.directory / "state")
    cluster.issue_join_token(worker, "1s")
    time.sleep(2)
    node.start()
    yield
    cluster.issue_join_token(worker)
    node.restart()


@contextmanager
def revoke(cluster: Cluster, worker: Host) -> Iterator[None]:
    results = (cluster.administer(it, "revoke", f"{worker.ip}:{PEER_PORT}") for it in cluster.seeds)
    if not any(it.returncode == 0 for it in results):
        raise TrialError(f"no majority of the seeds has revoked {worker.name}")
    yield
    cluster.issue_join_token(worker)
    worker.processes["node"].restart()
