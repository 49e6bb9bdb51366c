"""Tracks the seeds' grants, and derives from them until when the member is active."""

from __future__ import annotations

import sys
import time
from dataclasses import dataclass

from . import wire

USED_SHARE = 0.95
"""The share of a lease that the member relies on. The rest allows for clocks that run at different rates."""

LEASE_RANGE = (0.2, 60.0)
"""The shortest and the longest lease that a seed can grant, in seconds."""

PING_INTERVAL = 1.0
"""Seconds between two pings, unless the seed or its leases need another interval."""

PINGS_PER_LEASE = 4

RETURN_TIME = 0.5
"""Seconds in which a near member that resumes reconnects, is probed and gets its next grants."""

CLOCK_BOOTTIME = 7
"""Linux's number of that clock. A Python that was built against an old C library lacks `time.CLOCK_BOOTTIME`."""


def covered_pause(lease: float) -> float:
    """Returns the longest pause through which a member stays active. The pause may begin just before a ping is due."""
    return max(0.0, round(USED_SHARE * lease - min(PING_INTERVAL, lease / PINGS_PER_LEASE) - RETURN_TIME, 6))


def lease_for(pause: float) -> int | None:
    """Returns the shortest lease in whole seconds that covers `pause`, or None if no allowed lease does."""
    return next((lease for lease in range(1, int(LEASE_RANGE[1]) + 1) if covered_pause(lease) >= pause), None)


def now() -> float:
    """Returns seconds on a monotonic clock that also runs while the host is suspended."""
    if sys.platform == "linux":
        return time.clock_gettime(CLOCK_BOOTTIME)
    elif sys.platform == "win32":
        return time.monotonic()
    else:
        return time.clock_gettime(time.CLOCK_MONOTONIC)


def nonce() -> int:
    """Returns the nonce for a ping that is sent now. It encodes the time, from which a grant is counted."""
    return max(1, int(now() * 1e6))


@dataclass(frozen=True)
class _Grant:
    seed_id: object
    until: float
    voters: tuple[frozenset[object], ...]


class Lease:
    """Other threads may call `remaining`. The other methods belong to the event loop."""

    def __init__(self) -> None:
        self._grants: dict[str, _Grant] = {}
        self.until = 0.0
        """The end of the lease by `now`, or 0 if there is none."""
        self._has_dropped = False
        """Whether a grant was dropped since the last `update`, which may end the lease early."""

    def remaining(self) -> float:
        """Returns the seconds for which the member is certain to stay in the cluster."""
        until = self.until
        return max(0.0, until - now())

    def record(self, address: str, message: wire.Json, incarnation: int) -> None:
        """Records the grant in a `LEASE` from the seed at `address`, if it has a valid one."""
        sent_at, duration = message["nonce"] / 1e6, message["ms"] / 1000
        if message.get("granted") != incarnation or sent_at > now() or not LEASE_RANGE[0] <= duration <= LEASE_RANGE[1]:
            return
        grant = _Grant(message["seed"], sent_at + USED_SHARE * duration, tuple(map(frozenset, message["voters"])))
        # `update` looks the ID up in sets. An unhashable one must fail here, where that closes only this session.
        hash(grant.seed_id)
        # One seed may be known under two addresses, and must count once.
        self._grants = {at: held for at, held in self._grants.items() if held.seed_id != grant.seed_id}
        self._grants[address] = grant

    def discard(self, address: str) -> None:
        self._has_dropped |= self._grants.pop(address, None) is not None

    def clear(self) -> None:
        self._grants.clear()
        self.until = 0.0

    def update(self) -> None:
        """Sets `until`. It needs a majority of every set of voters, because seeds may know different sets."""
        time_now = now()
        valid = [grant for grant in self._grants.values() if time_now < grant.until]
        ends = []
        for voters in {voters for grant in valid for voters in grant.voters}:
            granted = sorted((grant.until for grant in valid if grant.seed_id in voters), reverse=True)
            majority = len(voters) // 2 + 1
            ends.append(granted[majority - 1] if len(granted) >= majority else 0.0)
        # A later grant does not withdraw the earlier ones. It may name an added seed that has granted nothing yet.
        running = self.until if time_now < self.until and not self._has_dropped else 0.0
        self.until, self._has_dropped = max(running, min(ends, default=0.0)), False
