"""The rule that keeps a successor from starting while this member's program may still work.

A lease can end before the deadline that the program has read, and the program may work until that deadline. Every
update omits the lost leaderships or shards, and the seeds hand them on at once. After a loss, the member therefore
sends no update until the latest deadline that it has published, or until the program has stopped all lost work.
"""

from __future__ import annotations

import math
import time
from collections.abc import Hashable

from . import lease


class LostWork:
    """The lost work of one kind of update. It is true while there is any, and no such update may be sent then."""

    def __init__(self) -> None:
        self._lost: dict[float, set[Hashable]] = {}
        """The work that the program has not stopped, by the value of `_latest_lease_end` at its loss. No set is empty.
        Thousands of shards share one deadline, so a poll does not visit each."""
        self._latest_lease_end = 0.0
        """The latest end of a lease that the member has published. The current lease may end sooner."""
        self.has_lease = False
        """Whether the member had a lease at the last call of `record_lease`."""

    def __bool__(self) -> bool:
        return bool(self._lost)

    def record_lease(self, until: float) -> bool:
        """Records the published end of the lease, or 0, at every poll. Returns whether a lease has begun or ended."""
        now = lease.now()
        self._lost = {deadline: work for deadline, work in self._lost.items() if now < deadline}
        self._latest_lease_end = max(self._latest_lease_end, until)
        had_lease, self.has_lease = self.has_lease, until > 0
        return had_lease != self.has_lease

    def on_lost(self, work: Hashable) -> None:
        if lease.now() < self._latest_lease_end:
            self._lost.setdefault(self._latest_lease_end, set()).add(work)

    def on_stopped(self, work: Hashable) -> None:
        for deadline, remaining in list(self._lost.items()):
            remaining.discard(work)
            if not remaining:
                del self._lost[deadline]

    def clear(self) -> None:
        self._lost.clear()

    def deadline(self) -> float:
        """Returns when the program must have stopped all lost work, by `time.monotonic`, or infinity if it has."""
        return time.monotonic() + max(self._lost, default=math.inf) - lease.now()
