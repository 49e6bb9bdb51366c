"""Shard groups, for programs with asyncio."""

from __future__ import annotations

import weakref
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from ..errors import DeadlineError, LeftError, RejectedError
from ..failures import is_failure
from ..options import check_name
from ..shards import Shards
from ..topics import TopicState
from ..waiting import Signal
from .candidacy import HeldShard, OwnCandidacy
from .handles import MemberLink, ShardHandle
from .table import GROUP_SHARDS_MAX, KIND, ShardOwners, Table, group_topic

if TYPE_CHECKING:
    from ..features import Features


class ShardGroup:
    """A named group of shards, which the seeds spread evenly over its candidates.

    They move a shard only after its owner has released or lost it.
    """

    def __init__(self, member: Features, name: str, shards: int) -> None:
        check_name("shard group", name)
        if type(shards) is not int or not 1 <= shards <= GROUP_SHARDS_MAX:
            raise ValueError(f"shard group {name} must have between 1 and {GROUP_SHARDS_MAX} shards, not {shards!r}")
        self._member = member
        self._shards = shards
        self.name = name

    async def join(self, timeout: float | None = None) -> Candidacy:
        """Makes this member a candidate, and waits for the commit. Each call starts a separate candidacy.

        The call also waits while the member drains, or lacks a lease that the seeds require. A timeout raises
        `DeadlineError` and withdraws, as cancelling does. If the seeds grant leases, the member holds one from now on.
        """
        extension = self._member._require_running("`shard_group`", KIND.version)
        if extension.hand_over_until is not None:
            raise LeftError
        candidacy, link = extension.candidacies.join(self.name, self._shards), MemberLink(self._member)
        try:
            extension.request_leases()
            extension.poll()
            await extension.signal.wait_for(lambda: candidacy.has_joined or candidacy.has_ended, timeout)
            if candidacy.error is not None:
                raise candidacy.error
            if not candidacy.has_joined:
                raise DeadlineError(f"could not join shard group {self.name} within {timeout} s: {self._obstacle()}")
        except BaseException:
            candidacy.is_ending = True
            extension.poll()
            raise
        return Candidacy(link, candidacy)

    def _obstacle(self) -> str:
        extension, seeds = self._member._extension, self._member._describe_seeds()
        if extension.services.is_draining:
            return "this member is draining"
        if self.name in extension.candidacies.pauses.paused:
            return "this member delays its new candidacies, because they keep failing"
        if extension.candidacies.lacks_lease:
            return f"this member has no lease; check that all seeds run with --lease: {seeds}"
        return seeds

    async def watch(self, timeout: float | None = None) -> OwnerChanges:
        """Subscribes to the owners of the shards, and waits until the seeds have sent them.

        The member need not be a candidate. Keep the result for all lookups, because the seeds push only the changes.
        """
        extension = self._member._require_running("`shard_group`", KIND.version)
        changes = OwnerChanges(MemberLink(self._member), self.name, self._shards)
        try:
            extension.poll()
            await extension.signal.wait_for(lambda: changes._state() or extension.unsupported(KIND), timeout)
            self._check_first_state(changes._state(), timeout)
        except BaseException:
            changes.close()
            raise
        return changes

    def _check_first_state(self, state: TopicState[Table] | None, timeout: float | None) -> None:
        extension = self._member._extension
        if extension.signal.has_ended:
            raise LeftError
        if state is None:
            cause = self._member._describe_seeds()
            raise extension.unsupported(KIND) or DeadlineError(
                f"the seeds did not send the owners of shard group {self.name} within {timeout} s: {cause}"
            )
        if len(state.content) != self._shards and any(state.content):
            raise RejectedError(
                f"shard group {self.name} has {len(state.content)} shards, but this member expects {self._shards}"
            )


class Candidacy(AsyncIterator["Shard"]):
    """Iterates over the shards that the seeds grant to this member, until it withdraws or leaves.

    The candidacy outlasts lost shards: after a removal, a lapsed lease or a drain, it gets new ones. Leaving the
    `async with` block withdraws without waiting. If an error leaves the block, the seeds record a failure.
    """

    def __init__(self, link: MemberLink, candidacy: OwnCandidacy) -> None:
        self._link = link
        self._candidacy = candidacy

    async def next(self, timeout: float | None = None) -> Shard | None:
        """Waits for the next shard. Returns None once the candidacy has ended, and raises `DeadlineError` on a timeout.

        It raises `RejectedError` if the seeds reject the candidacy for good when it starts again. After a refusal of
        its number of shards, or for a limit, the candidacy keeps retrying instead. Cancelling loses no shard.
        """
        taken: list[HeldShard] = []

        def take() -> bool:
            if (shard := self._link.take(self._candidacy)) is not None:
                taken.append(shard)
            return bool(taken) or self._candidacy.has_ended

        await self._link.extension.signal.wait_for(take, timeout)
        if taken:
            return Shard(self._link, taken[0])
        self._check_end(timeout)
        return None

    def _check_end(self, timeout: float | None) -> None:
        """Raises unless a wait for a shard has ended because of a withdrawal or a leave."""
        candidacy = self._candidacy
        if not candidacy.has_ended:
            raise DeadlineError(f"the seeds granted no further shard of {candidacy.topic.name} within {timeout} s")
        if candidacy.error is not None and not isinstance(candidacy.error, LeftError):
            raise candidacy.error

    async def __anext__(self) -> Shard:
        if (shard := await self.next()) is None:
            raise StopAsyncIteration
        return shard

    async def withdraw(self, timeout: float | None = None) -> None:
        """Requests the release of all shards, and waits until they are released and the seeds have ended the candidacy.

        After a `DeadlineError` or a cancellation, the withdrawal continues in the background.
        """
        self._link.lifetime.check()
        candidacy, extension = self._candidacy, self._link.extension
        candidacy.record_outcome(has_failed=False)
        candidacy.is_ending = True
        extension.poll()
        if not await extension.signal.wait_for(lambda: candidacy.has_ended, timeout):
            held = candidacy.held_count()
            cause = f"the program has not released {held} of its shards" if held else "the seeds have not committed it"
            raise DeadlineError(f"could not withdraw from {candidacy.topic.name} within {timeout} s: {cause}")
        if candidacy.error is not None:
            raise candidacy.error

    async def __aenter__(self) -> Candidacy:
        return self

    async def __aexit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._link.withdraw(self._candidacy, error)


class Shard(ShardHandle):
    """This member's ownership of one shard. Leaving the `async with` block releases it.

    Finish the work in progress when a release is requested, and abort it on a loss. Release a lost shard too.
    """

    def __init__(self, link: MemberLink, held: HeldShard) -> None:
        super().__init__(link, held)
        # The member's own signal would wake the tasks of all shards for each ping.
        self._signal = Signal()
        held.wakers.append(self._signal.notify)

    async def release_requested(self, timeout: float | None = None) -> bool:
        """Waits until `is_release_requested` is true. Returns False if it is still false after `timeout` seconds."""
        return await self._signal.wait_for(self.is_release_requested, timeout)

    async def lost(self, timeout: float | None = None) -> str | None:
        """Waits until the ownership ends and returns the reason, or None if it lasts for `timeout` seconds.

        The reason is `released`, `left`, `removed`, `lease_lapsed` or `cluster_changed`.
        """
        await self._signal.wait_for(lambda: not self.is_owner(), timeout)
        return self._held.loss

    async def __aenter__(self) -> Shard:
        return self

    async def __aexit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._link.release(self._held, is_failure(error))


class OwnerChanges(AsyncIterator[ShardOwners]):
    """Iterates over the current owners of a group's shards and each later state. A slow reader gets only the latest.

    The subscription ends with `close`, with the `async with` block, or when the object is garbage collected.
    """

    def __init__(self, link: MemberLink, name: str, shards: int) -> None:
        topic, topics = group_topic(name), link.extension.topics
        topics.watch(topic)
        self._link = link
        self._topic = topic
        self._shards = Shards(shards)
        self._last: TopicState[Table] | None = None
        self._unwatch = weakref.finalize(self, link.post, lambda: topics.unwatch(topic))

    def _has_ended(self) -> bool:
        self._link.lifetime.check()
        return self._link.extension.signal.has_ended or not self._unwatch.alive

    def _state(self) -> TopicState[Table] | None:
        return None if self._has_ended() else self._link.extension.topics.state(self._topic)

    def current(self) -> ShardOwners:
        """Returns the owners that this member last learned of. After `close` or a leave, it knows none."""
        return ShardOwners(self._shards, self._state())

    async def __anext__(self) -> ShardOwners:
        await self._link.extension.signal.wait_for(lambda: self._has_ended() or self._state() not in (None, self._last))
        if (state := self._state()) is None:
            raise StopAsyncIteration
        self._last = state
        return ShardOwners(self._shards, state)

    def close(self) -> None:
        """Ends the subscription and the iteration."""
        self._unwatch()

    async def __aenter__(self) -> OwnerChanges:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()
