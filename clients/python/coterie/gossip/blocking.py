"""The reader of broadcasts in the blocking API."""

from __future__ import annotations

from collections.abc import Iterator

from ..loop_thread import LoopThread, StoppedError
from ..view import Content, Message, Missed
from . import readers


class Messages(Iterator[Message[Content]]):
    """The broadcasts of the other members. The iteration ends when this member leaves."""

    def __init__(self, thread: LoopThread, reader: readers.Messages[Content]) -> None:
        self._thread = thread
        self._reader: readers.Messages[Content] | None = reader

    def __next__(self) -> Message[Content]:
        if not isinstance(item := self._read(with_notices=False), Message):
            raise StopIteration
        return item

    def next_or_missed(self, timeout: float | None = None) -> Message[Content] | Missed | None:
        """Returns the next message or notice of a loss, or None after the member has left.

        A notice does not wait for another message, and its count is not repeated in `missed`. After `timeout` seconds
        the call raises `DeadlineError`.
        """
        return self._read(with_notices=True, timeout=timeout)

    def close(self) -> None:
        """Ends the iteration, and discards the unread messages."""
        self._reader = None

    def _read(self, with_notices: bool, timeout: float | None = None) -> Message[Content] | Missed | None:
        """Uses the member's thread only to wait. A round trip for each message could not keep up with a burst."""
        if (reader := self._reader) is None:
            return None
        is_running = True
        while (item := reader._take(with_notices)) is None and is_running:
            try:
                is_running = self._thread.run(reader._wait(with_notices, timeout))
            except StoppedError:
                is_running = False
        return item
