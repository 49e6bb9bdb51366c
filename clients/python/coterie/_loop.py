"""Runs a native operation to its end on an event loop. All waiting tasks of a loop share one descriptor."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import threading
import weakref
from typing import TypeVar

from ._errors import ForkedError
from ._native import Bell
from ._waiting import Call

T = TypeVar("T")

CLOSE_INTERVAL = 1.0
"""Seconds after which the helper thread of a loop without `add_reader` checks whether that loop has closed."""

CALLS_PER_TURN = 64
"""The number of broadcasts that a task can send or read before other tasks run."""

_calls = itertools.count(1)


class _Waiters:
    """The tasks of one loop that wait for an operation. It refers to the loop only through their futures."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.bell = Bell(True)
        self.keys = itertools.count()
        self.futures: dict[int, asyncio.Future[None]] = {}
        try:
            loop.add_reader(self.bell.fileno(), self._handle_readable)
        except NotImplementedError:
            # Windows' default loop watches no descriptors.
            threading.Thread(target=self._relay, args=(weakref.ref(loop),), name="coterie-loop", daemon=True).start()

    def _handle_readable(self) -> None:
        with contextlib.suppress(ForkedError):
            self._wake(self.bell.take())

    def _wake(self, keys: list[int]) -> None:
        for key in keys:
            if (future := self.futures.get(key)) is not None:
                _finish(future)

    def _relay(self, known: weakref.ref[asyncio.AbstractEventLoop]) -> None:
        while (loop := known()) is not None and not loop.is_closed():
            if keys := self.bell.take():
                # The loop may have closed since the check.
                with contextlib.suppress(RuntimeError):
                    loop.call_soon_threadsafe(self._wake, keys)
            del loop
            self.bell.wait(CLOSE_INTERVAL)


_waiters: weakref.WeakKeyDictionary[asyncio.AbstractEventLoop, _Waiters] = weakref.WeakKeyDictionary()


def _finish(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


async def share_loop() -> None:
    """Sometimes lets other tasks run. Await it before a call that a loop repeats, and that may never wait."""
    if next(_calls) % CALLS_PER_TURN == 0:
        await asyncio.sleep(0)


async def wait(call: Call[T]) -> T:
    """Returns the result of `call`. A timeout or a cancellation cancels its operation.

    The task that gets the result also takes it from the operation, with no `await` in between. So a cancellation
    loses nothing.
    """
    try:
        if (done := call.operation.poll()) is not None:
            return done[0]
        loop = asyncio.get_running_loop()
        if (waiters := _waiters.get(loop)) is None or waiters.bell.is_inherited():
            waiters = _waiters[loop] = _Waiters(loop)
        key = next(waiters.keys)
        while (done := call.operation.poll(waiters.bell, key)) is None:
            if (seconds := call.next_wait()) is None:
                return call.late()
            future = waiters.futures[key] = loop.create_future()
            timer = loop.call_later(seconds, _finish, future)
            try:
                await future
            finally:
                timer.cancel()
                del waiters.futures[key]
        return done[0]
    finally:
        call.operation.cancel()
