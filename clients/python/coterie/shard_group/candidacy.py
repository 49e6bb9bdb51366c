"""One candidacy of a member: its number at the seeds, and the shards that it holds under that number."""

from __future__ import annotations

import itertools
import logging
import math
import time
from collections import OrderedDict
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import Literal

from .. import wire
from ..lease import Lease
from ..pauses import Pauses
from ..topics import TopicState
from ..view import MemberId
from .table import Table, group_topic

RETRY_DELAY = (0.25, 5.0)
"""The first and the longest delay, in seconds, before a refused candidacy is submitted again."""

_log = logging.getLogger("coterie")


@dataclass(eq=False)
class Submission:
    """The state of a candidacy under one number."""

    number: int
    listed_from: int
    """The sequence number of the first update that lists this number."""
    is_withdrawing: bool = False
    was_declining: bool = False
    """Whether the candidacy declined a shard when the hand-over began."""
    has_lapsed: bool = False
    """Whether a caller has found the lease expired. Any thread may set it."""
    followed: int = 0
    """The epoch of the topic when it was last compared with the shards below."""
    held: dict[int, HeldShard] = field(default_factory=dict)
    requested: dict[int, float] = field(default_factory=dict)
    """The held shards whose release is requested, each with the time of the request, oldest first."""
    released: dict[int, int] = field(default_factory=dict)
    """The released shards that the topic still assigns to this number, each with its token."""
    failed: set[int] = field(default_factory=set)
    """Those of them that the program has released without a request, and because of a failure."""
    has_filled_update: bool = False
    """Whether its releases took the last room in the last update, so that others may wait."""

    def release(self, shard: HeldShard) -> bool:
        """Gives up a shard, and returns whether it was held."""
        if self.held.get(shard.index) is not shard:
            return False
        del self.held[shard.index]
        self.requested.pop(shard.index, None)
        self.released[shard.index] = shard.token
        return True


@dataclass(eq=False)
class HeldShard:
    """One ownership of a shard. Any thread may read it and end it."""

    submission: Submission = field(repr=False)
    member: MemberId
    index: int
    token: int
    lease: Lease | None
    """The lease on which the ownership depends, if any."""
    is_release_requested: bool = False
    taken_at: float = math.inf
    """When the program took the shard."""
    loss: str | None = None
    """Why the ownership ended."""
    wakers: list[Callable[[], None]] = field(default_factory=list)
    """The event loop calls these after each change."""

    def is_owned(self) -> bool:
        """Reads the clock itself, so it is correct while the event loop is stalled. A false result is final."""
        if self.loss is None and self.lease is not None and not self.lease.remaining():
            self.end("lease_lapsed")
            self.submission.has_lapsed = True
        return self.loss is None

    def end(self, reason: str) -> None:
        self.loss = self.loss or reason

    def wake(self) -> None:
        for waker in list(self.wakers):
            waker()


class OwnCandidacy:
    """Other threads may call `take_offer` and `record_outcome`. The other methods belong to the event loop."""

    def __init__(self, group: str, shards: int) -> None:
        self.topic = group_topic(group)
        self.shards = shards
        self.has_joined = False
        """Whether the seeds have accepted it under any number."""
        self.is_ending = False
        """Whether the program has withdrawn it."""
        self.has_failed: bool | None = None
        """Whether the program ends it by a failure, or None while the program has not ended it."""
        self.has_ended = False
        self.error: Exception | None = None
        """Why it has ended, unless it was withdrawn."""
        self.submission: Submission | None = None
        """None until it can be submitted, and after an interruption or a hand-over."""
        self.offers: OrderedDict[int, HeldShard] = OrderedDict()
        """The held shards that the program has not taken. The thread that removes one must release it or pass it on."""
        self.pauses: Pauses[int] = Pauses(f"the program has released shard %s of {group} without a request")
        """The candidacy declines the paused shards. The counts outlast a number."""
        self._held_back: dict[int, HeldShard] = {}
        """The held shards that become offers when their pauses end."""
        self.accepted_at: float | None = None
        """When the seeds first accepted it, until its end is counted."""
        self.granted_at: float | None = None
        """When it got its first shard."""
        self.first_token = 0
        """The fencing token of that shard."""
        self.retry_at: float | None = None
        """Until when it is not submitted, after a refusal."""
        self._retry_delay = 0.0
        """The last delay since the seeds accepted it, or 0."""

    @property
    def number(self) -> int | None:
        return None if self.submission is None else self.submission.number

    def held_count(self) -> int:
        return 0 if self.submission is None else len(self.submission.held)

    def finish(self, error: Exception | None = None) -> None:
        self.error, self.has_ended = error, True

    def record_outcome(self, has_failed: bool) -> None:
        """Records why the program ends the candidacy. The first call counts."""
        if self.has_failed is None:
            self.has_failed = has_failed

    def ends_by_failure(self, submission: Submission) -> bool:
        """Returns whether the end of `submission` is a failure even without an interruption."""
        return bool(self.has_failed or self.pauses.paused or submission.was_declining)

    def take_offer(self) -> HeldShard | None:
        try:
            shard = self.offers.popitem(last=False)[1]
        except KeyError:
            return None
        shard.taken_at = time.monotonic()
        return shard

    def _take_back(self, shard: HeldShard) -> bool:
        """Keeps a shard from the program. Returns False if the program has already taken it."""
        return (self.offers.pop(shard.index, None) or self._held_back.pop(shard.index, None)) is not None

    def on_released(self, shard: HeldShard, has_failed: bool) -> None:
        """Counts the program's release of a shard that was held under the current number."""
        now = time.monotonic()
        self.pauses.on_stopped(shard.index, now - shard.taken_at)
        if shard.loss == "released" and not shard.is_release_requested and not self.is_ending:
            self.pauses.count_end(shard.index, now)
            if has_failed:
                shard.submission.failed.add(shard.index)
                self.pauses.count_slow_failure(shard.index, shard.taken_at, now)
            else:
                self.pauses.restart_slow_count(shard.index)

    def on_accepted(self) -> None:
        if self._retry_delay:
            _log.info("this member is a candidate in shard group %s again", self.topic.name)
        if not self.has_joined:
            self.accepted_at = time.monotonic()
        self.has_joined, self._retry_delay = True, 0.0

    @property
    def is_refused(self) -> bool:
        return self._retry_delay > 0

    def retry_later(self, error: Exception) -> None:
        """Ends the current number, which the seeds have refused for a cause that can pass."""
        if not self._retry_delay:
            _log.warning("the candidacy in shard group %s is refused, and keeps retrying: %s", self.topic.name, error)
        self._retry_delay = min(max(2 * self._retry_delay, RETRY_DELAY[0]), RETRY_DELAY[1])
        self.submission, self.retry_at = None, time.monotonic() + self._retry_delay

    def poll_pauses(self) -> bool:
        """Ends the pauses that are over, and returns whether the candidacy declines fewer shards."""
        now = time.monotonic()
        if self.retry_at is not None and now >= self.retry_at:
            self.retry_at = None
        ended = self.pauses.poll(now)
        self.offers.update({index: self._held_back.pop(index) for index in ended if index in self._held_back})
        return bool(ended)

    def due_at(self) -> float:
        """Returns when `poll_pauses` is due."""
        return min(self.pauses.due_at, math.inf if self.retry_at is None else self.retry_at)

    def interrupt(self, reason: str) -> list[HeldShard]:
        """Ends the current number, and returns the lost shards that the program has taken."""
        submission, self.submission = self.submission, None
        if submission is None:
            return []
        held, submission.held, submission.requested = list(submission.held.values()), {}, {}
        for shard in held:
            self.pauses.on_stopped(shard.index, time.monotonic() - shard.taken_at)
            shard.end(reason)
            shard.wake()
        if held:
            _log.info("%s lost %d shards of %s: %s", held[0].member.address, len(held), self.topic.name, reason)
        return [shard for shard in held if not self._take_back(shard)]

    def poll_hand_over(self, hands_over: bool) -> bool:
        """Starts a hand-over of all shards if it is due, and ends the number after it. Returns whether that happened.

        A hand-over that has begun completes, because the seeds never take back a request.
        """
        submission = self.submission
        if submission is None:
            return False
        begins = (hands_over or self.is_ending) and not submission.is_withdrawing
        if begins:
            submission.is_withdrawing, submission.was_declining = True, bool(self.pauses.paused)
            self._request_release(submission, list(submission.held.values()))
        if submission.is_withdrawing and not submission.held:
            self.submission = None
            return True
        return begins

    def _request_release(self, submission: Submission, shards: Iterable[HeldShard]) -> bool:
        """Returns whether it has released a shard itself, because the program had not taken it."""
        now, has_released = time.monotonic(), False
        for shard in (it for it in shards if not it.is_release_requested):
            shard.is_release_requested, submission.requested[shard.index] = True, now
            if self._take_back(shard):
                has_released = submission.release(shard)
            shard.wake()
        return has_released

    def follow(
        self, own: MemberId, state: TopicState[Table], lease: Lease | None
    ) -> Literal["consistent", "record_changed", "declines_due", "dispossessed"]:
        """Passes the new grants and requests of the group's topic to the program.

        The result is `dispossessed` if the seeds no longer assign the candidacy a shard that it holds. It is
        `declines_due` if they have granted it a paused shard, or a pause has ended early.
        """
        submission = self.submission
        if submission is None or submission.followed == state.epoch:
            return "consistent"
        submission.followed, number = state.epoch, submission.number
        grants = {
            index: grant
            for index, grant in enumerate(state.content)
            if grant is not None and grant.number == number and grant.member == own
        }
        tokens = {index: grant.token for index, grant in grants.items()}
        if any(tokens.get(index) != shard.token for index, shard in submission.held.items()):
            return "dispossessed"
        pending = {index: token for index, token in submission.released.items() if tokens.get(index) == token}
        has_releases = len(pending) < len(submission.released) and submission.has_filled_update
        submission.released = pending
        submission.failed.intersection_update(pending)
        owned = {index for index, grant in enumerate(state.content) if grant} if self.pauses.paused else set()
        has_resumed = self.pauses.end_slow_pauses(lambda it, _: it not in pending and (it in grants or it not in owned))
        granted, requested = {}, []
        for index, grant in grants.items():
            if index in submission.held:
                if grant.is_release_requested:
                    requested.append(submission.held[index])
            elif index in pending:
                continue
            elif grant.is_release_requested or submission.is_withdrawing:
                # A shard that must go again at once starts no work.
                pending[index], has_releases = grant.token, True
            else:
                granted[index] = HeldShard(submission, own, index, grant.token, lease)
        if granted:
            self.on_accepted()
            if self.granted_at is None:
                self.granted_at, self.first_token = time.monotonic(), min(it.token for it in granted.values())
            submission.held.update(granted)
            self._offer(granted.values())
            _log.info("%s owns %d more shards of %s", own.address, len(granted), self.topic.name)
        has_releases |= self._request_release(submission, requested)
        if has_releases:
            return "record_changed"
        return "declines_due" if has_resumed or any(index in self._held_back for index in granted) else "consistent"

    def _offer(self, shards: Iterable[HeldShard]) -> None:
        now = time.monotonic()
        for shard in shards:
            self.pauses.on_started(shard.index, now)
            (self._held_back if shard.index in self.pauses.paused else self.offers)[shard.index] = shard

    def item(self, submission: Submission, room: int) -> wire.Json:
        """Returns the candidacy's item of the record, with at most `room` releases."""
        released = [[index, token] for index, token in itertools.islice(sorted(submission.released.items()), room)]
        submission.has_filled_update = len(released) == room > 0
        return {
            "number": submission.number,
            "group": self.topic.name,
            "shards": self.shards,
            "withdrawing": submission.is_withdrawing,
            "released": released,
        }
