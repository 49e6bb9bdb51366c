"""Decides which cluster a member joins, and when it follows its seeds to another one.

The rules are those of the Rust peer, and docs/internals/design/bootstrap.md gives their reasons.
"""

from __future__ import annotations

import math
import time
from collections import Counter
from collections.abc import Sequence

from .seed_table import SeedTable

MAJORITY_WAIT = 3.0
"""Seconds that a new member waits for a majority of its seeds to name one cluster. A seed may be listed by mistake."""

FOLLOW_AFTER = 3.0
"""Seconds without a quorum in its own cluster before the member may follow its seeds to another."""

CLAIM_TIME = 9.0
"""Seconds for which a seed counts for the other cluster that it named. The member dials it again much sooner."""


class Clusters:
    def __init__(self, seeds: SeedTable) -> None:
        self.own: str | None = None
        """The member's cluster. Until the first admission, it is only the cluster at which the member registers."""
        self.choose_at = math.inf
        """When the wait for a majority ends."""
        self.quorum_until = 0.0
        """Until when this member's cluster counts as having a quorum."""
        self._seeds = seeds
        self._claims: dict[str, tuple[str, float]] = {}
        """The other cluster that each seed last named, and when."""

    def choose(self, named: Sequence[str], basic_count: int) -> None:
        """Sets `own` to the cluster that most connected seeds name. `basic_count` more seeds cannot name theirs.

        Without a winner, an earlier choice stays while a connected seed names it, because that seed may still admit.
        """
        if self.own not in named:
            self.own = None
        if not named:
            self.choose_at = math.inf
            return
        now = time.monotonic()
        self.choose_at = min(self.choose_at, now + MAJORITY_WAIT)
        (cluster, count), *others = Counter(named).most_common()
        is_tie = any(other == count for _, other in others)
        has_won = not is_tie and (count + basic_count > len(self._seeds.initial) // 2 or now >= self.choose_at)
        if has_won and cluster != self.own:
            self.switch(cluster)

    def switch(self, cluster: str) -> None:
        """Makes `cluster` the member's own, and gives it time to show a quorum."""
        self.own = cluster
        self._claims.clear()
        self.record_quorum(0)

    def record_quorum(self, ping_interval: float) -> None:
        """Records that a seed of this cluster has a quorum. `ping_interval` is the one that the seed asked for."""
        self.quorum_until = time.monotonic() + max(FOLLOW_AFTER, 3 * ping_interval)

    def record_own(self, seed: str) -> None:
        self._claims.pop(seed, None)

    def record_other(self, seed: str, cluster: str, is_successor: bool) -> bool:
        """Records that `seed` belongs to another cluster, and returns whether the member must follow it there.

        One seed is enough for a successor, because that claim cannot come from a wrong list.
        """
        now = time.monotonic()
        self._claims = {name: claim for name, claim in self._claims.items() if now - claim[1] < CLAIM_TIME}
        self._claims[seed] = cluster, now
        agreeing = {name for name, (named, _) in self._claims.items() if named == cluster}
        # A new cluster may have none of the announced seeds.
        lists = (self._seeds.announced, self._seeds.initial)
        has_majority = any(len(agreeing.intersection(seeds)) > len(seeds) // 2 for seeds in lists)
        return (is_successor or has_majority) and now >= self.quorum_until
