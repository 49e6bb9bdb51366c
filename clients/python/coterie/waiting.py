"""Waits for conditions on a member's state, and schedules repeated requests."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable
from typing import TypeVar

T = TypeVar("T")

RESEND_DELAY = (0.2, 2.0)
"""The first and the longest delay, in seconds, before a request without a result is sent again."""

PACE_INTERVAL = 0.02
"""The average seconds between two requests of one kind."""

PACE_BURST = 16
"""The number of requests that may follow each other without that interval."""


class Signal:
    """Wakes the tasks that wait for a change of state."""

    def __init__(self) -> None:
        self._waiters: set[asyncio.Future[None]] = set()
        self._conditions: dict[asyncio.Future[None], Callable[[], object]] = {}
        """The waiters that wake only if their condition holds."""
        self._is_check_due = False
        self.has_ended = False
        """Whether the member has left, so that its state changes no more."""

    def notify(self) -> None:
        for waiter in self._waiters:
            if not waiter.done():
                waiter.set_result(None)
        if self._conditions and not self._is_check_due:
            self._is_check_due = True
            next(iter(self._conditions)).get_loop().call_soon(self._check_conditions)

    def _check_conditions(self) -> None:
        self._is_check_due = False
        for waiter, condition in self._conditions.items():
            if not waiter.done() and (self.has_ended or condition()):
                waiter.set_result(None)

    def end(self) -> None:
        self.has_ended = True
        self.notify()

    async def wait_for(
        self, condition: Callable[[], object], timeout: float | None = None, is_pure: bool = False
    ) -> bool:
        """Returns whether `condition` came to hold before the timeout and before the member left.

        A condition `is_pure` if it changes nothing and raises nothing. It is then checked without waking the task,
        which is much cheaper when many calls wait.
        """
        deadline = None if timeout is None else time.monotonic() + timeout
        while not condition():
            remaining = None if deadline is None else deadline - time.monotonic()
            if self.has_ended or (remaining is not None and remaining <= 0):
                return False
            waiter = asyncio.get_running_loop().create_future()
            if is_pure:
                self._conditions[waiter] = condition
            else:
                self._waiters.add(waiter)
            try:
                await asyncio.wait([waiter], timeout=remaining)
            finally:
                self._waiters.discard(waiter)
                self._conditions.pop(waiter, None)
        return True


class Latest(AsyncIterator[T]):
    """Yields a value and then each different one, until the member leaves. It skips values that nobody read in time."""

    def __init__(self, signal: Signal, read: Callable[[], T]) -> None:
        self._signal = signal
        self._read = read
        self._last: tuple[T, ...] = ()

    async def __anext__(self) -> T:
        await self._signal.wait_for(lambda: (self._read(),) != self._last)
        if self._signal.has_ended:
            raise StopAsyncIteration
        value = self._read()
        self._last = (value,)
        return value


class Resend:
    """The schedule of a request that is repeated, with a growing delay, until it has a result.

    The schedule is paced. A program that changes its state in a loop therefore stays below the seeds' rate limit, which
    death reports need too.
    """

    def __init__(self) -> None:
        self.due_at = math.inf
        self.attempts = 0
        self.allowed_at = -math.inf
        """When the pace allows the next request."""

    def start(self, delay: float = 0) -> None:
        self.due_at, self.attempts = max(time.monotonic() + delay, self.allowed_at), 0

    def stop(self) -> None:
        self.due_at = math.inf

    def take(self, scale: int = 1) -> bool:
        """Returns whether the request is due, and then schedules the next attempt. `scale` lengthens its delay."""
        now = time.monotonic()
        if now < self.due_at:
            return False
        first, longest = RESEND_DELAY
        self.due_at = now + min(scale * first * 2 ** min(self.attempts, 16), longest)
        self.allowed_at = max(self.allowed_at, now - PACE_INTERVAL * PACE_BURST) + PACE_INTERVAL
        self.attempts += 1
        return True
