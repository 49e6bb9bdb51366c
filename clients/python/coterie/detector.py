"""Detects the failure of a neighbour that has short timeouts: a Rust peer, or a JSON member that announced them."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable

from . import wire

NATIVE_IDLE = 1.05
"""Seconds without a frame before a Rust peer is pinged. That peer pings each second by itself."""

JSON_IDLE = 0.25
"""Seconds without a frame before a JSON member with short timeouts is pinged."""

PING_TIMEOUT = 0.3
"""Seconds without an answer to that ping before the neighbour is suspected."""

PROBE_TIMEOUT = 0.65
"""Seconds in which a suspect must accept a connection and answer a ping on it."""


async def watch(
    link: wire.Connection,
    own_address: str,
    idle_time: Callable[[], float | None],
    suspect: Callable[[], Awaitable[None]],
) -> None:
    """Pings an idle link until it closes. `idle_time` returns None while the neighbour has no short timeouts."""
    await asyncio.sleep(JSON_IDLE)
    while not link.is_closed:
        idle, heard_at = idle_time(), link.heard_at
        await asyncio.sleep(NATIVE_IDLE if idle is None else heard_at + idle - time.monotonic())
        if idle is None or link.heard_at != heard_at:
            continue
        link.say("PING", wire.place("from_", own_address))
        # An answer normally arrives at once, and the next ping is then due before this timeout has passed.
        await asyncio.sleep(min(idle, PING_TIMEOUT))
        if link.heard_at == heard_at:
            await asyncio.sleep(max(0.0, PING_TIMEOUT - idle))
        if link.heard_at == heard_at and not link.is_closed:
            await suspect()


async def probe(connect: Awaitable[wire.Connection], own_address: str, run_id: int) -> bool:
    """Returns whether the process with `run_id` answers a ping on a new connection."""

    async def ask() -> bool:
        connection = await connect
        try:
            connection.say("PING", wire.place("from_", own_address), nonce=1)
            while (message := await connection.hear()) is not None:
                if message.get("type") == "PONG":
                    # In a secure cluster, the connection has already proved the run ID.
                    return message.get("life") in (None, run_id)
            return False
        finally:
            connection.close()

    try:
        return await asyncio.wait_for(ask(), PROBE_TIMEOUT)
    except (OSError, asyncio.TimeoutError):
        return False
