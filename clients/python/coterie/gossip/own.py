"""The broadcasts of this member's current incarnation: their numbers, its statement of them, and their confirmation."""

from __future__ import annotations

import math

from .. import signing
from ..view import MemberId
from .frames import Head, Rumor
from .keys import Sign
from .sequences import SequenceSet, Span

STATEMENT_INTERVAL = 0.1
"""The minimum seconds between two statements. It bounds the signatures of a busy origin."""


class OwnBroadcasts:
    def __init__(self, member: MemberId, sign: Sign | None, previous: int) -> None:
        self.id = member
        self._sign = sign
        """Signs with this incarnation's key, even while the member rejoins with another."""
        self.sent = Span(previous + 1, previous)
        self._stated = self._confirmed = previous
        self._state_at = -math.inf

    def next_rumor(self, content: bytes, seen: SequenceSet) -> Rumor:
        """Skips the numbers in `seen`, which a process of a discarded history has used under the same member ID."""
        number = seen.first_missing(self.sent.high + 1)
        self.sent = Span(self.sent.low if self.sent.length else number, number)
        rumor = Rumor(self.id, number, content)
        return rumor if self._sign is None else rumor._replace(proof=self._sign(signing.rumor(rumor.id(), None)))

    def handle_confirmed(self, number: int) -> None:
        self._confirmed = max(self._confirmed, min(number, self.sent.high))

    def unconfirmed(self) -> Span:
        return Span(max(self.sent.low, self._confirmed + 1), self.sent.high)

    def hurry(self) -> None:
        """Makes the next statement due at once."""
        self._state_at = -math.inf

    def poll_head(self, now: float) -> Head | None:
        """Returns a new statement if one is due."""
        if now < self.deadline():
            return None
        self._stated, self._state_at = self.sent.high, now + STATEMENT_INTERVAL
        return Head(self.sent, None if self._sign is None else self._sign(signing.head(self.id, *self.sent)))

    def deadline(self) -> float:
        return self._state_at if self._stated < self.sent.high else math.inf
