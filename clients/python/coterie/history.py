"""Decides which member lists become the view, and detects seeds that were restored from a backup or re-created.

The basic protocol has no linearizable read, so a list with a lower epoch may come from a seed that only lags. The only
answer that is certainly newer than the view is the admission of a new `life`, because it is written to the log. The
view therefore goes back only on such an answer. Obtaining one is a rejoin, so it needs evidence that lag cannot give:

- A list contradicts the view, or
- a seed reports a lower epoch than it did itself before, and a majority of the seeds stay behind the view although
  they reach a leader, and no seed confirms the view.
"""

from __future__ import annotations

import random
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from . import rollback, wire
from .session import Session

CATCH_UP_TIME = 5.0
"""Seconds that restarted seeds get to apply their logs. Also the range of the random delay before a rejoin."""

COMPLETE_LIST_MAX = 4_998
"""The longest list that is certainly complete. A random sample has 5,000 members, less the client if it is in it."""

RECOVERY_GAP = 500_000
"""The difference of two epochs from which a recovery may lie between them. A recovery skips at least twice as many."""

# The program may seed the global generator with the same value in every process.
_random = random.SystemRandom()


def jitter(low: float, high: float) -> float:
    """Returns a random delay, so that members do not all contact the seeds at once."""
    return _random.uniform(low, high)


class Details(NamedTuple):
    """What only an extended session says about a member."""

    tags: Mapping[str, str]
    updated: int
    """The epoch of the member's last update."""
    is_native: bool


@dataclass(frozen=True)
class Roster:
    """One answer of a seed."""

    epoch: int
    incarnation: int
    """This member's incarnation."""
    others: Mapping[str, tuple[int, int]]
    """The incarnation and `life` of the other members, by address."""
    details: Mapping[str, Details] | None = None
    """The details of all members, by address, or None if the list came from a basic session."""

    @staticmethod
    def parse(message: wire.Json, incarnation: int) -> Roster:
        peers = message["peer_list"]
        others = {wire.at(peer): (int(peer["incarnation"]), wire.unsigned(peer.get("life") or 0)) for peer in peers}
        return Roster(int(message["epoch"]), wire.unsigned(incarnation), others)

    def contradicts(self, other: Roster) -> bool:
        """Returns whether no single log can have produced both lists, and no recovery explains that."""
        return rollback.contradicts(self, other)

    def can_precede(self, later: Roster) -> bool:
        return self.is_far_from(later) or not self._lacks_member_of(later)

    def is_far_from(self, other: Roster) -> bool:
        """Returns whether a recovery may lie between the lists. Its seed may lack the entries of the lost ones."""
        return abs(self.epoch - other.epoch) >= RECOVERY_GAP

    def _lacks_member_of(self, later: Roster) -> bool:
        # An incarnation is the epoch of the join, and a member is in every list from its join to its removal.
        if self.details is None and len(self.others) > COMPLETE_LIST_MAX:
            return False
        if self.details is not None and later.details is not None:
            unchanged = ((address, it) for address, it in later.details.items() if it.updated <= self.epoch)
            if any(self.details.get(address) != details for address, details in unchanged):
                return True
        return any(run[0] <= self.epoch and self.others.get(address) != run for address, run in later.others.items())


class History:
    """The member list that is the view, and the evidence that the seeds have lost it."""

    def __init__(self, seed_count: int) -> None:
        self.roster = Roster(0, 0, {})
        self.resets = 0
        """How often the view was replaced by one from a different history."""
        self.confirmed_at = time.monotonic()
        """When the latest request was sent that a seed answered with the view."""
        self._majority = seed_count // 2 + 1
        self._highest_epochs: dict[str, int] = {}
        self.is_joining = True
        self.has_diverged = False
        """Whether the seeds are known to have another history than the view."""
        self._rejoin_at: float | None = None
        self._recheck_at: float | None = None

    def on_new_life(self) -> None:
        """Trusts the next answer. The caller must drop all answers to earlier registrations."""
        self.is_joining = True
        self._rejoin_at = self._recheck_at = None

    def on_diverged(self) -> None:
        """Makes the next admission count as a reset, if there is a view."""
        self.has_diverged = self.roster.epoch > 0

    def forget_seed(self, seed: str) -> None:
        self._highest_epochs.pop(seed, None)

    def confirm(self, sent_at: float) -> None:
        """Records that a seed had nothing newer than the view for a request sent at `sent_at`."""
        self.confirmed_at = max(self.confirmed_at, sent_at)
        self._recheck_at = None

    def record(self, session: Session, roster: Roster, sent_at: float) -> bool:
        """Records the answer to a request sent at `sent_at`, and returns whether it replaces the view."""
        held = self.roster
        # A join that came after the view has an incarnation above the view's epoch.
        has_joined = self.is_joining or roster.incarnation != held.incarnation
        has_diverged = (has_joined and roster.incarnation <= held.epoch) or roster.contradicts(held)
        if self.is_joining:
            if has_diverged or self.has_diverged:
                self.resets += 1
            self._highest_epochs.clear()
            self.is_joining = self.has_diverged = has_diverged = False
            self.roster = roster
        elif not has_diverged and (roster.epoch > held.epoch or (roster.epoch == held.epoch and roster.details)):
            self.roster = roster
        session.epoch, session.has_diverged = roster.epoch, has_diverged
        self._highest_epochs[session.seed] = max(roster.epoch, self._highest_epochs.get(session.seed, 0))
        if self.is_confirmed_by(session):
            self.confirm(sent_at)
        return self.roster is not held

    def is_confirmed_by(self, session: Session) -> bool:
        """Returns whether the seed's latest answer is the view."""
        return session.epoch == self.roster.epoch and not session.has_diverged

    def check(self, sessions: Sequence[Session]) -> str | None:
        """Returns the reason if the member must rejoin now. Call it periodically with the registered sessions."""
        now = time.monotonic()
        is_confirmed = any(self.is_confirmed_by(session) for session in sessions)
        # If the seed list spans two clusters, the member settles on the higher epoch instead of alternating.
        diverged = [s for s in sessions if s.has_diverged and (s.epoch > self.roster.epoch or not is_confirmed)]
        if not diverged:
            self._rejoin_at = None
        elif self._rejoin_at is None:
            self._rejoin_at = now + jitter(0, CATCH_UP_TIME)
        elif now >= self._rejoin_at:
            self.has_diverged = True
            return f"the member list of seed {diverged[0].seed} at epoch {diverged[0].epoch} contradicts the view"

        went_back = [s for s in sessions if s.epoch < self._highest_epochs.get(s.seed, 0)]
        if is_confirmed or not went_back or len(sessions) < self._majority:
            self._recheck_at = None
        elif self._recheck_at is None:
            self._recheck_at = now + jitter(CATCH_UP_TIME, 2 * CATCH_UP_TIME)
        elif now >= self._recheck_at:
            # Only a leader can answer a registration, so a seed that is cut off fails this check.
            unchecked = [session for session in sessions if session.registered_at < self._recheck_at]
            for session in unchecked:
                session.register()
            if not unchecked:
                return f"seed {went_back[0].seed} went back to epoch {went_back[0].epoch} and no seed confirms the view"
        return None
