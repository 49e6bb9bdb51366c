"""The kinds of fault, and how a trial draws them."""

import random
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from . import injections as inject
from .layout import HTTP_WORKER, PYTHON_WORKER, SEEDS, SOCKET_WORKER, WORKERS
from .work import CRASH_FILE, FAIL_FILE, POISON_FILE, POISON_UNIT, UNHEALTHY_FILE

# Enough to find distinct hosts for any pair of kinds that has them.
DRAW_ATTEMPTS = 200


@dataclass(frozen=True)
class Kind:
    # The cause, with a placeholder for each host.
    text: str
    # Takes the cluster and the hosts.
    inject: Callable[..., inject.Injection]
    # The choices for each host.
    roles: tuple[tuple[str, ...], ...] = ()
    # Whether it interrupts the work of its host again and again.
    is_erratic: bool = False
    # Whether injecting or healing it needs a quorum. Such a fault starts first and ends last.
    needs_quorum: bool = False


SEED, WORKER = (SEEDS,), (WORKERS,)
# The Python member shares its host's token, and would keep working.
PEER_CLIENT = ((SOCKET_WORKER, HTTP_WORKER),)


def host_kinds(prefix: str, roles: tuple[tuple[str, ...], ...]) -> dict[str, Kind]:
    return {
        f"{prefix}-kill": Kind("all processes of {} are killed", inject.kill, roles),
        f"{prefix}-pause": Kind("all processes of {} are paused", inject.pause, roles),
        f"{prefix}-cut": Kind("{} is cut off", inject.cut, roles),
        f"{prefix}-cut-inbound": Kind("connections to {} are dropped", inject.cut_inbound, roles),
        f"{prefix}-cut-outbound": Kind("connections from {} are dropped", inject.cut_outbound, roles),
        f"{prefix}-large-packets": Kind("{} drops large packets", inject.drop_large_packets, roles),
        f"{prefix}-cpu-quota": Kind("{} has exhausted a CPU quota", inject.throttle, roles, is_erratic=True),
    }


# The slow failure takes longer than the 5 s within which a plain release counts as one.
fail_at_once, fail_slowly = (partial(inject.misbehave, FAIL_FILE, seconds) for seconds in ("0", "6"))
fail_check = partial(inject.misbehave, UNHEALTHY_FILE, "")
crash = partial(inject.misbehave, CRASH_FILE, "3")

KINDS = {
    **host_kinds("seed", SEED),
    **host_kinds("worker", WORKER),
    "two-seeds-kill": Kind("{} and {} are killed", inject.kill, SEED * 2),
    "seeds-cut-apart": Kind("{} and {} cannot reach each other", inject.cut_between, SEED * 2),
    "seed-no-lease": Kind("{} runs without --lease", inject.omit_lease, SEED),
    "two-seeds-no-lease": Kind("{} and {} run without --lease", inject.omit_lease, SEED * 2),
    "seed-data-deleted": Kind("{} has lost its data directory", inject.delete_data, SEED, needs_quorum=True),
    "firewall-one-seed": Kind("a firewall keeps {} from {}", inject.block_seeds, WORKER + SEED),
    "firewall-two-seeds": Kind("a firewall keeps {} from {} and {}", inject.block_seeds, WORKER + SEED * 2),
    "firewall-all-seeds": Kind("a firewall keeps {} from all seeds", inject.block_seeds, WORKER),
    "firewall-all-workers": Kind("a firewall keeps all workers from all seeds", inject.block_seeds_everywhere),
    "restart-large-packets": Kind(
        "{} drops large packets, and has restarted", inject.restart_without_large_packets, WORKER
    ),
    "work-fails": Kind("all work on {} fails at once", fail_at_once, WORKER, is_erratic=True),
    "work-fails-slowly": Kind("all work on {} fails after 6 s", fail_slowly, WORKER, is_erratic=True),
    "all-work-fails": Kind("all work on every worker fails at once", fail_at_once),
    "all-work-fails-slowly": Kind("all work on every worker fails after 6 s", fail_slowly),
    "poison-shard": Kind(f"shard {POISON_UNIT} fails on every worker", partial(inject.misbehave, POISON_FILE, "")),
    "member-crash-loop": Kind("the Python member on {} keeps crashing", crash, ((PYTHON_WORKER,),), is_erratic=True),
    "peer-crash-loop": Kind("the peer on {} keeps crashing", inject.crash_peer_repeatedly, WORKER, is_erratic=True),
    "outdated-secret": Kind("the program on {} has an outdated HTTP secret", inject.rotate_secret, ((HTTP_WORKER,),)),
    "check-fails": Kind("the health check on {} fails", fail_check, WORKER),
    "all-checks-fail": Kind("the health check on every worker fails", fail_check),
    "token-expired": Kind("the peer on {} has an expired join token", inject.expire_token, PEER_CLIENT),
    "token-revoked": Kind("the peer on {} and its token are revoked", inject.revoke, PEER_CLIENT, needs_quorum=True),
}


@dataclass(frozen=True)
class Fault:
    name: str
    hosts: tuple[str, ...]

    @property
    def kind(self) -> Kind:
        return KINDS[self.name]

    def describe(self) -> str:
        return self.kind.text.format(*self.hosts)


def format_draw(faults: list[Fault]) -> str:
    """Returns the text from which `draw` builds the same faults."""
    return "+".join(":".join((it.name, *it.hosts)) for it in faults) or "control"


def draw_fault(text: str, rng: random.Random) -> Fault:
    name, *hosts = text.split(":")
    if name not in KINDS:
        raise ValueError(f"unknown fault {name}; --list names the kinds")
    roles = KINDS[name].roles
    if len(hosts) > len(roles) or any(host not in choices for host, choices in zip(hosts, roles, strict=False)):
        raise ValueError(f"invalid hosts in {text}; the choices are {roles}")
    return Fault(name, (*hosts, *map(rng.choice, roles[len(hosts) :])))


def has_distinct_hosts(faults: list[Fault]) -> bool:
    """Two faults on one host could undo each other, as a restart ends a pause."""
    hosts = [host for it in faults for host in it.hosts]
    return len(hosts) == len(set(hosts))


def draw(text: str, rng: random.Random) -> list[Fault]:
    """Returns the faults of `KIND[:HOST...][+KIND...]` or `control`, and draws the hosts that the text omits."""
    if text == "control":
        return []
    for _ in range(DRAW_ATTEMPTS):
        faults = [draw_fault(it, rng) for it in text.split("+")]
        if has_distinct_hosts(faults):
            return sorted(faults, key=lambda it: not it.kind.needs_quorum)
    raise ValueError(f"the faults {text} cannot have distinct hosts; choose others")


def draw_pair(rng: random.Random) -> list[Fault]:
    while True:
        names = rng.sample(list(KINDS), 2)
        faults = [draw_fault(it, rng) for it in names]
        if has_distinct_hosts(faults):
            return draw(format_draw(faults), rng)
