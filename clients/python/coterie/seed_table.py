"""The seeds that a member knows: those of its initial list, and those that the seeds have announced."""

from __future__ import annotations

from collections.abc import Sequence

SEEDS_MAX = 64
"""The length of the longest valid seed list. The table also keeps this many former seeds."""


class SeedTable:
    def __init__(self, initial: Sequence[str]) -> None:
        self.initial = initial
        self.announced: list[str] = []
        """The latest list from the seeds, or nothing if they have sent none."""
        self.former: list[str] = []
        """The seeds that only earlier lists had, oldest first. A recovery or a restore can make one current again."""
        self._since = -1

    def known(self) -> list[str]:
        """Returns all seeds. An initial seed that no list has named may be another name of an announced one."""
        return list(dict.fromkeys([*self.initial, *self.announced, *self.former]))

    def record(self, since: int, seeds: list[str]) -> bool:
        """Adopts the list that was committed at log index `since`. Returns False if it is invalid or not newer."""
        if since <= self._since or not 0 < len(seeds) <= SEEDS_MAX:
            return False
        self.former = [seed for seed in self.former + self.announced if seed not in seeds][-SEEDS_MAX:]
        self._since, self.announced = since, seeds
        return True

    def forget_history(self) -> None:
        """Accepts the next list at any index, because it comes from another log."""
        self._since = -1
