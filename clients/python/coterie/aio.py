"""The API for programs with `asyncio`. Its calls that wait are coroutines. The values are those of `coterie`."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator, Callable, Mapping
from typing import Any, Literal, TypeVar, overload

from . import _base, _exit, _native
from ._base import COMMIT_TIMEOUT
from ._catalog import Catalog, Health, ServiceInstance
from ._loop import share_loop, wait
from ._options import HAND_OVER_TIMEOUT, LEASE_MAX, ChangeSource, Network, Options, Seeds, SocketPath, Token
from ._shards import ShardOwners, Shards
from ._values import Content, Leader, Message, Missed, ShardEvent
from ._view import Change
from ._waiting import Call

__all__ = [
    "Candidacy",
    "Election",
    "Leadership",
    "Member",
    "Message",
    "Messages",
    "Missed",
    "OwnerChanges",
    "Shard",
    "ShardEvents",
    "ShardGroup",
    "join",
]

_Fields = TypeVar("_Fields")
_Item = TypeVar("_Item")

_guards: set[AsyncGenerator[None, None]] = set()
"""A loop also closes a generator that is garbage collected, so this keeps those of the running members."""


async def join(
    address: str = "127.0.0.1:0",
    *,
    seeds: Seeds,
    token: Token = None,
    timeout: float | None = None,
    tags: Mapping[str, str] | None = None,
    leases: bool = False,
    lease: float | None = None,
    fast_detection: bool = False,
    hand_over_timeout: float = HAND_OVER_TIMEOUT,
    pause_tolerance: float | None = None,
    accept_changes_from: ChangeSource | None = None,
    witness: SocketPath | None = None,
    network: Network = "default",
    failure_timeout: float | None = None,
) -> Member:
    """Joins a cluster, and returns the member. `coterie.join` describes the arguments and the errors.

    The member leaves when `asyncio.run` ends, after that has cancelled the program's tasks.
    """
    options = Options(
        address=address,
        seeds=seeds,
        token=token,
        timeout=timeout,
        tags=tags,
        hand_over_timeout=hand_over_timeout,
        lease=LEASE_MAX if leases and lease is None else lease,
        pause_tolerance=pause_tolerance,
        accept_changes_from=accept_changes_from,
        witness=witness,
        network=network,
        failure_timeout=failure_timeout,
    )
    joining = _base.Joining(options)
    member = Member(await wait(joining.admission))
    try:
        await anext(member._guard)
        await wait(joining.settling(member))
    except BaseException:
        await member.leave()
        raise
    return member


class _Items(AsyncIterator[_Item]):
    """Unlike a generator, it survives a cancellation, and several tasks can read it."""

    def __init__(self, reader: _native.Reader[_Fields], convert: Callable[[_Fields], _Item]) -> None:
        self._reader: _native.Reader[Any] = reader
        self._convert: Callable[[Any], _Item] = convert

    async def __anext__(self) -> _Item:
        if (fields := await wait(Call(self._reader.next()))) is None:
            raise StopAsyncIteration
        return self._convert(fields)


class Member(_base.Member):
    """This program as a member of a cluster. It runs on a native thread, which no Python code can stall."""

    def __init__(self, native: _native.Member) -> None:
        super().__init__(native)
        self._guard = self._leave_with_loop()

    async def _leave_with_loop(self) -> AsyncGenerator[None, None]:
        """Leaves when it is closed. `asyncio.run` closes the unfinished asynchronous generators after the tasks."""
        _guards.add(self._guard)
        try:
            yield
        finally:
            _guards.discard(self._guard)
            await self._leave()

    async def _leave(self) -> None:
        if not self._native.is_inherited():
            await wait(Call(self._native.leave()))
            _exit.remove(self._native)

    def changes(self, *, updates: bool = False) -> AsyncIterator[Change]:
        """Iterates over the changes of the view from now on. With `updates`, it also yields changes of tags."""
        return _Items(self._native.changes(bool(updates)), self._change_of)

    async def set_tags(self, tags: Mapping[str, str], timeout: float | None = COMMIT_TIMEOUT) -> int:
        """Replaces all of this member's tags, waits for the commit, and returns the epoch of a view that has them."""
        return await wait(self._set_tags(tags, timeout))

    @overload
    def messages(self, *, binary: Literal[False] = False) -> Messages[str]: ...
    @overload
    def messages(self, *, binary: Literal[True]) -> Messages[bytes]: ...
    @overload
    def messages(self, *, binary: bool) -> Messages[Any]: ...

    def messages(self, *, binary: bool = False) -> Messages[Any]:
        """Iterates over the broadcasts of the other members from now on.

        It yields text, and counts other payloads and all losses in `missed`. With `binary`, it yields all as bytes.
        """
        return Messages(self._native.messages(bool(binary)))

    async def broadcast(self, content: str | bytes, timeout: float | None = None) -> None:
        """Queues text or bytes for all other members.

        The call waits while a link is congested or the member rejoins. After `timeout` seconds it sends nothing.
        """
        await share_loop()
        await wait(self._broadcast(content, timeout))

    async def inactive(self, timeout: float | None = None) -> bool:
        """Waits until this member holds no lease. Returns False if it still holds one after `timeout` seconds."""
        return await wait(self._inactive(timeout))

    def election(self, name: str) -> Election:
        """Returns the election with this name, in which this member can campaign or follow the leader."""
        return Election(self, name)

    def shard_group(self, name: str, shards: int) -> ShardGroup:
        """Returns the shard group with this name. All its users must give the same number of `shards`."""
        return ShardGroup(self, name, shards)

    def shards(self, shards: Shards) -> ShardEvents:
        """Iterates over the hashed shards that this member gains and loses, starting with those that it owns now."""
        return ShardEvents(self._shard_events(shards))

    def catalog_changes(self) -> AsyncIterator[Catalog]:
        """Iterates over the current catalog and each later one. A slow reader gets only the latest."""
        return _Items(self._native.catalog_changes(), self._catalog_of)

    async def register(self, instance: ServiceInstance, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Registers an instance in place of any with the same ID, and waits for the commit."""
        await wait(self._register(instance, timeout))

    async def deregister(self, id: str, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Removes a registered instance, if this member has one with this ID, and waits for the commit."""
        await wait(self._deregister(id, timeout))

    async def set_instance_health(
        self, id: str, health: Health, timeout: float | None = COMMIT_TIMEOUT, *, reason: str | None = None
    ) -> None:
        """Sets the health of a registered instance, and waits for the commit. All members can read the `reason`."""
        await wait(self._set_instance_health(id, health, timeout, reason))

    async def set_instance_draining(self, id: str, draining: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets maintenance mode for one registered instance, and waits for the commit."""
        await wait(self._set_instance_draining(id, draining, timeout))

    async def set_draining(self, draining: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets maintenance mode, in which none of this member's instances is available, and waits for the commit.

        A draining member also hands over its shards in shard groups. The call does not wait for their release.
        """
        await wait(self._set_draining(draining, timeout))

    async def leave(self) -> None:
        """Leaves gracefully. A repeated call, or one in a forked child, does nothing.

        The member first waits for the release of its shards, for at most `hand_over_timeout`. If the call is
        cancelled, the leave continues in the background.
        """
        await self._leave()
        # A generator that is closing already must not be closed again.
        if self._guard in _guards:
            await self._guard.aclose()

    close = leave

    async def __aenter__(self) -> Member:
        return self

    async def __aexit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._end_block(error)
        await self.leave()


class Messages(_base.Messages, AsyncIterator[Message[Content]]):
    """The broadcasts of the other members. The iteration ends when this member leaves."""

    async def __anext__(self) -> Message[Content]:
        await share_loop()
        if not isinstance(item := _base.item_of(await wait(Call(self._native.next(False)))), Message):
            raise StopAsyncIteration
        return item

    async def next_or_missed(self, timeout: float | None = None) -> Message[Content] | Missed | None:
        """Returns the next message or notice of a loss, or None after the member has left.

        A notice does not wait for another message, and its count is not repeated in `missed`. After `timeout` seconds
        the call raises `DeadlineError`.
        """
        await share_loop()
        return _base.item_of(await wait(self._next_or_missed(timeout)))


class Election(_base.Election):
    """A named election. Candidates lead in the order of their campaigns, and a later one never displaces a leader."""

    async def campaign(self, timeout: float | None = None) -> Leadership:
        """Waits until this member leads. A timeout raises `DeadlineError` and ends the campaign, as cancelling does."""
        return Leadership(self._member, await wait(self._campaign(timeout)))

    def watch(self) -> AsyncIterator[Leader | None]:
        """Iterates over the current leader and each later one. It can skip a leader that led briefly."""
        return _Items(self._native.watch(), lambda item: _base.leader_of(item[0]))


class Leadership(_base.Leadership):
    """This member's leadership of an election. Leaving the `async with` block resigns, but dropping it does not."""

    async def lost(self, timeout: float | None = None) -> str | None:
        """Waits until the leadership ends and returns the reason, or None if it lasts for `timeout` seconds.

        The reason is `resigned`, `left`, `drained`, `removed`, `lease_lapsed` or `cluster_changed`.
        """
        return await wait(self._lost(timeout))

    async def resign(self, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Ends the leadership at once, and waits for the commit. Stop the leader's work first."""
        await wait(self._resign(timeout))

    async def __aenter__(self) -> Leadership:
        return self

    async def __aexit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._end_block(error)


class ShardGroup(_base.ShardGroup):
    """A named group of shards, which the seeds spread evenly over its candidates."""

    async def join(self, timeout: float | None = None) -> Candidacy:
        """Makes this member a candidate, and waits for the commit. Each call starts a separate candidacy.

        The call also waits while the member drains, or lacks a lease. A timeout raises
        `DeadlineError` and withdraws, as cancelling does.
        """
        return Candidacy(self, await wait(self._join(timeout)))

    async def watch(self, timeout: float | None = None) -> OwnerChanges:
        """Subscribes to the owners of the shards, and waits until the seeds have sent them."""
        return OwnerChanges(self, await wait(self._watch(timeout)))


class Candidacy(_base.Candidacy, AsyncIterator["Shard"]):
    """Iterates over the shards that the seeds grant to this member, until it withdraws or leaves.

    Leaving the `async with` block withdraws without waiting. If an error leaves the block, the seeds record a failure.
    """

    async def next(self, timeout: float | None = None) -> Shard | None:
        """Waits for the next shard. Returns None once the candidacy has ended, and raises `DeadlineError` on a timeout.

        It raises `RejectedError` if the token no longer allows the candidacy. Each shard goes to one caller.
        """
        shard = await wait(self._next(timeout))
        return None if shard is None else Shard(self._member, shard)

    async def __anext__(self) -> Shard:
        if (shard := await self.next()) is None:
            raise StopAsyncIteration
        return shard

    async def withdraw(self, timeout: float | None = None) -> None:
        """Requests the release of all shards, and waits until they are released and the seeds have ended the candidacy.

        After a `DeadlineError`, the withdrawal continues in the background.
        """
        await wait(self._withdraw(timeout))

    async def __aenter__(self) -> Candidacy:
        return self

    async def __aexit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._end_block(error)


class Shard(_base.Shard):
    """This member's ownership of one shard. Leaving the `async with` block releases it, but dropping it does not.

    Finish the work in progress when a release is requested, and abort it on a loss. Release a lost shard too.
    """

    async def release_requested(self, timeout: float | None = None) -> bool:
        """Waits until `is_release_requested` is true. Returns False if it is still false after `timeout` seconds."""
        return await wait(self._release_requested(timeout))

    async def lost(self, timeout: float | None = None) -> str | None:
        """Waits until the ownership ends and returns the reason, or None if it lasts for `timeout` seconds.

        The reason is `released`, `left`, `removed`, `lease_lapsed` or `cluster_changed`.
        """
        return await wait(self._lost(timeout))

    async def __aenter__(self) -> Shard:
        return self

    async def __aexit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._end_block(error)


class OwnerChanges(_base.OwnerChanges, AsyncIterator[ShardOwners]):
    """Iterates over the current owners of a group's shards and each later state. A slow reader gets only the latest.

    The subscription ends with `close`, with the `async with` block, or when the object is garbage collected.
    """

    async def __anext__(self) -> ShardOwners:
        if (owners := await wait(Call(self._native.next()))) is None:
            raise StopAsyncIteration
        return ShardOwners(self._shards, owners)

    async def __aenter__(self) -> OwnerChanges:
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()


class ShardEvents(_base.ShardEvents, AsyncIterator[ShardEvent]):
    """The shards that a member gains and loses. When the member leaves, it loses all of them and the iteration ends."""

    async def __anext__(self) -> ShardEvent:
        if (event := await wait(Call(self._native.next()))) is None:
            raise StopAsyncIteration
        return ShardEvent(*event)
