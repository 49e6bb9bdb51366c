"""The rule by which a member finds that all seeds were rolled back to older copies of their data.

Such seeds keep their cluster ID, and reuse epochs and fencing tokens. The same two proofs apply to the view, to the
leaders and to each topic:

1. `went_back`: after a linearizable read, the seed's state is older than the member's was when it sent the read.
2. `contradicts`: no single log can have produced both states. This needs no read.

A seed that only lags gives neither proof. common/src/state/rollback.rs has the rule for Rust, and both run
peer/tests/conformance/cases.txt.
"""

from __future__ import annotations

from typing import Protocol, TypeVar

S = TypeVar("S", bound="Replicated")

Part = tuple[str, str]
"""Names a part of the seeds' state besides the view: `LEADERS`, or the kind and the name of a topic."""

LEADERS: Part = ("elections", "leaders")


class Replicated(Protocol):
    """A part of the seeds' state, as it was after the log entry at its epoch."""

    @property
    def epoch(self) -> int: ...

    def can_precede(self: S, later: S) -> bool:
        """Returns whether one log can have produced this state and `later`, whose epoch is not lower."""


def went_back(before_read: int, after_read: int) -> bool:
    """Returns whether a linearizable read proves a rollback.

    `before_read` must be taken when the read is sent, because another seed may push newer state before the answer.
    `after_read` must come from the seed that answered.
    """
    return after_read < before_read


def contradicts(one: S, other: S) -> bool:
    """Returns whether two states of one cluster prove a rollback. They may come from any seeds, in any order."""
    orders = ((one, other), (other, one))
    return any(earlier.epoch <= later.epoch and not earlier.can_precede(later) for earlier, later in orders)
