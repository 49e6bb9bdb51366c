"""Keeps the latest broadcasts, so that they also reach a basic neighbour whose link opens just after they passed."""

from __future__ import annotations

import time
from collections import deque

from .wire import Json

KEEP_TIME = 3.0
"""Seconds for which a message is kept. It covers a link that needs a second attempt."""

MESSAGES_MAX = 256
"""The maximum number of kept messages."""

CHARACTERS_MAX = 1 << 20
"""The maximum length of the kept messages together. Even with JSON escapes, they fit in a link's send buffer."""


class RecentMessages:
    def __init__(self) -> None:
        self._kept: deque[tuple[float, Json]] = deque()
        self._characters = 0

    def add(self, gossip: Json, sent_at: float) -> None:
        # A basic message has no age, so an old one would pass as new.
        if sent_at < time.monotonic() - KEEP_TIME:
            return
        self._kept.append((time.monotonic(), gossip))
        self._characters += len(gossip["content"])
        self._trim()

    def get(self) -> list[Json]:
        """Returns the kept messages, oldest first."""
        self._trim()
        return [gossip for _, gossip in self._kept]

    def _trim(self) -> None:
        oldest = time.monotonic() - KEEP_TIME
        while self._kept and (
            self._kept[0][0] < oldest or len(self._kept) > MESSAGES_MAX or self._characters > CHARACTERS_MAX
        ):
            self._characters -= len(self._kept.popleft()[1]["content"])
