"""The rules that pause a shard, a leadership or a candidacy whose work keeps failing.

A *quick end* is a failure, or a shard's release without a request, within `STEADY_TIME`. A *slow failure* comes later,
and only an exception or a report distinguishes it from finished work. A few of either cause no pause, because a
program may release a shard on purpose, and a single error needs a quick restart.

A pause after quick ends also prevents a busy loop. A pause after slow failures only gives way to another candidate, so
its owner ends it as soon as none does the work. The two kinds have separate counts. Otherwise one quick end after a
long outage would stop a lone worker for a minute.

The Rust twin is `peer/src/core/pauses.rs`. Both run `peer/tests/conformance/cases.txt`.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Hashable
from dataclasses import dataclass, replace
from typing import Generic, TypeVar

K = TypeVar("K", bound=Hashable)

ENDS_UNTIL_PAUSE = 5
"""The number of quick ends or slow failures in a row that starts the first pause. Each further one starts the next."""

STEADY_TIME = 5.0
"""Seconds of work that restart its count of quick ends. Before the first pause, a gap of this length does so too."""

PAUSE = (1.0, 60.0)
"""The first and the longest pause, in seconds. Each is twice as long as the one before."""

PACE = 0.25
"""Seconds that replace a pause while nobody else does the work. They prevent a busy loop."""

FORGET_AFTER = 600.0
"""Seconds for which a count outlasts its pause if the work does not start again."""

SLOW_FAILURE_WINDOW = 300.0
"""Slow failures are in a row if fewer seconds lie between them, apart from a pause. It exceeds network timeouts."""

SLOW_PAUSE_MAX = 600.0
"""The longest pause after slow failures, in seconds. The first lasts as long as the failed attempt."""

WARNING_INTERVAL = 60.0
"""The minimum seconds between two warnings of one table."""

_log = logging.getLogger("coterie")


@dataclass(frozen=True)
class _Count:
    ends: int
    ended_at: float
    """The time of the last of them."""
    expires_at: float
    """From this time on, a start begins a new count of quick ends, and a slow failure begins a new count of those."""


class Pauses(Generic[K]):
    """The counts and pauses of one kind of work, by shard, election or shard group."""

    def __init__(self, warning: str) -> None:
        self._warning = warning
        """Describes the failing work. It has a `%s` for the key."""
        self._warned_at = self._polled_at = -math.inf
        self._counts: dict[K, _Count] = {}
        """The quick ends."""
        self._slow_counts: dict[K, _Count] = {}
        self._pause_ends: dict[K, float] = {}
        self._slow_pauses: dict[K, int] = {}
        """The work that slow failures have paused, each with the first fencing token of the last failed candidacy."""
        self.due_at = math.inf
        """When the next pause ends."""

    @property
    def paused(self) -> Collection[K]:
        """The work whose pause had not ended at the last `poll`."""
        return self._pause_ends.keys()

    def delays(self, work: K, now: float, is_vacant: bool) -> bool:
        """Returns whether a new campaign or candidacy must wait. Work that `is_vacant` waits for only `PACE`."""
        return work in self._pause_ends and (now < self._pace_end(work) or not is_vacant)

    def _pace_end(self, work: K) -> float:
        return self._counts[work].ended_at + PACE if work in self._counts else -math.inf

    def delay_due_at(self) -> float:
        """Returns when the time alone can next change the result of `delays`, after the last `poll`."""
        return min([self.due_at, *(end for end in map(self._pace_end, self._pause_ends) if self._polled_at < end)])

    def on_started(self, work: K, now: float) -> None:
        if work in self._counts and now >= self._counts[work].expires_at:
            self._restart_quick_count(work)

    def on_stopped(self, work: K, duration: float) -> None:
        """Records an end of the work, whatever its cause."""
        if duration >= STEADY_TIME:
            self._restart_quick_count(work)

    def on_handed_over(self, work: K, now: float) -> None:
        """Starts the gap before the next attempt only now, because the failed one has kept its shards."""
        if (count := self._counts.get(work)) is not None:
            self._counts[work] = replace(count, expires_at=max(count.expires_at, now + STEADY_TIME))

    def restart_count(self, work: K) -> None:
        """Restarts both counts, and ends any pause."""
        self.restart_slow_count(work)
        self._restart_quick_count(work)

    def _restart_quick_count(self, work: K) -> None:
        self._counts.pop(work, None)
        if work not in self._slow_pauses:
            self._pause_ends.pop(work, None)

    def restart_slow_count(self, work: K) -> None:
        """Restarts the count of slow failures, and ends a pause that they have caused."""
        self._slow_counts.pop(work, None)
        if self._slow_pauses.pop(work, None) is not None:
            del self._pause_ends[work]

    def end_slow_pauses(self, is_useless: Callable[[K, int], bool]) -> bool:
        """Ends each pause after slow failures during which no other candidate does the work. Returns whether one has.

        The predicate also gets the `first_token`. The count restarts, because this member may not be the cause.
        """
        ended = [work for work, first_token in self._slow_pauses.items() if is_useless(work, first_token)]
        for work in ended:
            self.restart_slow_count(work)
        if ended:
            self.due_at = min(self._pause_ends.values(), default=math.inf)
        return bool(ended)

    def overlaps_last_end(self, work: K, started_at: float) -> bool:
        """Returns whether work that started then was running at the last counted end. Such ends count once."""
        return work in self._counts and started_at < self._counts[work].ended_at

    def count_end(self, work: K, now: float) -> None:
        """Counts an end that the work has caused, after `on_stopped`."""
        ends = self._counts[work].ends + 1 if work in self._counts else 1
        if ends < ENDS_UNTIL_PAUSE:
            self._counts[work] = _Count(ends, now, now + STEADY_TIME)
            return
        self._slow_pauses.pop(work, None)
        self._counts[work] = _Count(ends, now, self._start_pause(work, ends, PAUSE, now) + FORGET_AFTER)

    def count_slow_failure(self, work: K, started_at: float, now: float, first_token: int = 0) -> None:
        """Counts a failure if it is a slow one, after `count_end`. `first_token` is that of a candidacy's shards."""
        last = self._slow_counts.get(work)
        if last is None or now >= last.expires_at:
            last = _Count(0, -math.inf, now)
        if now - started_at < STEADY_TIME or started_at < last.ended_at:
            return
        ends, end = last.ends + 1, now
        if ends >= ENDS_UNTIL_PAUSE:
            self._slow_pauses[work] = first_token
            end = self._start_pause(work, ends, (now - started_at, SLOW_PAUSE_MAX), now)
        self._slow_counts[work] = _Count(ends, now, end + SLOW_FAILURE_WINDOW)

    def _start_pause(self, work: K, ends: int, lengths: tuple[float, float], now: float) -> float:
        """Returns the end of the pause. `lengths` has the first and the longest one."""
        pause = min(lengths[0] * (1 << min(ends - ENDS_UNTIL_PAUSE, 16)), lengths[1])
        # Pauses end at whole seconds, so that thousands of shards cause at most one update per second.
        end = self._pause_ends[work] = math.ceil(now + pause)
        self.due_at = min(self.due_at, end)
        if now >= self._warned_at + WARNING_INTERVAL:
            self._warned_at = now
            text = f"{self._warning} %d times in a row, so it pauses for up to %g s (%d paused); check its errors"
            _log.warning(text, work, ends, math.ceil(pause), len(self._pause_ends))
        return end

    def remove_expired(self, now: float) -> None:
        """Frees the counts that no end can continue. It is needed only if the keys have no bound."""
        self._counts = {work: it for work, it in self._counts.items() if now < it.expires_at + STEADY_TIME}
        self._slow_counts = {work: it for work, it in self._slow_counts.items() if now < it.expires_at}

    def poll(self, now: float) -> list[K]:
        """Ends the pauses that are over, and returns their work."""
        self._polled_at = now
        if now < self.due_at:
            return []
        ended = [work for work, end in self._pause_ends.items() if end <= now]
        for work in ended:
            del self._pause_ends[work]
            self._slow_pauses.pop(work, None)
        self.due_at = min(self._pause_ends.values(), default=math.inf)
        return ended
