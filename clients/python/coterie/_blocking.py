"""The API for programs without `asyncio`. Any thread or greenlet may use its objects."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, Literal, TypeVar, overload

from . import _base, _exit, _native
from ._base import COMMIT_TIMEOUT
from ._catalog import Catalog, Health, ServiceInstance
from ._options import HAND_OVER_TIMEOUT, LEASE_MAX, ChangeSource, Network, Options, Seeds, SocketPath, Token
from ._shards import ShardOwners, Shards
from ._values import Content, Leader, Message, Missed, ShardEvent
from ._view import Change
from ._waiting import Call, wait

_Fields = TypeVar("_Fields")
_Item = TypeVar("_Item")


def join(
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
    """Joins a cluster, and returns the member.

    Args:
        address: The `host:port` on which the member listens and at which the other nodes reach it.
        seeds: The `Path` of the seed list, its lines, or one string of addresses.
        token: The join token of a secure cluster, or the `Path` of its file, which the member then follows. If `seeds`
            is a `Path`, the default is the file `join.token` beside it.
        timeout: The time limit in seconds. Without it, the call retries until the seeds are available.
        tags: The member's first tags.
        leases: Whether the member asks for a lease as it joins. Otherwise its first campaign, candidacy or
            `is_active` asks.
        lease: Like `leases`, but for a lease of at most these seconds, from 0.2 to 60. A dead host's work moves
            after that time.
        fast_detection: Has no effect. The cluster always detects the member's failure as fast as that of a peer.
        hand_over_timeout: The seconds that a leave waits for the release of the member's shards.
        pause_tolerance: The seconds, up to 60, for which the member may be silent. By default the seeds decide.
        accept_changes_from: The hosts from which the member accepts `coterie drain`. The default is "anywhere" in a
            secure cluster, and otherwise "host".
        witness: The `--socket` of the host's peer. It declares that the member's work ends with this process, so the
            seeds do not wait for its lease after a crash. Do not pass it if another process may act on that lease.
        network: The `--network` of the other nodes: "default", "lan" or "wan".
        failure_timeout: The `--failure-timeout` of the other nodes in seconds, from 0.05 to 60. It overrides the value
            that `network` sets.

    Raises:
        ValueError: An argument is invalid, or the seeds reject the member permanently.
        OSError: A file is missing, or the address cannot be bound.
        DeadlineError: The timeout has passed.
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
    member = Member(wait(joining.admission))
    try:
        wait(joining.settling(member))
    except BaseException:
        member.leave()
        raise
    return member


class _Items(Iterator[_Item]):
    """Unlike a generator, it survives an exception such as `KeyboardInterrupt`, and several threads can read it."""

    def __init__(self, reader: _native.Reader[_Fields], convert: Callable[[_Fields], _Item]) -> None:
        self._reader: _native.Reader[Any] = reader
        self._convert: Callable[[Any], _Item] = convert

    def __next__(self) -> _Item:
        if (fields := wait(Call(self._reader.next()))) is None:
            raise StopIteration
        return self._convert(fields)


class Member(_base.Member):
    """This program as a member of a cluster. It runs on a native thread, which no Python code can stall."""

    def changes(self, *, updates: bool = False) -> Iterator[Change]:
        """Iterates over the changes of the view from now on. With `updates`, it also yields changes of tags."""
        return _Items(self._native.changes(bool(updates)), self._change_of)

    def set_tags(self, tags: Mapping[str, str], timeout: float | None = COMMIT_TIMEOUT) -> int:
        """Replaces all of this member's tags, waits for the commit, and returns the epoch of a view that has them."""
        return wait(self._set_tags(tags, timeout))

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

    def broadcast(self, content: str | bytes, timeout: float | None = None) -> None:
        """Queues text or bytes for all other members.

        The call waits while a link is congested or the member rejoins. After `timeout` seconds it sends nothing.
        """
        wait(self._broadcast(content, timeout))

    def inactive(self, timeout: float | None = None) -> bool:
        """Waits until this member holds no lease. Returns False if it still holds one after `timeout` seconds."""
        return wait(self._inactive(timeout))

    def election(self, name: str) -> Election:
        """Returns the election with this name, in which this member can campaign or follow the leader."""
        return Election(self, name)

    def shard_group(self, name: str, shards: int) -> ShardGroup:
        """Returns the shard group with this name. All its users must give the same number of `shards`."""
        return ShardGroup(self, name, shards)

    def shards(self, shards: Shards) -> ShardEvents:
        """Iterates over the hashed shards that this member gains and loses, starting with those that it owns now."""
        return ShardEvents(self._shard_events(shards))

    def catalog_changes(self) -> Iterator[Catalog]:
        """Iterates over the current catalog and each later one. A slow reader gets only the latest."""
        return _Items(self._native.catalog_changes(), self._catalog_of)

    def register(self, instance: ServiceInstance, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Registers an instance in place of any with the same ID, and waits for the commit."""
        wait(self._register(instance, timeout))

    def deregister(self, id: str, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Removes a registered instance, if this member has one with this ID, and waits for the commit."""
        wait(self._deregister(id, timeout))

    def set_instance_health(
        self, id: str, health: Health, timeout: float | None = COMMIT_TIMEOUT, *, reason: str | None = None
    ) -> None:
        """Sets the health of a registered instance, and waits for the commit. All members can read the `reason`."""
        wait(self._set_instance_health(id, health, timeout, reason))

    def set_instance_draining(self, id: str, draining: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets maintenance mode for one registered instance, and waits for the commit."""
        wait(self._set_instance_draining(id, draining, timeout))

    def set_draining(self, draining: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets maintenance mode, in which none of this member's instances is available, and waits for the commit.

        A draining member also hands over its shards in shard groups. The call does not wait for their release.
        """
        wait(self._set_draining(draining, timeout))

    def leave(self) -> None:
        """Leaves gracefully. A repeated call, or one in a forked child, does nothing.

        The member first waits for the release of its shards, for at most `hand_over_timeout`. If the call is
        interrupted, the leave continues in the background.
        """
        if not self._native.is_inherited():
            wait(Call(self._native.leave()))
            _exit.remove(self._native)

    close = leave

    def __enter__(self) -> Member:
        return self

    def __exit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._end_block(error)
        self.leave()


class Messages(_base.Messages, Iterator[Message[Content]]):
    """The broadcasts of the other members. The iteration ends when this member leaves."""

    def __next__(self) -> Message[Content]:
        if not isinstance(item := _base.item_of(wait(Call(self._native.next(False)))), Message):
            raise StopIteration
        return item

    def next_or_missed(self, timeout: float | None = None) -> Message[Content] | Missed | None:
        """Returns the next message or notice of a loss, or None after the member has left.

        A notice does not wait for another message, and its count is not repeated in `missed`. After `timeout` seconds
        the call raises `DeadlineError`.
        """
        return _base.item_of(wait(self._next_or_missed(timeout)))


class Election(_base.Election):
    """A named election. Candidates lead in the order of their campaigns, and a later one never displaces a leader."""

    def campaign(self, timeout: float | None = None) -> Leadership:
        """Waits until this member leads. A timeout raises `DeadlineError` and ends the campaign, as Ctrl-C does."""
        return Leadership(self._member, wait(self._campaign(timeout)))

    def watch(self) -> Iterator[Leader | None]:
        """Iterates over the current leader and each later one. It can skip a leader that led briefly."""
        return _Items(self._native.watch(), lambda item: _base.leader_of(item[0]))


class Leadership(_base.Leadership):
    """This member's leadership of an election. Leaving the `with` block resigns, but dropping the object does not."""

    def lost(self, timeout: float | None = None) -> str | None:
        """Waits until the leadership ends and returns the reason, or None if it lasts for `timeout` seconds.

        The reason is `resigned`, `left`, `drained`, `removed`, `lease_lapsed` or `cluster_changed`.
        """
        return wait(self._lost(timeout))

    def resign(self, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Ends the leadership at once, and waits for the commit. Stop the leader's work first."""
        wait(self._resign(timeout))

    def __enter__(self) -> Leadership:
        return self

    def __exit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._end_block(error)


class ShardGroup(_base.ShardGroup):
    """A named group of shards, which the seeds spread evenly over its candidates."""

    def join(self, timeout: float | None = None) -> Candidacy:
        """Makes this member a candidate, and waits for the commit. Each call starts a separate candidacy.

        The call also waits while the member drains, or lacks a lease. A timeout raises
        `DeadlineError` and withdraws, as Ctrl-C does.
        """
        return Candidacy(self, wait(self._join(timeout)))

    def watch(self, timeout: float | None = None) -> OwnerChanges:
        """Subscribes to the owners of the shards, and waits until the seeds have sent them."""
        return OwnerChanges(self, wait(self._watch(timeout)))


class Candidacy(_base.Candidacy, Iterator["Shard"]):
    """Iterates over the shards that the seeds grant to this member, until it withdraws or leaves.

    Leaving the `with` block withdraws without waiting. If an error leaves the block, the seeds record a failure.
    """

    def next(self, timeout: float | None = None) -> Shard | None:
        """Waits for the next shard. Returns None once the candidacy has ended, and raises `DeadlineError` on a timeout.

        It raises `RejectedError` if the token no longer allows the candidacy. Each shard goes to one caller.
        """
        shard = wait(self._next(timeout))
        return None if shard is None else Shard(self._member, shard)

    def __next__(self) -> Shard:
        if (shard := self.next()) is None:
            raise StopIteration
        return shard

    def withdraw(self, timeout: float | None = None) -> None:
        """Requests the release of all shards, and waits until they are released and the seeds have ended the candidacy.

        After a `DeadlineError`, the withdrawal continues in the background.
        """
        wait(self._withdraw(timeout))

    def __enter__(self) -> Candidacy:
        return self

    def __exit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._end_block(error)


class Shard(_base.Shard):
    """This member's ownership of one shard. Leaving the `with` block releases it, but dropping the object does not.

    Finish the work in progress when a release is requested, and abort it on a loss. Release a lost shard too.
    """

    def release_requested(self, timeout: float | None = None) -> bool:
        """Waits until `is_release_requested` is true. Returns False if it is still false after `timeout` seconds."""
        return wait(self._release_requested(timeout))

    def lost(self, timeout: float | None = None) -> str | None:
        """Waits until the ownership ends and returns the reason, or None if it lasts for `timeout` seconds.

        The reason is `released`, `left`, `removed`, `lease_lapsed` or `cluster_changed`.
        """
        return wait(self._lost(timeout))

    def __enter__(self) -> Shard:
        return self

    def __exit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._end_block(error)


class OwnerChanges(_base.OwnerChanges, Iterator[ShardOwners]):
    """Iterates over the current owners of a group's shards and each later state. A slow reader gets only the latest.

    The subscription ends with `close`, with the `with` block, or when the object is garbage collected.
    """

    def __next__(self) -> ShardOwners:
        if (owners := wait(Call(self._native.next()))) is None:
            raise StopIteration
        return ShardOwners(self._shards, owners)

    def __enter__(self) -> OwnerChanges:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class ShardEvents(_base.ShardEvents, Iterator[ShardEvent]):
    """The shards that a member gains and loses. When the member leaves, it loses all of them and the iteration ends."""

    def __next__(self) -> ShardEvent:
        if (event := wait(Call(self._native.next()))) is None:
            raise StopIteration
        return ShardEvent(*event)
