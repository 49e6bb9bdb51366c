"""Detects the failure of a neighbour that has short timeouts: a Rust peer, or a JSON member that announced them."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import closing

from . import wire

NATIVE_IDLE = 1.05
"""Seconds without a frame before a Rust peer is pinged. That peer pings each second by itself."""

JSON_IDLE = 0.25
"""Seconds without a frame before a JSON member with short timeouts is pinged."""

PING_TIMEOUT = 0.3
"""Seconds without an answer to that ping before the neighbour is suspected."""

PROBE_TIMEOUT = 0.65
"""Seconds in which a suspect must complete each round trip of a probe: the connection, TLS and a ping."""

ROUND_TRIP_MAX = 0.8
"""The longest round trip that lengthens these timeouts, in seconds."""

ROUND_TRIP_SAMPLES = 2
"""The number of answers whose fastest is the round trip, so that one pause does not delay a later detection."""

BACKOFF_MAX = 8
"""The largest factor of the ping's timeout. It doubles with each suspicion while the link stays silent."""


class RoundTrip:
    """The measured round trip of one link."""

    def __init__(self) -> None:
        self._samples: deque[float] = deque(maxlen=ROUND_TRIP_SAMPLES)
        self._nonce = 0
        self._pinged_at: float | None = None

    def next_nonce(self) -> int:
        """Returns the nonce for a ping. Pings share a nonce until one is answered, and the first is timed."""
        if self._pinged_at is None:
            self._nonce, self._pinged_at = self._nonce + 1, time.monotonic()
        return self._nonce

    def on_pong(self, nonce: object) -> None:
        if nonce == self._nonce and self._pinged_at is not None:
            self._samples.append(time.monotonic() - self._pinged_at)
            self._pinged_at = None

    def extend(self, timeout: float) -> float:
        """Returns the timeout for one round trip on this link. A near neighbour keeps `timeout`."""
        return max(timeout, 2 * min(min(self._samples, default=0.0), ROUND_TRIP_MAX))


async def watch(
    link: wire.Connection,
    own_address: str,
    round_trip: RoundTrip,
    idle_time: Callable[[], float | None],
    suspect: Callable[[], Awaitable[None]],
) -> None:
    """Pings an idle link until it closes. `idle_time` returns None while the neighbour has no short timeouts."""

    def ping() -> None:
        link.say("PING", wire.place("from_", own_address), nonce=round_trip.next_nonce())

    if idle_time() is not None:
        # Otherwise only a Rust peer that is late would be measured.
        ping()
    await asyncio.sleep(JSON_IDLE)
    backoff = 1
    while not link.is_closed:
        idle, heard_at = idle_time(), link.heard_at
        await asyncio.sleep(NATIVE_IDLE if idle is None else heard_at + idle - time.monotonic())
        if idle is not None and link.heard_at == heard_at:
            ping()
            before, timeout = link.traffic(), backoff * round_trip.extend(PING_TIMEOUT)
            # An answer normally arrives at once, and the next ping is then due before this timeout has passed.
            await asyncio.sleep(min(idle, timeout))
            if link.heard_at == heard_at:
                await asyncio.sleep(max(0.0, timeout - idle))
            if link.heard_at == heard_at and not link.is_closed and not link.traffic().moved_since(before):
                await suspect()
                backoff = min(2 * backoff, BACKOFF_MAX)
        if link.heard_at != heard_at:
            backoff = 1


async def probe(
    connect: Callable[[float], Awaitable[wire.Connection]], own_address: str, run_id: int, round_trip: RoundTrip
) -> bool:
    """Returns whether the process with `run_id` answers a ping on a new connection. `connect` takes a timeout."""

    async def ask(connection: wire.Connection) -> bool:
        connection.say("PING", wire.place("from_", own_address), nonce=1)
        while (message := await connection.hear()) is not None:
            if message.get("type") == "PONG":
                # In a secure cluster, the connection has already proved the run ID.
                return message.get("life") in (None, run_id)
        return False

    timeout = round_trip.extend(PROBE_TIMEOUT)
    try:
        with closing(await connect(timeout)) as connection:
            return await asyncio.wait_for(ask(connection), timeout)
    except (OSError, asyncio.TimeoutError):
        return False
