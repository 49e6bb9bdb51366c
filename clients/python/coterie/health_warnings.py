"""The lasting problems that a member reports to the seeds. The Rust twin is `common/src/health/warnings`.

Every reader of the cluster can see them, so a text holds no error message and no content of a file.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum
from typing import NewType

WARN_AFTER = 5.0
"""Seconds for which a problem must last before it is reported."""

CLEAR_AFTER = 3.0
"""Seconds for which it must stay away before it counts as cleared."""

REPORTED_MAX = 8

Text = NewType("Text", str)
"""The text of a declared warning."""


class Kind(Enum):
    """The warnings. `testing/tidy/tests/health.rs` compares each text with its declaration in Rust."""

    CANNOT_LEAD = "this peer cannot lead an election"
    CANNOT_OWN_SHARDS = "this peer cannot own shards"
    RELEASE_HANGS = "a release of a shard hangs"
    SHARD_FAILING = "the work on a shard keeps failing"
    LEADER_FAILING = (
        "a leader keeps failing: this peer delays new campaigns in %s; check the errors of the program that leads"
    )
    WORKER_FAILING = (
        "a worker of a shard group keeps failing: this peer delays new candidacies in %s; "
        "check the errors of the worker"
    )
    CANDIDACY_REFUSED = "the seeds refuse a candidacy"
    TOLERANCE_WITHOUT_EFFECT = "this peer's pause tolerance has no effect"
    NO_WITNESS = "this member has no witness"
    SERVICES_NOT_ADVERTISED = "this peer's services are not advertised"
    SERVICE_REFUSED = "a service of this peer is not advertised"
    INSTANCE_REFUSED = "an instance of this peer is not registered"
    TOKEN_NOT_ACCEPTED = "the seeds have not accepted the token in the token file"

    def text(self, *names: str) -> Text:
        """Returns the text to report. It takes the name of an election or a group if it has a place for one."""
        return Text(self.value % names)


class HealthWarnings:
    def __init__(self) -> None:
        self._seen: dict[Text, tuple[float, float]] = {}
        """When each problem was first and last seen."""

    def poll(self, now: float, current: Iterable[Text]) -> list[str]:
        """Records the present problems, and returns those to report."""
        for text in current:
            self._seen[text] = (self._seen.get(text, (now, now))[0], now)
        self._seen = {text: times for text, times in self._seen.items() if now - times[1] < CLEAR_AFTER}
        lasting: list[str] = [text for text, (first, last) in self._seen.items() if last - first >= WARN_AFTER]
        return sorted(lasting)[:REPORTED_MAX]
