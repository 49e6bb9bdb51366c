"""Hands messages and notices to the program. Each reader has a bounded queue, so the member never waits for it."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections import deque
from collections.abc import AsyncIterator, Callable
from typing import Any, NamedTuple
from weakref import ref

from ..errors import DeadlineError
from ..feed import WAITING_MAX
from ..view import Content, Message, Missed
from .frames import Rumor

WAITING_BYTES_MAX = 64 << 20
"""The bytes of content that wait for one reader, before it misses the oldest messages."""


class _Queued(NamedTuple):
    position: int
    """The number of earlier messages, including the missed ones."""
    offset: int
    """The bytes of all earlier queued messages."""
    rumor: Rumor


class Readers:
    """All readers of one member. A reader that the program drops is forgotten."""

    def __init__(self, check: Callable[[], None]) -> None:
        self.check = check
        """Raises an error if this process must not read."""
        self._readers: list[ref[Messages[Any]]] = []
        self.news = asyncio.Event()
        self.has_ended = False

    def add(self, is_binary: bool) -> Messages[Any]:
        reader: Messages[Any] = Messages(self, is_binary)
        self._readers.append(ref(reader, self._readers.remove))
        return reader

    def push(self, item: Rumor | Missed) -> None:
        # Other threads add and drop readers.
        for known in list(self._readers):
            if (reader := known()) is not None:
                reader._push(item)
        self.news.set()

    def end(self) -> None:
        self.has_ended = True
        self.news.set()


class Messages(AsyncIterator[Message[Content]]):
    """The broadcasts of the other members. The iteration ends when this member leaves."""

    def __init__(self, readers: Readers, is_binary: bool) -> None:
        self._readers, self._is_binary = readers, is_binary
        self._queue: deque[_Queued] = deque()
        # Only the event loop changes these two. It takes no lock, so a paused reading thread cannot stall it.
        self._end = self._bytes = 0
        # The reading threads share these. A gap in the positions is a loss.
        self._lock = threading.Lock()
        self._position = 0
        self._next: _Queued | None = None

    def _push(self, item: Rumor | Missed) -> None:
        if isinstance(item, Missed):
            self._end += item.count
            return
        if self._is_binary or item.text() is not None:
            self._queue.append(_Queued(self._end, self._bytes, item))
            self._bytes += item.size
        self._end += 1
        with contextlib.suppress(IndexError):
            while len(self._queue) > WAITING_MAX or self._bytes - self._queue[0].offset > WAITING_BYTES_MAX:
                self._queue.popleft()

    def _take(self, with_notices: bool) -> Message[Content] | Missed | None:
        """Returns the next item without waiting. Any thread may call it."""
        self._readers.check()
        with self._lock:
            end = self._end
            with contextlib.suppress(IndexError):
                self._next = self._next or self._queue.popleft()
            missed = (end if self._next is None else self._next.position) - self._position
            if with_notices and missed > 0:
                self._position += missed
                return Missed(missed)
            if self._next is None:
                return None
            rumor, self._position, self._next = self._next.rumor, self._next.position + 1, None
        content: Any = rumor.content if self._is_binary else rumor.content.decode()
        return Message(rumor.origin.address, content, rumor.sequence, rumor.origin.incarnation, missed)

    async def _wait(self, with_notices: bool, timeout: float | None = None) -> bool:
        """Waits for an item without taking it, so that a cancellation loses nothing. Returns False at the end."""
        if timeout is not None:
            try:
                return not self._readers.has_ended and await asyncio.wait_for(self._wait(with_notices), timeout)
            except asyncio.TimeoutError:
                raise DeadlineError(f"no message or notice arrived within {timeout} s") from None
        while not (self._queue or self._next or (with_notices and self._end > self._position)):
            if self._readers.has_ended:
                return False
            self._readers.news.clear()
            await self._readers.news.wait()
        return True

    async def __anext__(self) -> Message[Content]:
        while not isinstance(item := self._take(with_notices=False), Message):
            if not await self._wait(with_notices=False):
                raise StopAsyncIteration
        return item

    async def next_or_missed(self, timeout: float | None = None) -> Message[Content] | Missed | None:
        """Returns the next message or notice of a loss, or None after the member has left.

        A notice does not wait for another message, and its count is not repeated in `missed`. After `timeout` seconds
        the call raises `DeadlineError`.
        """
        while (item := self._take(with_notices=True)) is None:
            if not await self._wait(with_notices=True, timeout=timeout):
                break
        return item
