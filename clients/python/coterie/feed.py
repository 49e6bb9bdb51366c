"""What is told to readers that may be slow: a queue for each, and whoever writes never waits."""

from __future__ import annotations

import asyncio
from collections import deque
from dataclasses import replace
from typing import AsyncIterator, Callable, Generic, TypeVar
from weakref import ref

from .view import Change

T = TypeVar("T", bound=Change)

WAITING_MAX = 1_000
"""Items that wait for one reader, before it misses the oldest."""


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

    def tell(self, item: T) -> None:
        # Of a copy, for readers come and go in other threads.
        for known in list(self._readers):
            if (reader := known()) is not None:
                reader.push(item)
        self.news.set()

    def end(self) -> None:
        self.has_ended = True
        self.news.set()


class Reader(AsyncIterator[T]):
    """One reader's end."""

    def __init__(self, feed: Feed[T]) -> None:
        self._feed = feed
        self._waiting: deque[T] = deque()
        self._missed = 0

    def push(self, item: T) -> None:
        if len(self._waiting) == WAITING_MAX:
            self._waiting.popleft()
            self._missed += 1
        self._waiting.append(item)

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
        item = self._waiting.popleft()
        return replace(item, missed=missed) if missed else item
