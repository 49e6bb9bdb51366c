"""The lasting problems that a member reports to the seeds. The Rust twin is `common/src/health/warnings`.

Every reader of the cluster can see them, so a text holds no error message and no content of a file.
"""

from __future__ import annotations

from collections.abc import Iterable

WARN_AFTER = 5.0
"""Seconds for which a problem must last before it is reported."""

CLEAR_AFTER = 3.0
"""Seconds for which it must stay away before it counts as cleared."""

REPORTED_MAX = 8

LEADER_FAILING = (
    "a leader keeps failing: this peer delays new campaigns in %s; check the errors of the program that leads"
)
WORKER_FAILING = (
    "a worker of a shard group keeps failing: this peer delays new candidacies in %s; check the errors of the worker"
)


class HealthWarnings:
    def __init__(self) -> None:
        self._seen: dict[str, tuple[float, float]] = {}
        """When each problem was first and last seen."""

    def poll(self, now: float, current: Iterable[str]) -> list[str]:
        """Records the present problems, and returns those to report."""
        for text in current:
            self._seen[text] = (self._seen.get(text, (now, now))[0], now)
        self._seen = {text: times for text, times in self._seen.items() if now - times[1] < CLEAR_AFTER}
        return sorted(text for text, (first, last) in self._seen.items() if last - first >= WARN_AFTER)[:REPORTED_MAX]
