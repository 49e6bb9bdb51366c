"""Reads a seed's frames ahead of their handling, so that a lease's renewal does not wait behind a large push."""

from __future__ import annotations

import asyncio
import time
from collections import deque
from collections.abc import Callable

from . import wire
from .steps import Pacer

BYTES_MAX = 32 << 20
"""The bytes of waiting frames at which the connection is no longer read. The largest view and catalog fit."""

OVERHEAD_BYTES = 64
"""The memory of a waiting frame beside its payload."""

LARGE_FRAME_BYTES = 512 << 10
NEXT_FRAME_WAIT = 0.25
"""The longest pause of the parsing after a large frame, in seconds. More parts and then a renewal probably follow."""


class Backlog:
    """The frames of one session that are not handled yet."""

    def __init__(self) -> None:
        self._frames: deque[bytes] = deque()
        self._bytes = 0
        self._has_ended = False
        self._has_grown = asyncio.Event()
        self._has_shrunk = asyncio.Event()

    def __len__(self) -> int:
        return len(self._frames)

    async def fill(
        self, connection: wire.Connection, pacer: Pacer, is_renewing: Callable[[], bool], renew: Callable[[bytes], bool]
    ) -> None:
        """Reads until the connection ends. While it `is_renewing` a lease, `renew` can take a frame out of turn."""
        try:
            while (payload := await connection.read_frame()) is not None:
                pacer.holds.pop(self, None)
                if is_renewing() and renew(payload):
                    continue
                self._frames.append(payload)
                self._bytes += len(payload) + OVERHEAD_BYTES
                self._has_grown.set()
                if len(payload) >= LARGE_FRAME_BYTES and self._bytes < BYTES_MAX and is_renewing():
                    pacer.holds[self] = time.monotonic() + NEXT_FRAME_WAIT
                while self._bytes >= BYTES_MAX:
                    self._has_shrunk.clear()
                    await self._has_shrunk.wait()
        finally:
            pacer.holds.pop(self, None)
            self._has_ended = True
            self._has_grown.set()

    async def peek(self) -> bytes | None:
        """Waits for a frame and returns the oldest, or None after the last."""
        while not self._frames and not self._has_ended:
            self._has_grown.clear()
            await self._has_grown.wait()
        return self._frames[0] if self._frames else None

    def pop(self) -> None:
        self._bytes -= len(self._frames.popleft()) + OVERHEAD_BYTES
        self._has_shrunk.set()
