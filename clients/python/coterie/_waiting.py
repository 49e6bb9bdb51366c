"""Runs a native operation to its end, for the blocking API. `_loop` does the same for `asyncio`."""

from __future__ import annotations

import math
import select
import sys
import threading
import time
from collections.abc import Callable
from typing import Generic, NoReturn, TypeVar

from . import _greenlets
from ._native import Bell, Operation

T = TypeVar("T")

WAIT_MAX = 86_400.0
"""Seconds that one wait of the system may last. A longer timeout could overflow its argument."""

SIGNAL_INTERVAL = 0.1 if sys.platform == "win32" else 0.5
"""Seconds after which the main thread looks for a signal that has not interrupted its wait. On Windows none does."""

IDLE_BELLS_MAX = 4

_idle_bells: list[Bell] = []
"""Bells with a descriptor that no call uses now."""


def _never_late() -> NoReturn:
    raise AssertionError("a call without a timeout has timed out")


class Call(Generic[T]):
    """An operation with its time limit. After `timeout` seconds, `late` returns the result or raises it."""

    __slots__ = ("deadline", "late", "operation")

    def __init__(
        self, operation: Operation[T], timeout: float | None = None, late: Callable[[], T] = _never_late
    ) -> None:
        self.operation = operation
        self.deadline = math.inf if timeout is None else time.monotonic() + timeout
        self.late = late

    def next_wait(self) -> float | None:
        """Returns the seconds that the next wait may last, or None if the time is over."""
        left = self.deadline - time.monotonic()
        return min(left, WAIT_MAX) if left > 0 else None


def wait(call: Call[T]) -> T:
    """Returns the result of `call`. A timeout or an exception, such as `KeyboardInterrupt`, cancels its operation."""
    try:
        if (done := call.operation.poll()) is not None:
            return done[0]
        try:
            greenlets = _greenlets.dispatcher(_wait_until_readable)
            is_main = threading.get_ident() == threading.main_thread().ident
            bell = _take_bell() if is_main and greenlets is None else None
        except OSError:
            # Without a free descriptor, a member must still be able to leave.
            return _wait_without_descriptor(call, SIGNAL_INTERVAL)
        if greenlets is not None:
            with greenlets.waiter() as (key, sleep):
                return _poll_until_done(call, greenlets.bell, key, sleep)
        if bell is not None:
            return _wait_with_descriptor(call, bell)
        # Other threads handle no signals, so a program can have one for each of many shards.
        return _wait_without_descriptor(call, WAIT_MAX)
    finally:
        call.operation.cancel()


def _poll_until_done(call: Call[T], bell: Bell, key: int, sleep: Callable[[float], None]) -> T:
    while (done := call.operation.poll(bell, key)) is None:
        if (seconds := call.next_wait()) is None:
            return call.late()
        sleep(seconds)
    return done[0]


def _wait_without_descriptor(call: Call[T], interval: float) -> T:
    bell = Bell(False)

    def sleep(seconds: float) -> None:
        bell.wait(min(seconds, interval))
        bell.take()

    return _poll_until_done(call, bell, 0, sleep)


def _wait_with_descriptor(call: Call[T], bell: Bell) -> T:
    def sleep(seconds: float) -> None:
        _wait_until_readable(bell.fileno(), min(seconds, SIGNAL_INTERVAL))
        bell.take()

    try:
        return _poll_until_done(call, bell, 0, sleep)
    finally:
        if len(_idle_bells) < IDLE_BELLS_MAX:
            _idle_bells.append(bell)


def _take_bell() -> Bell:
    while True:
        try:
            bell = _idle_bells.pop()
        except IndexError:
            return Bell(True)
        if not bell.is_inherited():
            return bell


def _wait_until_readable(descriptor: int, seconds: float) -> None:
    # `select` rejects a descriptor above 1,023. Windows and eventlet have no `poll`, and no such limit.
    if sys.platform != "win32" and hasattr(select, "poll"):
        poller = select.poll()
        poller.register(descriptor, select.POLLIN)
        poller.poll(math.ceil(seconds * 1_000))
    else:
        select.select([descriptor], [], [], seconds)
