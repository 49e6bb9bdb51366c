"""A connection to one seed, with a deadline for every request."""

from __future__ import annotations

import time
from collections import deque

from . import wire
from .backlog import Backlog

LIST_TIMEOUT = 5.0
"""Seconds in which a seed must answer a request for the member list."""

REGISTER_TIMEOUT = 15.0
"""Seconds in which a seed must answer a registration. A seed gives up by itself after 10."""


class Session:
    """A connection to one seed, its unanswered requests and its latest answer. Times are `time.monotonic()` values."""

    def __init__(self, seed: str, connection: wire.Connection, address: str, credentials: wire.Json) -> None:
        self.seed = seed
        self.connection = connection
        self.backlog = Backlog()
        self._address = wire.place("", address)
        self._credentials = credentials
        self._lists_sent_at: deque[float] = deque()
        self._register_sent_at: float | None = None
        self._polled_at = 0.0
        self.incarnation: int | None = None
        """This member's incarnation according to the seed, or None until the seed has accepted a registration."""
        self.registered_at = 0.0
        """When the latest accepted registration was sent."""
        self.epoch = 0
        """The epoch of the seed's latest answer."""
        self.has_diverged = False
        """Whether the seed's latest answer contradicted the view."""

    def register(self) -> None:
        """Sends a registration, unless one is unanswered."""
        if self._register_sent_at is None:
            self._register_sent_at = time.monotonic()
            self.connection.say("REGISTER_REQUEST", self._address, **self._credentials)

    def on_registered(self, incarnation: int) -> float:
        """Records an accepted registration and returns when it was sent."""
        self.incarnation = incarnation
        if self._register_sent_at is not None:
            self.registered_at, self._register_sent_at = self._register_sent_at, None
        return self.registered_at

    def poll(self) -> None:
        """Requests the member list."""
        self._polled_at = time.monotonic()
        self._lists_sent_at.append(self._polled_at)
        self.connection.say("PEER_LIST_REQUEST", self._address)

    def on_list(self) -> float:
        """Records a member list and returns when it was requested. A seed answers these requests in order."""
        return self._lists_sent_at.popleft() if self._lists_sent_at else time.monotonic()

    def poll_order(self) -> tuple[int, float]:
        """Returns a sort key that polls seeds in turn, and puts those with unanswered requests last."""
        return len(self._lists_sent_at), self._polled_at

    def overdue(self) -> str | None:
        """Describes the request that has missed its deadline, if there is one."""
        now = time.monotonic()
        if self._register_sent_at is not None and now - self._register_sent_at > REGISTER_TIMEOUT:
            return f"no answer to the registration within {REGISTER_TIMEOUT:g} s"
        if self._lists_sent_at and now - self._lists_sent_at[0] > LIST_TIMEOUT:
            return f"no member list within {LIST_TIMEOUT:g} s"
        return None
