"""A connection to one seed, with a deadline for every request. A transfer that progresses extends it."""

from __future__ import annotations

import time
from collections import deque

from . import wire
from .backlog import Backlog
from .progress import Deadline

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
        self.token: str | None = credentials.get("token")
        self._lists: deque[Deadline] = deque()
        self._registration: Deadline | None = None
        self._polled_at = 0.0
        self.incarnation: int | None = None
        """This member's incarnation according to the seed, or None until the seed has accepted a registration."""
        self.registered_at = 0.0
        """When the latest accepted registration was sent."""
        self.epoch = 0
        """The epoch of the seed's latest answer."""
        self.has_diverged = False
        """Whether the seed's latest answer contradicted the view."""
        self.is_settled = False
        """Whether the seed has a quorum, and has sent everything that it knew when it became trusted.

        A basic session is never settled.
        """

    def close(self) -> None:
        self.connection.close()

    def register(self) -> None:
        """Sends a registration, unless one is unanswered."""
        if self._registration is None:
            self._registration = Deadline(self.connection.traffic)
            self.connection.say("REGISTER_REQUEST", self._address, **self._credentials)

    def on_registered(self, incarnation: int) -> float:
        """Records an accepted registration and returns when it was sent."""
        self.incarnation = incarnation
        if self._registration is not None:
            self.registered_at, self._registration = self._registration.started_at, None
        return self.registered_at

    def poll(self) -> None:
        """Requests the member list."""
        self._polled_at = time.monotonic()
        self._lists.append(Deadline(self.connection.traffic))
        self.connection.say("PEER_LIST_REQUEST", self._address)

    def on_list(self) -> float:
        """Records a member list and returns when it was requested. A seed answers these requests in order."""
        return self._lists.popleft().started_at if self._lists else time.monotonic()

    def poll_order(self) -> tuple[int, float]:
        """Returns a sort key that polls seeds in turn, and puts those with unanswered requests last."""
        return len(self._lists), self._polled_at

    def is_registering(self) -> bool:
        return self._registration is not None

    def is_receiving_list(self) -> bool:
        return bool(self._lists) and self.connection.partly_heard_at() is not None

    def overdue(self) -> str | None:
        """Describes the request that has missed its deadline, if there is one. Call it periodically."""
        if self._registration is not None and self._registration.poll_expired(REGISTER_TIMEOUT):
            return f"no answer to the registration within {REGISTER_TIMEOUT:g} s"
        if self._lists and self._lists[0].poll_expired(LIST_TIMEOUT):
            return f"no member list within {LIST_TIMEOUT:g} s"
        return None
