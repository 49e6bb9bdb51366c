"""Runs long computations in slices, so that the event loop can renew the lease in between.

Such a computation is a generator that yields after each small step. It may be abandoned at any `yield`, so it computes
first, and then changes the member's state without yielding.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Generator
from typing import TypeVar

T = TypeVar("T")

Steps = Generator[None, None, T]
"""A computation whose result is a `T`."""

SLICE_TIME = 0.002
"""The seconds of computation after which all other work of the event loop runs."""


def finish(steps: Steps[None]) -> None:
    """Runs a computation without a pause."""
    for _ in steps:
        pass


class Pacer:
    """Consecutive computations share a slice, so that many short ones pause too."""

    def __init__(self) -> None:
        self._used = 0.0
        self.holds: dict[object, float] = {}
        """Until when each holder keeps a paused computation from continuing."""

    async def run(self, steps: Steps[None], is_abandoned: Callable[[], bool] = lambda: False) -> None:
        """Runs `steps` to their end, unless `is_abandoned` holds at the start or after a pause."""
        try:
            while not is_abandoned() and not self._run_slice(steps):
                await asyncio.sleep(0)
                while any(time.monotonic() < until for until in self.holds.values()):
                    await asyncio.sleep(SLICE_TIME)
        finally:
            steps.close()

    def _run_slice(self, steps: Steps[None]) -> bool:
        """Returns whether the computation has ended."""
        started_at, self._used = time.monotonic() - self._used, 0.0
        for _ in steps:
            if time.monotonic() - started_at >= SLICE_TIME:
                return False
        self._used = time.monotonic() - started_at
        return True
