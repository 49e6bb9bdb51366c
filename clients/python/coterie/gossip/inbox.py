"""A separate queue for received gossip, so that pings, probes and sessions do not wait behind it."""

from __future__ import annotations

import asyncio
from collections import OrderedDict, deque
from dataclasses import dataclass, field

from ..wire import Connection, Json

QUEUED_BYTES_MAX = 256 << 10
"""The bytes of queued gossip at which a connection is no longer read, so that TCP slows its sender."""

OVERHEAD_BYTES = 1 << 10
"""The bytes that a message counts beside its frame. They stand for its memory and the time to handle it."""


@dataclass
class _Queue:
    messages: deque[tuple[Json, int]] = field(default_factory=deque)
    size: int = 0
    has_shrunk: asyncio.Event = field(default_factory=asyncio.Event)


class Inbox:
    def __init__(self) -> None:
        self._queues: OrderedDict[Connection, _Queue] = OrderedDict()
        """The queues that are not empty. The connections take turns."""

    def __bool__(self) -> bool:
        return bool(self._queues)

    def put(self, connection: Connection, message: Json) -> None:
        """Queues the message that the connection has just read."""
        if (queue := self._queues.get(connection)) is None:
            queue = self._queues[connection] = _Queue()
        size = connection.frame_bytes + OVERHEAD_BYTES
        queue.messages.append((message, size))
        queue.size += size

    def take(self) -> tuple[Connection, Json]:
        connection, queue = self._queues.popitem(last=False)
        message, size = queue.messages.popleft()
        queue.size -= size
        queue.has_shrunk.set()
        if queue.messages:
            self._queues[connection] = queue
        return connection, message

    def discard(self, connection: Connection) -> None:
        if (queue := self._queues.pop(connection, None)) is not None:
            queue.has_shrunk.set()

    def is_full(self, connection: Connection) -> bool:
        return connection in self._queues and self._queues[connection].size > QUEUED_BYTES_MAX

    async def wait(self, connection: Connection, size: int = QUEUED_BYTES_MAX) -> None:
        """Waits until the connection has at most `size` bytes queued."""
        while (queue := self._queues.get(connection)) is not None and queue.size > size:
            queue.has_shrunk.clear()
            await queue.has_shrunk.wait()
