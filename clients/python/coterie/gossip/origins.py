"""The table of origins: which have changed, which wait for a repair, and when they expire.

The Rust twin is `peer/src/core/gossip/origins/mod.rs`. Both run `peer/tests/conformance/broadcasts.txt`.
"""

from __future__ import annotations

import math
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from typing import NamedTuple

from ..view import MemberId
from .frames import Entry, Head, Rumor
from .keys import Keys
from .origin import REPAIR_TIME, RUMOR_AGE_MAX, Origin
from .sequences import SequenceSet

ORIGINS_MAX = 50_000
"""The number of origins whose sequence numbers are kept: twice the member limit."""

SUMMARY_DELAY = 1.0
"""Seconds from a change to the summary that reports it. Without changes, neighbours exchange nothing."""

DEPARTED_TIME = 5 * RUMOR_AGE_MAX
"""Seconds after its last broadcast for which a departed origin stays in summaries. It is kept for twice as long."""

JOIN_TIME = 3.0
"""Seconds after the admission in which a new member normally gets its first summary."""


class Loss(NamedTuple):
    """A possible loss. The cause is `unrepaired`, `rejoined`, `unverifiable` or `overflow`."""

    messages: int
    cause: str
    origin: MemberId | None = None


class Origins:
    def __init__(self, keys: Keys) -> None:
        self._keys = keys
        self.all: OrderedDict[MemberId, Origin] = OrderedDict()
        """The origins of numbered broadcasts, in the order of eviction."""
        self._joined_at = math.inf
        self._first_incarnation = math.inf
        self._changed: dict[MemberId, Origin] = {}
        self._summary_at = math.inf
        self._checks: deque[tuple[float, MemberId]] = deque()
        """The next check of each wait for a repair, in order of time."""
        self._overflow = 0
        self._overflow_at = math.inf
        """The time of the next notice of an overflow. The delay merges many into one."""

    def handle_admission(self, now: float, incarnation: int) -> None:
        if self._joined_at == math.inf:
            self._joined_at, self._first_incarnation = now, incarnation

    def seen(self, member: MemberId) -> SequenceSet:
        origin = self.all.get(member)
        return SequenceSet() if origin is None else origin.seen

    def stated(self, member: MemberId) -> int:
        origin = self.all.get(member)
        return 0 if origin is None else origin.stated()

    def run_id_of(self, member: MemberId) -> int | None:
        origin = self.all.get(member)
        return self._keys.run_id_of(member) if origin is None else origin.run_id

    def insert(self, now: float, rumor: Rumor, sent_at: float) -> None:
        """Records a new numbered rumor."""
        origin = self._get_or_add(now, rumor.origin)
        if given_up := origin.insert(rumor, sent_at):
            self._record_overflow(now, given_up)
        self._record_time(origin, rumor.sequence, sent_at)
        self._handle_update(now, origin)

    def set_head(self, now: float, member: MemberId, head: Head) -> None:
        """Records an origin's verified statement."""
        # If a statement evicted an origin, two full members would send each other their evicted origins forever.
        if len(self.all) >= ORIGINS_MAX and member not in self.all:
            return self._record_overflow(now, 1)
        origin = self._get_or_add(now, member)
        origin.head = head
        self._handle_update(now, origin)

    def record_expired(self, now: float, member: MemberId, number: int, age: float) -> None:
        """Records a neighbour's newest expired rumor. The claim applies only to numbers that are known to exist."""
        if (origin := self.all.get(member)) is None:
            return
        number = min(number, origin.highest())
        self._record_time(origin, number, now - age)
        # A new member behind this one needs the age of a rumor that it cannot get here.
        if origin.record_expired(number, now - age) and number not in origin.seen:
            self._mark_changed(now, origin)

    def _record_time(self, origin: Origin, number: int, sent_at: float) -> None:
        origin.record_time(number, sent_at < self._joined_at and origin.id.incarnation < self._first_incarnation)

    def _get_or_add(self, now: float, member: MemberId) -> Origin:
        if (origin := self.all.get(member)) is None:
            if len(self.all) >= ORIGINS_MAX:
                self._evict_oldest(now)
            origin = self.all[member] = Origin(member, self._keys.run_id_of(member))
        return origin

    def _evict_oldest(self, now: float) -> None:
        """Spares the members, unless all origins are members."""
        for _ in range(len(self.all)):
            if not self._keys.is_member(oldest := next(iter(self.all))):
                break
            self.all.move_to_end(oldest)
        self._changed.pop(self.all.popitem(last=False)[0], None)
        self._record_overflow(now, 1)

    def _handle_update(self, now: float, origin: Origin) -> None:
        if now <= self._joined_at + JOIN_TIME:
            origin.known_at_join = origin.highest()
        if origin.start_wait(now):
            self._checks.append((now + REPAIR_TIME, origin.id))
        self._mark_changed(now, origin)

    def _mark_changed(self, now: float, origin: Origin) -> None:
        self._changed[origin.id] = origin
        self._summary_at = min(self._summary_at, now + SUMMARY_DELAY)

    def _record_overflow(self, now: float, count: int) -> None:
        self._overflow += count
        self._overflow_at = min(self._overflow_at, now + SUMMARY_DELAY)

    # ---- summaries ----

    def handle_request(self, now: float, origin: Origin) -> None:
        """Schedules a summary if rumors have expired since the last one, because a neighbour may want those."""
        origin.expire(now)
        if origin.has_unsent_expiry:
            self._mark_changed(now, origin)

    def summary_of(self, now: float, member: MemberId) -> Entry | None:
        origin = self.all.get(member)
        return None if origin is None else origin.summary(now)

    def current(self, now: float, own: str | None = None) -> list[MemberId]:
        """Returns the origins of the summary for a new link. They include the former IDs at the address `own`."""
        since = now - DEPARTED_TIME
        return [
            it.id
            for it in self.all.values()
            if self._keys.is_member(it.id) or it.id.address == own or not it.is_idle_since(since)
        ]

    def hurry_summary(self) -> None:
        self._summary_at = -math.inf

    def poll_changed(self, now: float) -> list[MemberId]:
        """Returns the changed origins, if their summary is due."""
        if now < self._summary_at:
            return []
        changed, self._changed, self._summary_at = self._changed, {}, math.inf
        for origin in changed.values():
            origin.has_unsent_expiry = False
        return list(changed)

    # ---- losses and expiry ----

    def poll_losses(
        self,
        now: float,
        is_offered: Callable[[MemberId, int], bool],
        transfers: Callable[[MemberId], int] = lambda _: 0,
    ) -> Iterator[Loss]:
        while self._checks and now >= self._checks[0][0]:
            if (origin := self.all.get(self._checks.popleft()[1])) is None:
                continue
            missed = origin.check_wait(now, is_offered, transfers(origin.id) > 0)
            if missed is None or origin.start_wait(now):
                self._checks.append((now + REPAIR_TIME, origin.id))
            if missed:
                yield Loss(missed, "unrepaired", origin.id)
        if now >= self._overflow_at:
            yield Loss(self._overflow, "overflow")
            self._overflow, self._overflow_at = 0, math.inf

    def remove_departed(self, now: float) -> None:
        """An origin stays while its key is known, because a replay of its rumors would pass as new."""
        for origin in list(self.all.values()):
            if origin.is_idle_since(now - 2 * DEPARTED_TIME) and self._keys.run_id_of(origin.id) is None:
                del self.all[origin.id]

    def deadline(self) -> float:
        return min(self._summary_at, self._overflow_at, self._checks[0][0] if self._checks else math.inf)
