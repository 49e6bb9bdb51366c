"""The state of one origin's broadcasts, and the rule for when this member has missed some.

A number exists if it lies between the first number of the origin's statement and the highest number that the origin
has stated or this member has received. A neighbour's claims prove nothing. An existing number that stays absent is
missed, unless it was used before this member joined.

Members pass on ages, so no clocks need to agree. An age omits the time in transit, so it is never too high.

The Rust twin is `peer/src/core/gossip/origin.rs`. Both run `peer/tests/conformance/broadcasts.txt`.
"""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Callable, Iterator
from dataclasses import dataclass

from ..progress import RATE_MIN
from ..view import MemberId
from ..wire import CONTENT_BYTES_MAX
from .frames import NUMBER_MAX, Entry, Head, Rumor
from .sequences import SequenceSet, Span

RUMOR_AGE_MAX = 120.0
"""Seconds after its broadcast for which a rumor is offered."""

REPAIR_TIME = 5.0
"""Seconds that a gap may stay without progress before it is reported."""

REPAIR_TIME_MAX = 30.0
"""Seconds that a gap may stay without a transfer, so that false offers cannot postpone the notice."""

TRANSFER_TIME_MAX = CONTENT_BYTES_MAX / RATE_MIN
"""Seconds for which a transfer can postpone the notice: the time of the largest broadcast at the minimum rate."""


@dataclass(slots=True)
class Held:
    """A cached rumor."""

    rumor: Rumor
    sent_at: float
    served: tuple[int, ...] = ()
    """The numbers of the links on which a request has fetched it."""


class Origin:
    def __init__(self, member: MemberId, run_id: int | None) -> None:
        self.id = member
        self.run_id = run_id
        """The run ID that must have signed its messages in a secure cluster."""
        self.seen = SequenceSet()
        """The numbers received. Only this set decides whether a message is new or is requested."""
        self.head: Head | None = None
        self.known_at_join = 0
        """The highest number that was known to exist just after this member's join."""
        self.has_unsent_expiry = False
        self._held: dict[int, Held] = {}
        self._held_numbers: list[int] = []
        """The keys of `_held`, in ascending order."""
        self._expired: tuple[int, float] | None = None
        """The highest number that has left a cache or was reported as missed, and its send time."""
        self._settled = 0
        """Every number up to this one was received, was reported as missed, or was used before the join."""
        self._before_join = 0
        """The highest number whose age places it before the join."""
        self._after_join = NUMBER_MAX
        """The lowest number whose age places it after the join. It takes precedence, because ages are not signed."""
        self._wait: tuple[float, Span] | None = None
        """The start of the wait for a repair, and the numbers that it still covers."""

    def stated(self) -> int:
        return 0 if self.head is None else self.head.sent.high

    def highest(self) -> int:
        return max(self.stated(), self.seen.highest())

    def record_time(self, number: int, is_before_join: bool) -> None:
        if is_before_join:
            self._before_join = max(self._before_join, number)
        else:
            self._after_join = min(self._after_join, number)

    def first_owed(self) -> int:
        """Returns the lowest number that may have been used after the join."""
        return min(self._before_join + 1, self._after_join)

    # ---- the cache ----

    def insert(self, rumor: Rumor, sent_at: float) -> int:
        """Records a new rumor. Returns how many unreported numbers were given up to make space for its number."""
        # Without a statement, a gap is not known to hold messages.
        gap = None if self.head is None else self.seen.close_lowest_gap_if_full()
        self.seen.add(rumor.sequence)
        if rumor.sequence not in self._held:
            insort(self._held_numbers, rumor.sequence)
        self._held[rumor.sequence] = Held(rumor, sent_at)
        return 0 if gap is None else Span(max(gap.low, self._unsettled().low), gap.high).length

    def has(self, number: int) -> bool:
        """A compaction of `seen` can drop a number that is still cached."""
        return number in self._held or number in self.seen

    def evict(self, number: int) -> None:
        if (held := self._held.pop(number, None)) is not None:
            del self._held_numbers[bisect_left(self._held_numbers, number)]
            self.record_expired(number, held.sent_at)

    def expire(self, now: float) -> None:
        """Stops offering the rumors that are too old. A repaired rumor reaches that age while it is still cached."""
        while self._held and now - self._held[self._held_numbers[0]].sent_at > RUMOR_AGE_MAX:
            self.evict(self._held_numbers[0])

    def record_expired(self, number: int, sent_at: float) -> bool:
        """Returns whether `number` is the highest expired one so far."""
        if is_highest := number > (self._expired[0] if self._expired else 0):
            self._expired, self.has_unsent_expiry = (number, sent_at), True
        return is_highest

    def held_within(self, span: Span) -> Iterator[Held]:
        numbers = self._held_numbers
        for index in range(bisect_left(numbers, span.low), bisect_left(numbers, span.high + 1)):
            yield self._held[numbers[index]]

    def is_idle_since(self, time: float) -> bool:
        """Returns whether no rumor is cached or awaited, and the last one was sent before `time`."""
        return not self._held and self._wait is None and (self._expired is None or self._expired[1] < time)

    def summary(self, now: float) -> Entry | None:
        """Returns the entry for a summary, or None if it would be of no use."""
        self.expire(now)
        held = Span(self._held_numbers[0], self._held_numbers[-1]) if self._held else None
        expired = None if self._expired is None else (self._expired[0], now - self._expired[1])
        return Entry(self.id, self.head, held, expired) if held or self.head else None

    # ---- losses ----

    def _unsettled(self) -> Span:
        return Span(1, 0) if self.head is None else Span(max(self.head.sent.low, self._settled + 1), self.highest())

    def start_wait(self, now: float) -> bool:
        """Starts a wait if a number is absent and no wait is running. Returns whether it did."""
        if self._wait is not None:
            return False
        span = self._unsettled()
        if (low := self.seen.first_missing(span.low)) <= span.high:
            self._wait = now, Span(low, span.high)
        return self._wait is not None

    def check_wait(self, now: float, is_offered: Callable[[MemberId, int], bool], is_arriving: bool) -> int | None:
        """Returns the number of missed messages, or None if the wait continues.

        It continues after progress, while a rumor `is_arriving`, or if a neighbour offers the lowest absent number.
        """
        if self._wait is None:
            return 0
        since, span = self._wait
        owed = Span(max(span.low, self.first_owed()), span.high)
        low = self.seen.first_missing(owed.low)
        may_arrive = is_arriving or low > owed.low or is_offered(self.id, low)
        if low <= owed.high and may_arrive and now - since < (TRANSFER_TIME_MAX if is_arriving else REPAIR_TIME_MAX):
            self._wait = since, Span(low, span.high)
            return None
        self._wait, self._settled = None, span.high
        if missed := sum(gap.length for gap in self.seen.gaps(owed)):
            # The later numbers are owed too, even if a faster clock dates them before the join.
            self.record_time(span.high, is_before_join=False)
            # A member that joins later must not report these numbers.
            self.record_expired(span.high, since)
        return missed
