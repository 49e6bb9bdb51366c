"""Asks whether each seed can stop, and then finds out by stopping it."""

import time

from .cluster import Cluster, seed_address
from .hosts import Host, TrialError
from .layout import LEASE_SECONDS, UNITS
from .observer import Observer
from .record import Stop
from .verdicts import INTERRUPTION_SECONDS, LOSS_SECONDS, STEADY_SECONDS, lists_no_tolerance
from .waiting import wait_until

# Every grant of the stopped seed expires, and the interruption that follows is long enough to count.
STOP_SECONDS = LEASE_SECONDS + INTERRUPTION_SECONDS + 2
# The seeds have the first part of a stop to elect a leader. A commit must succeed in the rest.
ELECTION_SECONDS = 7
RETURN_SECONDS = 30


def ask(cluster: Cluster, observer: Observer, seed: Host, infers: bool) -> tuple[bool, str]:
    """Returns whether the cluster lets the seed stop, and its reason."""
    if infers:
        return not lists_no_tolerance(observer.sample([cluster.gateway])), "inferred from the list"
    result = cluster.operate("seed-can-stop", seed_address(seed))
    if result.returncode not in (0, 1):
        raise TrialError(f"seed-can-stop exited with {result.returncode}: {result.stderr.strip()}")
    return result.returncode == 0, result.stderr.strip()


def try_stop(cluster: Cluster, observer: Observer, seed: Host, infers: bool, calm_since: float) -> None:
    was_ready = cluster.is_ready(seed)
    is_allowed, reason = ask(cluster, observer, seed, infers)
    if not is_allowed:
        # The previous stop may have changed which seeds are spare, and the list has LOSS_SECONDS to show that.
        remaining = calm_since + LOSS_SECONDS - time.monotonic()
        wait_until(lambda: lists_no_tolerance(observer.record.samples[-1]), remaining)
        is_allowed, reason = ask(cluster, observer, seed, infers)
    running = list(filter(observer.is_running, UNITS))

    start = time.monotonic()
    seed.processes["node"].stop()
    end = time.monotonic() + STOP_SECONDS
    time.sleep(ELECTION_SECONDS)
    has_commits = wait_until(observer.try_commit, end - time.monotonic())
    time.sleep(max(0, end - time.monotonic()))
    observer.record.stops.append(Stop(seed.name, is_allowed, reason, start, time.monotonic(), has_commits))

    seed.processes["node"].start()
    # The fault may keep the seed or the work from returning. The next answer must then take that into account.
    wait_until(lambda: not was_ready or cluster.is_ready(seed), RETURN_SECONDS)
    wait_until(lambda: all(map(observer.is_running, running)), RETURN_SECONDS)
    time.sleep(STEADY_SECONDS)


def try_each_stop(cluster: Cluster, observer: Observer, infers: bool) -> None:
    calm_since = observer.record.started_at
    for seed in cluster.seeds:
        if seed.processes["node"].is_running():
            try_stop(cluster, observer, seed, infers, calm_since)
            calm_since = time.monotonic()
