"""The calls of the blocking `Member` that use the protocol's extension. `features` documents each of them."""

from __future__ import annotations

import contextlib
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from typing import Any, TypeVar

from . import aio, features
from .catalog import Catalog
from .elections import Leader
from .features import COMMIT_TIMEOUT
from .instances import Health, ServiceInstance
from .loop_thread import LoopThread, StoppedError
from .shard_group.blocking import ShardGroup
from .shards import ShardEvent, Shards
from .view import MemberId

T = TypeVar("T")


class Features:
    """Runs the calls of an `aio.Member` on its thread. Those that only read run in the caller's thread."""

    _member: aio.Member
    _thread: LoopThread

    def _run(self, work: Coroutine[Any, Any, T]) -> T:
        try:
            return self._thread.run(work)
        except StoppedError:
            self._member._lifetime.check()
            raise

    def _call(self, function: Callable[[], T]) -> T:
        async def call() -> T:
            return function()

        return self._run(call())

    def _each(self, items: AsyncIterator[T]) -> Iterator[T]:
        async def read() -> T:
            return await anext(items)

        while True:
            try:
                yield self._run(read())
            except (StopAsyncIteration, StoppedError):
                return

    def _record_exit(self, error: object) -> None:
        """Does not wait, because the thread may be stuck. The thread runs it before any later call."""

        async def record() -> None:
            self._member._extension.record_exit(error)

        self._thread.wait(record(), 0)

    def _hand_over(self) -> None:
        """Waits for the release of the shards while the thread still takes calls, which their work may need."""
        extension = self._member._extension
        if extension.candidacies.candidacies:
            self._thread.wait(self._member._hand_over(), extension.options.hand_over_timeout)

    def id(self) -> MemberId | None:
        """Returns this member's address and incarnation, or None while it rejoins and after it has left."""
        return self._member.id()

    def set_tags(self, tags: Mapping[str, str], timeout: float | None = COMMIT_TIMEOUT) -> int:
        """Replaces all of this member's tags, waits for the commit, and returns the epoch of a view that has them."""
        return self._run(self._member.set_tags(tags, timeout))

    def is_active(self) -> bool:
        """Returns whether this member holds a lease. The caller's thread reads the clock, so the answer is current."""
        return self._member.is_active()

    def active_until(self) -> float | None:
        """Returns the end of the lease as a value of `time.monotonic`, or None if the member is not active."""
        return self._member.active_until()

    def inactive(self, timeout: float | None = None) -> bool:
        """Waits until this member holds no lease. Returns False if it still holds one after `timeout` seconds."""
        try:
            return self._run(self._member.inactive(timeout))
        except StoppedError:
            return True

    def election(self, name: str) -> Election:
        """Returns the election with this name, in which this member can campaign or follow the leader."""
        return Election(self, self._member.election(name))

    def shard_group(self, name: str, shards: int) -> ShardGroup:
        """Returns the shard group with this name, in which this member can own shards or find their owners."""
        return ShardGroup(self, self._member.shard_group(name, shards))

    def shards(self, shards: Shards) -> ShardEvents:
        """Iterates over the shards that this member gains and loses, starting with those that it owns now."""
        return ShardEvents(self, self._call(lambda: self._member.shards(shards)))

    def catalog(self) -> Catalog:
        """Returns the services of all members. After a restore, it stays as it was until the members have rejoined."""
        return self._member.catalog()

    def catalog_changes(self) -> Iterator[Catalog]:
        """Iterates over the current catalog and each later one. A slow reader gets only the latest."""
        return self._each(self._member.catalog_changes())

    def advertise(self, name: str, port: int, *, healthy: bool = True, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Advertises a service that listens at `port` on this member's IP address, and waits for the commit.

        Superseded by `register` from cluster version 5 on.
        """
        self._run(self._member.advertise(name, port, healthy=healthy, timeout=timeout))

    def set_healthy(self, name: str, healthy: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets whether an advertised service can take requests, and waits for the commit.

        Superseded by `set_instance_health` from cluster version 5 on.
        """
        self._run(self._member.set_healthy(name, healthy, timeout))

    def withdraw(self, name: str, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Removes a service, if this member advertises it, and waits for the commit.

        Superseded by `deregister` from cluster version 5 on.
        """
        self._run(self._member.withdraw(name, timeout))

    def set_draining(self, draining: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets maintenance mode, in which none of this member's services is available, and waits for the commit."""
        self._run(self._member.set_draining(draining, timeout))

    def register(self, instance: ServiceInstance, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Registers an instance in place of any with the same ID, and waits until the seeds have committed it."""
        self._run(self._member.register(instance, timeout))

    def set_instance_health(
        self, id: str, health: Health, timeout: float | None = COMMIT_TIMEOUT, *, reason: str | None = None
    ) -> None:
        """Makes a registered instance `healthy`, `degraded` or `unhealthy`, and waits for the commit."""
        self._run(self._member.set_instance_health(id, health, timeout, reason=reason))

    def set_instance_draining(self, id: str, draining: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets maintenance mode for one registered instance, and waits for the commit."""
        self._run(self._member.set_instance_draining(id, draining, timeout))

    def deregister(self, id: str, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Removes a registered instance, if this member has one with this ID, and waits for the commit."""
        self._run(self._member.deregister(id, timeout))


class Election:
    """A named election. Candidates lead in the order of their campaigns, and a later one never displaces a leader."""

    def __init__(self, member: Features, election: features.Election) -> None:
        self._member = member
        self._election = election
        self.name = election.name

    def campaign(self, timeout: float | None = None) -> Leadership:
        """Waits until this member leads. A timeout raises `DeadlineError` and ends the campaign, as Ctrl-C does."""
        return Leadership(self._member, self._member._run(self._election.campaign(timeout)))

    def leader(self) -> Leader | None:
        """Returns the leader that this member last learned of. To decide whether to act, use `Leadership.is_leader`."""
        return self._election.leader()

    def watch(self) -> Iterator[Leader | None]:
        """Iterates over the current leader and each later one. It can skip a leader that led briefly."""
        return self._member._each(self._election.watch())


class Leadership:
    """This member's leadership of an election. Leaving the `with` block resigns. Once lost, it never returns."""

    def __init__(self, member: Features, leadership: features.Leadership) -> None:
        self._member = member
        self._leadership = leadership
        self.id = leadership.id
        """The ID under which this member won."""
        self.token = leadership.token
        """The fencing token, which is higher than that of every earlier leader of this election."""

    def is_leader(self) -> bool:
        """Returns whether this member still leads. With leases, it is never true on two members at once."""
        return self._leadership.is_leader()

    def lost(self, timeout: float | None = None) -> str | None:
        """Waits until the leadership ends and returns the reason, or None if it lasts for `timeout` seconds."""
        try:
            return self._member._run(self._leadership.lost(timeout))
        except StoppedError:
            return self._leadership._campaign.loss or "left"

    def resign(self, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Ends the leadership at once, and waits for the commit. Stop the leader's work first."""
        if self._leadership._holds_election():
            self._member._run(self._leadership.resign(timeout))
        else:
            self.__exit__()

    def fail(self) -> None:
        """Ends the leadership without waiting for the seeds, and reports that its work has failed. Stop the work first.

        An exception that leaves the `with` block has the same effect.
        """
        with contextlib.suppress(StoppedError):
            self._member._call(self._leadership.fail)

    def __enter__(self) -> Leadership:
        return self

    def __exit__(self, _type: object = None, error: object = None, *_: object) -> None:
        with contextlib.suppress(StoppedError):
            self._member._thread.run(self._leadership.__aexit__(_type, error))


class ShardEvents(Iterator[ShardEvent]):
    """The shards that a member gains and loses. When the member leaves, it loses all of them and the iteration ends."""

    def __init__(self, member: Features, events: features.ShardEvents) -> None:
        self._member = member
        self._events = events

    def __next__(self) -> ShardEvent:
        # The last losses can be read after the member's thread has ended.
        event = next(self._member._each(self._events), None) or self._events._tracker.next_event()
        if event is None:
            raise StopIteration
        return event

    def renew(self, shard: int) -> None:
        """Asks for a higher token for `shard`, because a resource has rejected the current one."""
        with contextlib.suppress(StoppedError):
            self._member._call(lambda: self._events.renew(shard))
