"""What is told to readers that may be slow: a queue for each, and whoever writes never waits."""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from dataclasses import replace
from typing import AsyncIterator, Callable, Generic, Sequence, TypeVar
from weakref import ref

from .view import Change, View

T = TypeVar("T", bound=Change)

WAITING_MAX = 1_000
"""Items that wait for one reader, before it misses the oldest."""

WAITING_BYTES_MAX = 64 << 20
"""The estimated memory of the former views that one reader's changes keep, before it misses the oldest changes."""

MEMBER_BYTES = 512
TAG_BYTES = 128
"""The memory of a member and of a tag, beside the tag's characters."""


def _unshared_bytes(view: View, later: View) -> int:
    """Estimates the memory of `view` that `later` does not share."""
    members = sum(later.members.get(address) is not it for address, it in view.members.items())
    tags = (it for address, it in view.tags.items() if later.tags.get(address) is not it)
    tag_bytes = sum(TAG_BYTES * len(it) + sum(map(len, (*it, *it.values()))) for it in tags)
    return sys.getsizeof(view.members) + sys.getsizeof(view.tags) + MEMBER_BYTES * members + tag_bytes


class Feed(Generic[T]):
    """All readers of one kind of news. It holds only those that wait, by `news`; who is dropped is forgotten."""

    def __init__(self, check: Callable[[], None] = lambda: None) -> None:
        self.check = check
        """Runs before each read, and raises if this process must not read."""
        self._readers: list[ref[Reader[T]]] = []
        self.news = asyncio.Event()
        self.has_ended = False

    def read(self) -> Reader[T]:
        reader = Reader(self)
        self._readers.append(ref(reader, self._readers.remove))
        return reader

    def tell(self, items: Sequence[T]) -> None:
        """Queues the changes that led to one view."""
        # Of a copy, for readers come and go in other threads.
        for known in list(self._readers):
            if (reader := known()) is not None:
                reader.push(items)
        self.news.set()

    def end(self) -> None:
        self.has_ended = True
        self.news.set()


class Reader(AsyncIterator[T]):
    """One reader's end."""

    def __init__(self, feed: Feed[T]) -> None:
        self._feed = feed
        self._waiting: deque[tuple[T, int]] = deque()
        """Each change, with the value of `_bytes` when it was queued."""
        self._bytes = 0
        """The memory of all former views that were ever queued."""
        self._missed = 0

    def push(self, items: Sequence[T]) -> None:
        if not items:
            return
        if self._waiting:
            self._bytes += _unshared_bytes(self._waiting[-1][0].view, items[0].view)
        self._waiting.extend((item, self._bytes) for item in items)
        while len(self._waiting) > WAITING_MAX or self._bytes - self._waiting[0][1] > WAITING_BYTES_MAX:
            self._waiting.popleft()
            self._missed += 1

    def __aiter__(self) -> Reader[T]:
        return self

    async def __anext__(self) -> T:
        self._feed.check()
        while not self._waiting:
            if self._feed.has_ended:
                raise StopAsyncIteration
            self._feed.news.clear()
            await self._feed.news.wait()
        missed, self._missed = self._missed, 0
        item, _ = self._waiting.popleft()
        return replace(item, missed=missed) if missed else item
