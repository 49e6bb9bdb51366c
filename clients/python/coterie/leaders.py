"""The leaders that the seeds announce."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from . import signing, wire
from .view import MemberId


@dataclass(frozen=True)
class Leader:
    """The member that leads an election, and its fencing token."""

    id: MemberId
    token: int


@dataclass(frozen=True)
class Leaders:
    epoch: int = 0
    """The index of the log entry that last changed a leader. It is independent of the view's epoch."""
    elections: Mapping[str, tuple[Leader, int]] = field(default_factory=dict)
    """Each election's leader and its campaign number."""
    needs_lease: bool = False
    """Whether the announcing seed runs with leases."""

    @staticmethod
    def parse(message: wire.Json) -> Leaders:
        elections = {
            name: (Leader(signing.parse_id(leader), int(leader["token"])), int(leader["number"]))
            for name, leader in message["elections"].items()
        }
        return Leaders(int(message["epoch"]), elections, bool(message.get("needs_lease")))

    def leader(self, election: str) -> Leader | None:
        known = self.elections.get(election)
        return known[0] if known else None

    def can_precede(self, later: Leaders) -> bool:
        if later.epoch == self.epoch:
            return later.elections == self.elections
        # Tokens rise, but below version 6 two campaigns of one member can share one. An election without a leader has
        # no campaigns, so its next token is a later index.
        pairs = ((self.leader(name), new) for name, (new, _) in later.elections.items())
        return all(new == old or new.token > (old.token if old else self.epoch) for old, new in pairs)
