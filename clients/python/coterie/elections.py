"""A member's campaigns, and the leaders that the seeds have announced.

The rules are those of the Rust peer, and docs/internals/design/elections.md gives their reasons. The member sends the
complete set of its campaigns under a rising sequence number. A campaign leads once the seeds name its member ID and its
number. A removal, a lapsed lease or a change of cluster *interrupts* all campaigns: one that leads is lost, and one
that waits starts again under a new number. `lost_work` delays the update that follows a loss. From cluster
version 6, an update also lists the numbers that have ended by a failure, which includes an interruption. After repeated
failures of a leadership, `pauses` delays new campaigns in that election while it has a leader.

Below cluster version 6, the campaigns that one entry adds to an election share a token. The member therefore submits
them one at a time. It cannot always know which campaigns the seeds still have, so it also never leads twice with one
token.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Mapping
from dataclasses import dataclass

from . import signing
from .errors import RejectedError
from .failures import FailedNumbers, describe, is_failure
from .leaders import Leader as Leader
from .leaders import Leaders
from .lease import Lease
from .lost_work import LostWork
from .pauses import Pauses
from .view import MemberId
from .waiting import Resend

CAMPAIGNS_MAX = 32
"""The maximum number of campaigns that one member runs at a time."""

DRAINED_LEADER_TIME_MAX = 30.0
"""Seconds after its lease for which a program may keep a drained leadership."""

_log = logging.getLogger("coterie")


@dataclass(eq=False)
class Campaign:
    election: str
    number: int | None = None
    """The number under which the campaign is in the current set, or None until it can be submitted."""
    leader: Leader | None = None
    """Set when the campaign wins."""
    elected_at: float = 0.0
    used_token: int | None = None
    """The token with which the member last began to lead the election, while this campaign had its number."""
    needs_lease: bool = False
    loss: str | None = None
    """Why the campaign ended. Any thread may set it when it finds the lease lapsed."""
    error: Exception | None = None
    has_failed: bool = False
    """Whether the program ends the campaign by a failure."""
    claim: str | None = None
    """Why the leadership ends, for the history."""
    resign_at: float = math.inf
    """When the member resigns a drained leadership for the program."""
    omitted_from: int = 0
    """The sequence number of the first set without this campaign, once it has resigned."""

    def record_exit(self, error: object) -> None:
        """Records the exception, or None, with which the program leaves the block of the leadership or the member."""
        if is_failure(error):
            self.has_failed, self.claim = True, describe(error)

    def is_leading(self, lease: Lease) -> bool:
        """Reads the clock itself, so it is correct while the event loop is stalled. A false result is final."""
        if self.needs_lease and not lease.remaining() and self.loss is None:
            self.loss = "lease_lapsed"
        return self.leader is not None and self.loss is None


class Elections:
    def __init__(self) -> None:
        self.campaigns: list[Campaign] = []
        self.resend = Resend()
        self.confirmed = 0
        """The highest sequence number that needs no more sending."""
        self.leaders = Leaders()
        self.lost = LostWork()
        """The lost leaderships that the program has not resigned."""
        self.failed = FailedNumbers()
        self.pauses: Pauses[str] = Pauses("the program has failed as the leader of %s")
        self.is_drained = False
        """Whether an operator keeps this member from winning elections."""
        self._claims: dict[str, str] = {}
        """Why leaderships have ended, by election, until the seeds have confirmed that."""
        self._needs_lease = False
        self._sequence = 0
        self._resubmitted = 0
        """The sequence number of the last `_resubmit`. Until it is confirmed, the seeds may lack any campaign."""

    def leader(self, election: str) -> Leader | None:
        return self.leaders.leader(election)

    def start(self, election: str) -> Campaign:
        if len(self.campaigns) >= CAMPAIGNS_MAX:
            raise RejectedError(f"this member already has the maximum of {CAMPAIGNS_MAX} campaigns; resign from one")
        self.campaigns.append(Campaign(election))
        return self.campaigns[-1]

    def resign(self, campaign: Campaign) -> None:
        self.lost.on_stopped(campaign)
        if campaign in self.campaigns:
            self._note_failure(campaign)
            self._end(campaign, "resigned")
            if campaign.leader is not None and campaign.loss == "resigned":
                self._count_resignation(campaign)
            if campaign.number is not None:
                self._change_set()
                campaign.omitted_from = self._sequence

    def drain(self, lease: Lease, claim: str) -> None:
        """Withdraws the campaigns that wait. A leader learns of its loss, and keeps its place until it resigns."""
        self.is_drained = True
        for campaign in self._submitted():
            if campaign.leader is None:
                campaign.number = None
                self._change_set()
            elif campaign.is_leading(lease):
                campaign.loss, campaign.claim = "drained", claim
                campaign.resign_at = time.monotonic() + lease.remaining() + DRAINED_LEADER_TIME_MAX

    def poll_timers(self) -> float:
        """Ends the pauses that are over or useless, and the overdue drained leaderships. Returns when to repeat."""
        now = time.monotonic()
        for campaign in [it for it in self.campaigns if now >= it.resign_at]:
            _log.warning("the program has not resigned the drained leadership of %s; resigning", campaign.election)
            self.resign(campaign)
        self.pauses.poll(now)
        self.pauses.end_slow_pauses(lambda election, _: self.leader(election) is None)
        return min([self.pauses.delay_due_at(), *(campaign.resign_at for campaign in self.campaigns)])

    def _count_resignation(self, campaign: Campaign) -> None:
        if campaign.has_failed:
            self.pauses.remove_expired(time.monotonic())
            self.pauses.count_end(campaign.election, time.monotonic())
            self.pauses.count_slow_failure(campaign.election, campaign.elected_at, time.monotonic())
        else:
            self.pauses.restart_count(campaign.election)

    def _note_failure(self, campaign: Campaign) -> None:
        """Call it before the program ends a campaign, and before the set changes."""
        if campaign.number is not None and (campaign.has_failed or campaign.loss == "lease_lapsed"):
            self.failed.add(campaign.number, self._sequence + 1)

    def _end(self, campaign: Campaign, reason: str) -> None:
        self.campaigns.remove(campaign)
        campaign.loss = campaign.loss or reason
        if campaign.leader is not None:
            claim = "its lease has run out" if campaign.loss == "lease_lapsed" else campaign.claim
            if claim is not None:
                self._set_claim(campaign.election, claim)
            self.pauses.on_stopped(campaign.election, time.monotonic() - campaign.elected_at)
            _log.info("%s no longer leads %s: %s", campaign.leader.id.address, campaign.election, campaign.loss)

    def _change_set(self) -> None:
        self._sequence += 1
        self.resend.start()

    def _resubmit(self) -> None:
        """Sends the set again, because the seeds may lack a part of it. Campaigns that they have keep their places."""
        self._change_set()
        self._resubmitted = self._sequence

    def _set_claim(self, election: str, claim: str) -> None:
        if len(self._claims) < CAMPAIGNS_MAX or election in self._claims:
            self._claims[election] = claim

    def _submitted(self) -> list[Campaign]:
        return [campaign for campaign in self.campaigns if campaign.number is not None]

    def on_history_read(self) -> None:
        """Sends the set again, because a rollback can discard waiting campaigns without changing a leader."""
        if self._sequence:
            self._resubmit()

    def on_answer(self, sequence: int, error: Exception | None) -> None:
        if error is None and sequence <= self._sequence:
            self._confirm(sequence)
        elif error is not None and sequence == self._sequence:
            rejected = [it for it in self.campaigns if it.leader is None and (it.number or 0) > self.confirmed]
            self.reject(rejected, error)

    def on_refused(self, refused: Mapping[int, Exception]) -> None:
        """Rejects the campaigns that the token does not allow, by number. The others of the update are committed."""
        for campaign in list(self.campaigns):
            if campaign.leader is None and campaign.number is not None and campaign.number in refused:
                self.reject([campaign], refused[campaign.number])

    def reject(self, campaigns: list[Campaign], error: Exception) -> None:
        for campaign in campaigns:
            campaign.error = error
            # Another copy of a rejected update may still commit, so a later one must replace it.
            self.resign(campaign)

    def _confirm(self, sequence: int) -> None:
        self.confirmed = max(self.confirmed, sequence)
        self.failed.confirm(sequence)
        if self.confirmed == self._sequence:
            self.resend.stop()
            self._claims.clear()

    def interrupt(self, reason: str) -> None:
        if self._submitted():
            self._change_set()
        for campaign in list(self.campaigns):
            if campaign.number is not None:
                self.failed.add(campaign.number, self._sequence)
            campaign.number = None
            if campaign.leader is not None:
                self._end(campaign, reason)
                self.lost.on_lost(campaign)

    def on_all_ended(self, reason: str) -> None:
        """Interrupts the campaigns after the seeds have ended them, so that no update is needed."""
        self.interrupt(reason)
        self._confirm(self._sequence)

    def stop(self) -> None:
        """Ends every campaign for good. The member's leave ends them at the seeds, so only failures need an update."""
        for campaign in list(self.campaigns):
            self._note_failure(campaign)
            self._end(campaign, "left")
        if self.failed:
            self._change_set()
        else:
            self.resend.stop()

    def poll_lease(self, until: float) -> None:
        """Records the end of the lease that the member has just published, or 0.

        The seeds end the campaigns of a member that has long had no lease, and do not notify it. When a lease begins,
        the submitted campaigns are therefore sent again. One entry may add them all, so only the first campaign of each
        election stays submitted across a time without a lease.
        """
        if not self.lost.record_lease(until):
            return
        submitted = sorted(self._submitted(), key=lambda it: (it.leader is None, it.number))
        first: dict[str, Campaign] = {}
        for campaign in submitted:
            if first.setdefault(campaign.election, campaign) is not campaign:
                campaign.number = None
        if len(first) < len(submitted) or (until and submitted):
            self._resubmit()

    def poll(self, own: MemberId, needs_lease: bool) -> None:
        """Starts and ends leaderships, and submits the campaigns that may be submitted."""
        needed_lease, self._needs_lease = self._needs_lease, needs_lease
        if needed_lease and not needs_lease and self._submitted():
            # No lease will begin, and the seeds may have ended the campaigns for lack of one.
            self._resubmit()
        if any(campaign.loss == "lease_lapsed" for campaign in self.campaigns):
            self.interrupt("lease_lapsed")
        if any(it.leader is not None and it.leader != self._won(it, own) for it in self.campaigns):
            # The announcement has overtaken the change that removes this member.
            return self.interrupt("removed")
        if needs_lease and not self.lost.has_lease:
            # A campaign that is first and cannot lead would hold up the whole election.
            if first := [campaign for campaign in self.campaigns if self._won(campaign, own)]:
                for campaign in first:
                    # The interruption replaces this claim if the campaign has led.
                    self._set_claim(campaign.election, "it has no lease yet")
                self.interrupt("lease_lapsed")
            return
        for campaign in self.campaigns:
            if campaign.leader is None and (leader := self._won(campaign, own)):
                self._on_elected(campaign, leader)
            is_vacant = self.leader(campaign.election) is None
            is_paused = self.is_drained or self.pauses.delays(campaign.election, time.monotonic(), is_vacant)
            if campaign.number is None and not is_paused and not self._has_unconfirmed(campaign.election):
                self._change_set()
                campaign.number, campaign.used_token = self._sequence, None

    def _on_elected(self, campaign: Campaign, leader: Leader) -> None:
        """Starts a leadership. If the member has already led with its token, the campaign starts again instead."""
        if campaign.used_token == leader.token:
            campaign.number = None
            return self._change_set()
        campaign.needs_lease, campaign.leader, campaign.elected_at = self._needs_lease, leader, time.monotonic()
        self.pauses.on_started(campaign.election, campaign.elected_at)
        for other in self.campaigns:
            if other.election == campaign.election:
                other.used_token = leader.token
        _log.info("%s leads %s with token %d", leader.id.address, campaign.election, leader.token)

    def _won(self, campaign: Campaign, own: MemberId) -> Leader | None:
        leader, number = self.leaders.elections.get(campaign.election, (None, None))
        return leader if leader is not None and leader.id == own and number == campaign.number else None

    def _has_unconfirmed(self, election: str) -> bool:
        """One log entry would give two campaigns of an election the same token, so the second one waits."""
        numbers = (it.number for it in self.campaigns if it.election == election and it.number is not None)
        return any(max(number, self._resubmitted) > self.confirmed for number in numbers)

    def request(self, own: MemberId, allows_failures: bool) -> signing.Request:
        submitted = {it.number: it.election for it in self.campaigns if it.number is not None}
        failed = self.failed.numbers() if allows_failures else ()
        return signing.with_claims(signing.set_campaigns(own, self._sequence, submitted, failed), self._claims)
