"""Runs a native operation to its end, for the blocking API. `_loop` does the same for `asyncio`."""

from __future__ import annotations

import math
import select
import sys
import threading
import time
from collections.abc import Callable
from types import BuiltinFunctionType
from typing import Generic, NoReturn, TypeVar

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
        if not isinstance(select.select, BuiltinFunctionType):
            # gevent or eventlet has patched the module, so other greenlets run during a wait for a descriptor.
            return _wait_with_descriptor(call, WAIT_MAX)
        if threading.get_ident() == threading.main_thread().ident:
            return _wait_with_descriptor(call, SIGNAL_INTERVAL)
        # Other threads handle no signals. They need no descriptor, so a program can have one for each of many shards.
        bell = Bell(False)
        return _poll_until_done(call, bell, bell.wait)
    finally:
        call.operation.cancel()


def _poll_until_done(call: Call[T], bell: Bell, sleep: Callable[[float], None]) -> T:
    while (done := call.operation.poll(bell)) is None:
        if (seconds := call.next_wait()) is None:
            return call.late()
        sleep(seconds)
        bell.take()
    return done[0]


def _wait_with_descriptor(call: Call[T], interval: float) -> T:
    bell = _take_bell()
    try:
        return _poll_until_done(call, bell, lambda seconds: _wait_until_readable(bell.fileno(), min(seconds, interval)))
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
