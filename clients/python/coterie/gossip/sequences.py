"""The sequence numbers received from one origin. They are kept as ranges, so an old duplicate never looks new."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import NamedTuple

RANGES_MAX = 1_024
"""The maximum number of ranges per origin. Without losses there is one."""

MERGED_GAP_MAX = 1_024
"""The widest gap that is closed when an origin without a statement has too many ranges."""


class Span(NamedTuple):
    """The numbers from `low` to `high` inclusive. It is empty if `low` is greater."""

    low: int
    high: int

    @property
    def length(self) -> int:
        return max(0, self.high - self.low + 1)


class SequenceSet:
    def __init__(self) -> None:
        self._edges: list[int] = []
        """The first number of each range and the number after its last, in strictly ascending order."""

    def __contains__(self, number: int) -> bool:
        return bisect_right(self._edges, number) % 2 == 1

    def add(self, number: int) -> None:
        edges, index = self._edges, bisect_right(self._edges, number)
        if index % 2:
            return
        joins_below = index > 0 and edges[index - 1] == number
        joins_above = index < len(edges) and edges[index] == number + 1
        new = ([] if joins_below else [number]) + ([] if joins_above else [number + 1])
        edges[index - joins_below : index + joins_above] = new
        if len(edges) > 2 * RANGES_MAX:
            self._compact()

    def highest(self) -> int:
        """Returns the highest number, or 0 for an empty set."""
        return self._edges[-1] - 1 if self._edges else 0

    def first_missing(self, number: int) -> int:
        """Returns the lowest number from `number` on that is not in the set."""
        index = bisect_right(self._edges, number)
        return self._edges[index] if index % 2 else number

    def gaps(self, span: Span) -> Iterator[Span]:
        """Yields the parts of `span` that are not in the set, in ascending order."""
        low = span.low
        while (low := self.first_missing(low)) <= span.high:
            index = bisect_right(self._edges, low)
            high = min(span.high, self._edges[index] - 1) if index < len(self._edges) else span.high
            yield Span(low, high)
            low = high + 1

    def close_lowest_gap_if_full(self) -> Span | None:
        """If one more range would exceed the limit, adds the lowest gap to the set and returns it."""
        if len(self._edges) < 2 * RANGES_MAX:
            return None
        gap = Span(self._edges[1], self._edges[2] - 1)
        del self._edges[1:3]
        return gap

    def _compact(self) -> None:
        """Closes the narrowest old gap. If all are wide, drops the highest range, which is probably forged."""
        edges = self._edges
        width, index = min((edges[index + 1] - edges[index], index) for index in range(1, RANGES_MAX, 2))
        if width < MERGED_GAP_MAX:
            del edges[index : index + 2]
        else:
            del edges[-2:]
