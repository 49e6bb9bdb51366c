"""Detects duplicates, and bounds the rumors that are kept for repairs by count, bytes and age.

A basic JSON member may forward a rumor without its number. Such a *twin* has the same origin and content.
"""

from __future__ import annotations

from collections import OrderedDict, deque

from .frames import Rumor
from .origin import RUMOR_AGE_MAX
from .origins import Origins

RUMORS_MAX = 20_000
RUMOR_BYTES_MAX = 16 << 20

UNNUMBERED_MAX = 10_000
"""The number of unnumbered rumors whose IDs are remembered."""


class Cache:
    def __init__(self, origins: Origins) -> None:
        self._origins = origins
        self._order: deque[tuple[float, Rumor]] = deque()
        """The numbered rumors with their times of arrival, oldest first."""
        self._bytes = 0
        self._latest: dict[tuple[str, bytes], Rumor] = {}
        """The latest cached rumor of each origin and content."""
        self._unnumbered: OrderedDict[str, tuple[str, float] | None] = OrderedDict()
        """The origin and time of arrival by ID, or None after a numbered twin has claimed the rumor."""

    def is_known(self, rumor: Rumor) -> bool:
        if not rumor.sequence:
            return (rumor.origin.address, rumor.content) in self._latest or rumor.id() in self._unnumbered
        origin = self._origins.all.get(rumor.origin)
        return origin is not None and origin.has(rumor.sequence)

    def insert(self, now: float, rumor: Rumor, sent_at: float) -> bool:
        """Records a rumor that is not known. Returns False if its twin has been delivered."""
        if not rumor.sequence:
            self._unnumbered[rumor.id()] = rumor.origin.address, now
            if len(self._unnumbered) > UNNUMBERED_MAX:
                self._unnumbered.popitem(last=False)
            return True
        self._origins.insert(now, rumor, sent_at)
        self._order.append((now, rumor))
        self._latest[rumor.origin.address, rumor.content] = rumor
        self._bytes += rumor.size
        self.evict(now)
        return not (self._unnumbered and self._claim_twin(now, rumor))

    def _claim_twin(self, now: float, rumor: Rumor) -> bool:
        """A twin is claimed only once, because the origin may send the same content again."""
        twin = self._unnumbered.get(name := rumor._replace(sequence=0).id())
        if twin is None or twin[0] != rumor.origin.address or now - twin[1] > RUMOR_AGE_MAX:
            return False
        self._unnumbered[name] = None
        return True

    def evict(self, now: float) -> None:
        """Evicts the oldest rumors until the limits hold. Their sequence numbers stay."""
        order = self._order
        while order and (len(order) > RUMORS_MAX or self._bytes > RUMOR_BYTES_MAX or now - order[0][0] > RUMOR_AGE_MAX):
            rumor = order.popleft()[1]
            self._bytes -= rumor.size
            if self._latest.get(key := (rumor.origin.address, rumor.content)) is rumor:
                del self._latest[key]
            if (origin := self._origins.all.get(rumor.origin)) is not None:
                origin.evict(rumor.sequence)
