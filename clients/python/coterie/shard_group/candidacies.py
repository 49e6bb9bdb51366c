"""A member's candidacies in shard groups, and the shards that it holds.

The rules are those of the Rust peer, and docs/internals/design/shard-groups.md gives their reasons. The member holds a
shard once the group's topic names its member ID and the candidacy's current number as the owner. It holds the shard
until the program releases it, or until an *interruption* ends that number. An interrupted candidacy starts again under
a new number, so no earlier grant can start work. With leases, a number lives within one unbroken lease.

`lost_work` delays the update that follows a loss. A candidacy *declines* the shards that `pauses` has paused, and holds
them back if they are granted anyway. From cluster version 6, an update lists the declined shards, and the numbers that
have ended by a failure. If whole candidacies keep failing, the member delays its new ones in that group while
another one works.
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Callable, Collection, Mapping

from .. import failures, lease, signing, wire
from ..errors import LeftError, RejectedError
from ..health_warnings import Kind
from ..lost_work import LostWork
from ..pauses import Pauses
from ..records import Record, RecordKind, RecordSender
from ..topics import Topics
from ..view import MemberId
from .candidacy import HeldShard, OwnCandidacy, Submission
from .table import KIND, has_steady_owner, has_vacancy

CANDIDACIES_MAX = 32
"""The maximum number of one member's candidacies."""

RELEASES_PER_UPDATE_MAX = 1_024
"""The maximum number of shards that one update releases."""

DECLINED_SHARDS_MAX = 16_384
"""The maximum number of declined shards that one update lists."""

FAILING = RecordKind("failing_shard_groups", variant=3, version=failures.VERSION)
"""The form of a record of `KIND` that has failures. The seeds answer it under the name of `KIND`."""

RELEASE_WARNING_AFTER = 30.0
"""Seconds after which a requested release counts as hanging, and causes a warning."""

_log = logging.getLogger("coterie")


def record(items: list[wire.Json], declined: list[tuple[int, list[int]]], failed: list[int]) -> Record:
    """Returns the record of these candidacies. It needs cluster version 6 only if it has a failure."""
    if not declined and not failed:
        return Record(KIND, items, signing.candidacies(items))
    fields = {"candidacies": items, "declined": [list(it) for it in declined], "failed": failed}
    return Record(FAILING, fields, signing.failing_candidacies(items, declined, failed))


class Candidacies:
    def __init__(self, topics: Topics, own_lease: lease.Lease) -> None:
        self._topics = topics
        self._lease = own_lease
        self.candidacies: list[OwnCandidacy] = []
        self._ending: dict[OwnCandidacy, int] = {}
        """The withdrawn candidacies that the seeds may still hold, each with the first update that omits it."""
        self.lost = LostWork()
        """The lost shards that the program has not released."""
        self.failed = failures.FailedNumbers()
        self.pauses: Pauses[str] = Pauses("the program has failed as a worker of shard group %s")
        """The groups in which the member submits no new candidacy."""
        self._has_sent_failures = False
        """Whether the last update has the form `FAILING`."""
        self._last_number = 0
        self._is_hanging = False
        self.lacks_lease = False
        """Whether the candidacies wait for a lease."""
        self.sender = RecordSender()

    def is_working(self) -> bool:
        """Returns whether the program may still work on a shard."""
        return bool(self.lost) or any(candidacy.held_count() for candidacy in self.candidacies)

    # ---- the program ----

    def join(self, group: str, shards: int) -> OwnCandidacy:
        if len(self.candidacies) >= CANDIDACIES_MAX:
            raise RejectedError(f"this member already has the maximum of {CANDIDACIES_MAX} candidacies in shard groups")
        candidacy = OwnCandidacy(group, shards)
        self._topics.acquire(candidacy.topic)
        self.candidacies.append(candidacy)
        return candidacy

    def release(self, shard: HeldShard, has_failed: bool) -> None:
        """Gives up a shard on which the program has stopped working."""
        self.lost.on_stopped(shard)
        if shard.submission.release(shard):
            self.sender.mark_changed()
            for candidacy in self.candidacies:
                if candidacy.submission is shard.submission:
                    candidacy.on_released(shard, has_failed)
        # No further release is expected, so waiting for the update in flight would only add a commit to the move.
        if not shard.submission.requested:
            self.sender.expedite()
        shard.wake()

    def claims(self) -> dict[str, str]:
        """Returns the claim about each group in which the record releases a shard whose work has failed."""
        failing = (it for it in self.candidacies if it.submission is not None and it.submission.failed)
        return {it.topic.name: failures.WORK_FAILED for it in failing}

    # ---- the seeds ----

    def on_committed(self, sequence: int, refused: Mapping[int, Exception | None], temporary: Collection[int]) -> None:
        """Handles the commit of an update. `refused` maps a number to its error, or to None if the seeds ended it.

        The numbers in `temporary` are refused for a cause that can pass.
        """
        if not self.sender.confirm(sequence):
            return
        self.failed.confirm(sequence)
        for candidacy in list(self.candidacies):
            if (number := candidacy.number) is not None and number in refused:
                if (error := refused[number]) is None:
                    self.interrupt("lease_lapsed")
                elif number in temporary and candidacy.has_joined and not candidacy.held_count():
                    candidacy.retry_later(error)
                else:
                    self._reject(candidacy, error)
        for candidacy in self.candidacies:
            if candidacy.submission is not None and candidacy.submission.listed_from <= sequence:
                candidacy.on_accepted()
        self._finish_ending(sequence)

    def on_rejected(self, sequence: int, error: Exception) -> None:
        """Ends the joins and the withdrawals that the rejected update contains, even if later ones are in flight."""
        for candidacy in [it for it in self.candidacies if not it.has_joined]:
            if candidacy.submission is not None and candidacy.submission.listed_from <= sequence:
                self._reject(candidacy, error)
        self._finish_ending(sequence)

    def on_unsupported(self, error: Exception) -> None:
        """Rejects the candidacies that the seeds have never accepted, because the cluster does not support them."""
        for candidacy in [it for it in self.candidacies if not it.has_joined]:
            self._reject(candidacy, error)
        self._finish_ending(math.inf)

    def _reject(self, candidacy: OwnCandidacy, error: Exception) -> None:
        if candidacy.held_count():
            return
        if candidacy.has_joined:
            _log.warning("this member is no longer a candidate in shard group %s: %s", candidacy.topic.name, error)
        if candidacy.submission is not None:
            self.sender.mark_changed()
        self._remove(candidacy)
        candidacy.finish(error)

    def _remove(self, candidacy: OwnCandidacy) -> None:
        self.candidacies.remove(candidacy)
        self._topics.release(candidacy.topic)

    def _finish_ending(self, sequence: float) -> None:
        for candidacy in [it for it, omitted_from in self._ending.items() if omitted_from <= sequence]:
            del self._ending[candidacy]
            candidacy.finish()

    # ---- interruptions ----

    def interrupt(self, reason: str) -> None:
        """Loses every shard, and withdraws the candidacies until they can be submitted again."""
        for candidacy in self.candidacies:
            if (submission := candidacy.submission) is not None:
                self.sender.mark_changed()
                is_on_purpose = reason == "left" or submission.is_withdrawing or candidacy.is_ending
                if candidacy.ends_by_failure(submission) or not is_on_purpose:
                    self.failed.add(submission.number, self.sender.next_sequence)
                for shard in candidacy.interrupt(reason):
                    self.lost.on_lost(shard)

    def cancel_update(self) -> None:
        self.sender.cancel()
        self.failed.clear()

    def on_removed(self, reason: str) -> None:
        """Interrupts the candidacies after the seeds have dropped this member's record, so that no update is needed."""
        self.interrupt(reason)
        self.cancel_update()
        self._finish_ending(math.inf)

    def stop(self) -> None:
        """Ends every candidacy for good, because the member leaves or exits. Only failures still need an update."""
        self.interrupt("left")
        if self.failed:
            self.sender.expedite()
        else:
            self.sender.cancel()
        self.lost.clear()
        for candidacy in [*self._ending, *self.candidacies]:
            candidacy.finish(LeftError())
        self._ending.clear()
        for candidacy in list(self.candidacies):
            self._remove(candidacy)

    # ---- time ----

    def poll_lease(self) -> None:
        """Records the lease that the member has just published. One that begins or ends interrupts the candidacies."""
        has_changed = self.lost.record_lease(self._lease.until)
        if has_changed or any(it.submission and it.submission.has_lapsed for it in self.candidacies):
            self.interrupt("lease_lapsed")

    def poll(self, own: MemberId | None, hands_over: bool) -> None:
        """Follows the groups' topics, and submits or withdraws the candidacies.

        `own` is None while the member rejoins. If `hands_over`, it gives up its shards and takes no others.
        """
        needs_lease = any(self._topics.needs_lease(it.topic) for it in self.candidacies)
        self.lacks_lease = needs_lease and not self.lost.has_lease
        if self.lacks_lease:
            self.interrupt("lease_lapsed")
        self.pauses.poll(time.monotonic())
        is_dispossessed = False
        for candidacy in self.candidacies:
            submission = candidacy.submission
            self._count_end(candidacy)
            if candidacy.poll_pauses() and submission is not None and self._has_sent_failures:
                self.sender.mark_changed()
            if candidacy.poll_hand_over(hands_over):
                self.sender.mark_changed()
                if submission and candidacy.submission is None and candidacy.ends_by_failure(submission):
                    self.failed.add(submission.number, self.sender.next_sequence)
                    self.pauses.on_handed_over(candidacy.topic.name, time.monotonic())
            if own is not None:
                is_dispossessed |= not self._follow(candidacy, own)
                if not hands_over:
                    self._submit(candidacy)
        if is_dispossessed:
            # The topic has overtaken the change that removes this member.
            self.interrupt("removed")
        for candidacy in [it for it in self.candidacies if it.is_ending and not it.held_count()]:
            self._remove(candidacy)
            if own is not None and self.sender.due_at() < math.inf:
                self.sender.mark_changed()
                self._ending[candidacy] = self.sender.next_sequence
            else:
                candidacy.finish()
        self._warn_of_hanging_release()

    def due_at(self) -> float:
        """Returns when the next pause of a shard, a group or a refused candidacy ends."""
        return min([self.pauses.delay_due_at(), *(candidacy.due_at() for candidacy in self.candidacies)])

    def _count_end(self, candidacy: OwnCandidacy) -> None:
        """Counts the end of `candidacy` toward a pause of its group, if the program has just ended it."""
        accepted_at, submission = candidacy.accepted_at, candidacy.submission
        if accepted_at is None or not candidacy.is_ending:
            return
        candidacy.accepted_at, group, now = None, candidacy.topic.name, time.monotonic()
        self.pauses.remove_expired(now)
        self.pauses.on_started(group, accepted_at)
        self.pauses.on_stopped(group, now - (candidacy.granted_at or accepted_at))
        has_failed = submission is not None and candidacy.ends_by_failure(submission)
        if has_failed and not self.pauses.overlaps_last_end(group, accepted_at):
            self.pauses.count_end(group, now)
            self.pauses.count_slow_failure(group, candidacy.granted_at or accepted_at, now, candidacy.first_token)
        elif not has_failed:
            self.pauses.restart_slow_count(group)

    def _follow(self, candidacy: OwnCandidacy, own: MemberId) -> bool:
        """Returns False if the seeds have taken a shard from the candidacy."""
        state = self._topics.state(candidacy.topic)
        outcome = None if state is None else candidacy.follow(own, state, self._lease if self.lost.has_lease else None)
        # The seeds accept that a candidacy declines a shard only while it is the owner, so it must say so again.
        if outcome == "record_changed" or (outcome == "declines_due" and self._has_sent_failures):
            self.sender.mark_changed()
        return outcome != "dispossessed"

    def _submit(self, candidacy: OwnCandidacy) -> None:
        group = candidacy.topic.name
        if group in self.pauses.paused:
            state = self._topics.state(candidacy.topic)
            if state is not None:
                table = state.content
                self.pauses.end_slow_pauses(lambda it, token: it == group and not has_steady_owner(table, token))
            is_vacant = state is not None and has_vacancy(state.content)
            if not candidacy.has_joined and self.pauses.delays(group, time.monotonic(), is_vacant):
                return
        # Without a push from a connected seed, the member cannot know whether it needs a lease.
        may_submit = not self.lacks_lease and self._topics.needs_lease(candidacy.topic) is not None
        if may_submit and candidacy.submission is None and not candidacy.is_ending and candidacy.retry_at is None:
            self._last_number += 1
            candidacy.submission = Submission(self._last_number, self.sender.next_sequence)
            self.sender.mark_changed()

    def conditions(self) -> dict[Kind, bool]:
        """Returns each health warning of the candidacies, with whether it applies now."""
        return {
            Kind.CANNOT_OWN_SHARDS: bool(self.candidacies) and self.lacks_lease,
            Kind.RELEASE_HANGS: self._is_hanging,
            Kind.SHARD_FAILING: any(it.pauses.paused for it in self.candidacies),
            Kind.CANDIDACY_REFUSED: any(it.is_refused for it in self.candidacies),
        }

    def _warn_of_hanging_release(self) -> None:
        was_hanging, self._is_hanging = self._is_hanging, False
        for candidacy in self.candidacies:
            requested = {} if candidacy.submission is None else candidacy.submission.requested
            shard = next(iter(requested), None)
            if shard is not None and time.monotonic() - requested[shard] >= RELEASE_WARNING_AFTER:
                self._is_hanging = True
                if not was_hanging:
                    text = "the program has kept shard %d of %s for over %g s since the request to release it"
                    _log.warning(text, shard, candidacy.topic.name, RELEASE_WARNING_AFTER)

    def poll_update(self, own: MemberId, allows_failures: bool, send: Callable[[signing.Request, int], None]) -> float:
        """Sends the update if it is due, with its attempt number. Returns when the next one is."""
        if self.lost:
            return math.inf
        if time.monotonic() >= self.sender.due_at():
            if self._has_sent_failures and not allows_failures:
                self.sender.mark_changed()
            attempt, sequence, current = self.sender.take(lambda: self._record(allows_failures))
            self._has_sent_failures = current.kind == FAILING
            send(signing.set_record(own, sequence, current), attempt)
        return self.sender.due_at()

    def _record(self, allows_failures: bool) -> Record:
        items: list[wire.Json] = []
        room = RELEASES_PER_UPDATE_MAX
        for candidacy in self.candidacies:
            if candidacy.submission is not None:
                items.append(candidacy.item(candidacy.submission, room))
                room -= len(items[-1]["released"])
        items.sort(key=lambda item: item["number"])
        return record(items, self._declined(), self.failed.numbers()) if allows_failures else record(items, [], [])

    def _declined(self) -> list[tuple[int, list[int]]]:
        """Beyond the limit, the seeds grant a declined shard again, and the candidacy holds it back."""
        declined, room = [], DECLINED_SHARDS_MAX
        for candidacy in self.candidacies:
            if candidacy.number is not None and (shards := sorted(candidacy.pauses.paused)[:room]):
                declined.append((candidacy.number, shards))
                room -= len(shards)
        return sorted(declined)
