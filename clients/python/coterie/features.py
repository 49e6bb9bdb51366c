"""The calls of `aio.Member` that use the protocol's extension, and the objects that they return."""

from __future__ import annotations

import asyncio
import time
import weakref
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterable, Mapping
from dataclasses import replace

from .catalog import Catalog, Service
from .elections import Campaign, Leader
from .errors import DeadlineError, LeftError, RejectedError, UnsupportedError
from .extension import Extension
from .failures import WORK_FAILED
from .instance_checks import check_instance, check_limits
from .instances import Health, ServiceInstance, with_reason
from .options import check_name, check_service, check_tags
from .own_instances import KIND as INSTANCES
from .process import Lifetime
from .push_session import EXTENSION_VERSION
from .pushes import Delta, replay
from .shard_group.aio import ShardGroup
from .shard_group.table import KIND as SHARD_GROUPS
from .shards import ShardEvent, Shards, ShardTracker
from .signing import REASON_BYTES_MAX, short_line
from .steps import Pacer, Steps
from .view import MemberId, View
from .waiting import Latest

COMMIT_TIMEOUT = 10.0
"""Seconds that a call waits by default for the seeds to commit its change."""

SERVICES_MAX = 32
"""The maximum number of services of one member."""


def _id_conflict(name: str) -> ValueError:
    return ValueError(
        f"the ID {name!r} would name both an advertised service and a registered instance; use another ID"
    )


def _check_id_type(instance_id: str) -> None:
    if not isinstance(instance_id, str):
        raise TypeError(f"invalid ID {instance_id!r}: pass a string, such as `instance.id`")


class Features:
    """Unless a method says otherwise, it raises `UnsupportedError` without `cryptography` or with older seeds."""

    address: str
    _view: View
    _extension: Extension
    _lifetime: Lifetime
    _pacer: Pacer
    _shard_readers: weakref.WeakSet[ShardEvents]

    def _describe_seeds(self) -> str:
        raise NotImplementedError

    def _require(self, what: str, version: int = EXTENSION_VERSION) -> Extension:
        self._lifetime.check()
        self._extension.require(what, version)
        return self._extension

    def _require_running(self, what: str, version: int = EXTENSION_VERSION) -> Extension:
        if self._require(what, version).is_leaving:
            raise LeftError
        return self._extension

    async def _commit(self, what: str, is_done: Callable[[], object], timeout: float | None) -> None:
        self._extension.poll()
        await self._wait_for_commit(what, is_done, timeout)

    async def _wait_for_commit(self, what: str, is_done: Callable[[], object], timeout: float | None) -> None:
        extension = self._extension
        await extension.signal.wait_for(lambda: is_done() or extension.is_leaving, timeout, is_pure=True)
        if not is_done():
            if extension.is_leaving:
                raise LeftError
            cause = self._describe_seeds()
            raise DeadlineError(
                f"the seeds did not commit {what} within {timeout} s, and the member keeps retrying: {cause}"
            )

    def id(self) -> MemberId | None:
        """Returns this member's address and incarnation, or None while it rejoins and after it has left.

        It also works without `cryptography`.
        """
        self._lifetime.check()
        return self._extension.own

    # ---- tags ----

    async def set_tags(self, tags: Mapping[str, str], timeout: float | None = COMMIT_TIMEOUT) -> int:
        """Replaces all of this member's tags, and returns the epoch of the first view that this member saw them in.

        If a later call replaces the tags before they are committed, both calls wait for the later tags. After a
        `DeadlineError` or a `RejectedError`, the member keeps retrying in the background.

        The member keeps the tags that a scoped token fixes. If the token forbids a tag, the call raises `RejectedError`
        and the member returns to its previous tags.
        """
        extension = self._require_running("`set_tags`")
        call = extension.tags.set(check_tags(tags))
        await self._commit(
            "the tags", lambda: extension.has_desired_tags() or call.refusal or extension.tags.error, timeout
        )
        if call.refusal is not None:
            raise call.refusal
        if extension.tags.error is not None and not extension.has_desired_tags():
            raise extension.tags.error
        return self._view.epoch

    # ---- leases ----

    def _lease_remaining(self, what: str) -> float:
        self._lifetime.check()
        # The lease outlasts the sessions, whatever the seeds have become.
        if remaining := self._extension.lease.remaining():
            return remaining
        if not self._require(what).wants_lease:
            raise UnsupportedError(f"{what} needs a lease; pass `leases=True` to `join`")
        return 0.0

    def is_active(self) -> bool:
        """Returns whether this member holds a lease, during which the cluster does not remove it.

        The call compares a deadline with the clock, so it is correct while the event loop is stalled. It is always
        false if the seeds grant no leases.
        """
        return self._lease_remaining("`is_active`") > 0

    def active_until(self) -> float | None:
        """Returns the end of the lease as a value of `time.monotonic`, or None if the member is not active."""
        now = time.monotonic()
        remaining = self._lease_remaining("`active_until`")
        return now + remaining if remaining else None

    async def inactive(self, timeout: float | None = None) -> bool:
        """Waits until this member holds no lease. Returns False if it still holds one after `timeout` seconds."""
        self._lease_remaining("`inactive`")
        return await self._extension.signal.wait_for(lambda: not self._extension.lease.remaining(), timeout)

    # ---- elections and shards ----

    def election(self, name: str) -> Election:
        """Returns the election with this name, in which this member can campaign or follow the leader."""
        self._require("`election`")
        check_name("election", name)
        return Election(self, name)

    def shard_group(self, name: str, shards: int) -> ShardGroup:
        """Returns the shard group with this name, in which this member can own shards or find their owners.

        A group has 1 to 16,384 `shards`, and all its users must give the same number. The call itself sends nothing.
        """
        self._require("`shard_group`", SHARD_GROUPS.version)
        return ShardGroup(self, name, shards)

    def shards(self, shards: Shards) -> ShardEvents:
        """Iterates over the shards that this member gains and loses, starting with those that it owns now."""
        self._require("`shards`")
        if not isinstance(shards, Shards):
            raise TypeError(f"invalid shards {shards!r}: pass a `coterie.Shards`, such as `coterie.Shards(256)`")
        reader = ShardEvents(self, ShardTracker(shards))
        reader._queue([(self._view, True)])
        self._shard_readers.add(reader)
        return reader

    def _update_shards(self, view: View, is_complete: bool) -> None:
        for reader in self._shard_readers:
            reader._queue([(view, is_complete)])

    def _replay_shards(self, deltas: list[Delta]) -> None:
        for reader in self._shard_readers:
            reader._queue(replay(self._view, deltas))

    async def _catch_up_shards(self) -> None:
        """Call it after each push, so that views do not pile up at a reader that the program does not read."""
        for reader in [it for it in self._shard_readers if it._updates]:
            await self._pacer.run(reader._catch_up())
            # The program can take an event before the next push.
            await asyncio.sleep(0)

    # ---- services ----

    def catalog(self) -> Catalog:
        """Returns the services of all members. After a restore, it stays as it was until the members have rejoined."""
        extension = self._require("`catalog`")
        extension.start_reading_services()
        return extension.hold.catalog

    def catalog_changes(self) -> AsyncIterator[Catalog]:
        """Iterates over the current catalog and each later one. A slow reader gets only the latest."""
        extension = self._require("`catalog_changes`")
        extension.start_reading_services()

        def read() -> Catalog:
            self._lifetime.check()
            return extension.hold.catalog

        return Latest(extension.signal, read)

    async def advertise(
        self, name: str, port: int, *, healthy: bool = True, timeout: float | None = COMMIT_TIMEOUT
    ) -> None:
        """Advertises a service that listens at `port` on this member's IP address, and waits for the commit.

        Superseded by `register` from cluster version 5 on.

        If the token does not allow the service, the call raises `RejectedError` and the member drops that service.
        """
        own = self._require_running("`advertise`").services
        check_service(name, port)
        if name in self._extension.instances.desired:
            raise _id_conflict(name)
        if name not in own.services and len(own.services) >= SERVICES_MAX:
            raise ValueError(f"cannot advertise {name}: a member can advertise at most {SERVICES_MAX} services")
        await self._set_services({**own.services, name: Service(port, bool(healthy))}, own.is_draining, timeout, name)

    async def set_healthy(self, name: str, healthy: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets whether an advertised service can take requests, and waits for the commit.

        Superseded by `set_instance_health` from cluster version 5 on.
        """
        own = self._require_running("`set_healthy`").services
        if name not in own.services:
            raise ValueError(f"this member has no service {name!r}; call `advertise` first")
        await self.advertise(name, own.services[name].port, healthy=healthy, timeout=timeout)

    async def withdraw(self, name: str, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Removes a service, if this member advertises it, and waits for the commit.

        Superseded by `deregister` from cluster version 5 on.
        """
        own = self._require_running("`withdraw`").services
        await self._set_services({key: it for key, it in own.services.items() if key != name}, own.is_draining, timeout)

    async def set_draining(self, draining: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets maintenance mode, in which none of this member's services is available, and waits for the commit.

        A draining member also hands over its shards in shard groups. The call does not wait for their release.
        """
        await self._set_services(self._require_running("`set_draining`").services.services, bool(draining), timeout)

    async def _set_services(
        self, services: Mapping[str, Service], is_draining: bool, timeout: float | None, name: str | None = None
    ) -> None:
        own = self._extension.services
        call = own.set(services, is_draining, name)
        await self._commit("the services", lambda: own.is_committed(call) or call.refusal or call.rejection, timeout)
        if (error := call.refusal or call.rejection) is not None and not own.is_committed(call):
            raise error

    # ---- instances ----

    async def register(self, instance: ServiceInstance, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Registers an instance in place of any with the same ID, and waits until the seeds have committed it.

        After a `DeadlineError`, or an `UnsupportedError` that asks for `coterie upgrade`, the member keeps retrying in
        the background. After the other errors it keeps the instance that had the ID before, if there was one.
        """
        extension = self._require_running("`register`", INSTANCES.version)
        own = extension.instances
        check_instance(instance)
        # An instance from the catalog has the reason of another member.
        instance = instance if instance.reason is None else replace(instance)
        check_limits(own.sizes_with(instance))
        if instance.id in extension.services.services:
            raise _id_conflict(instance.id)
        before = own.desired.get(instance.id)
        try:
            await self._put_instance(instance.id, instance, timeout)
        except RejectedError:
            # Another call may have replaced the instance meanwhile.
            if own.desired.get(instance.id) == instance:
                own.put(instance.id, before)
                extension.poll()
            raise

    async def set_instance_health(
        self, id: str, health: Health, timeout: float | None = COMMIT_TIMEOUT, *, reason: str | None = None
    ) -> None:
        """Makes a registered instance `healthy`, `degraded` or `unhealthy`, and waits for the commit.

        `reason` says why it is not healthy. All members can read its first 64 bytes.
        """
        if reason is not None and not isinstance(reason, str):
            raise TypeError(f'invalid reason {reason!r}: pass a string, such as "database: timeout"')
        instance = replace(self._own_instance("`set_instance_health`", id), health=health)
        check_instance(instance)
        short = short_line(reason, REASON_BYTES_MAX) if reason and health != "healthy" else None
        await self._put_instance(id, with_reason(instance, short), timeout)

    async def set_instance_draining(self, id: str, draining: bool, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Sets maintenance mode for one registered instance, and waits for the commit."""
        before = self._own_instance("`set_instance_draining`", id)
        await self._put_instance(id, with_reason(replace(before, is_draining=draining), before.reason), timeout)

    async def deregister(self, id: str, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Removes a registered instance, if this member has one with this ID, and waits for the commit."""
        self._require_running("`deregister`", INSTANCES.version)
        _check_id_type(id)
        await self._put_instance(id, None, timeout)

    def _own_instance(self, what: str, instance_id: str) -> ServiceInstance:
        own = self._require_running(what, INSTANCES.version).instances
        _check_id_type(instance_id)
        if instance_id not in own.desired:
            raise ValueError(f"this member has no instance {instance_id!r}; call `register` first")
        return own.desired[instance_id]

    async def _put_instance(self, instance_id: str, instance: ServiceInstance | None, timeout: float | None) -> None:
        extension, own = self._extension, self._extension.instances
        call = own.put(instance_id, instance)

        def is_decided() -> bool:
            return own.is_decided(call)

        def error() -> Exception | None:
            if is_decided():
                return call.error if call.answered else own.error(instance_id)
            return extension.services.mode_error if instance is not None and extension.awaits_drain() else None

        # Concurrent calls share one update.
        extension.poll_soon()
        await self._wait_for_commit(f"instance {instance_id!r}", lambda: is_decided() or error(), timeout)
        if (found := error()) is not None:
            raise found


class Election:
    """A named election. Candidates lead in the order of their campaigns, and a later one never displaces a leader."""

    def __init__(self, member: Features, name: str) -> None:
        self._member = member
        self.name = name

    async def campaign(self, timeout: float | None = None) -> Leadership:
        """Waits until this member leads. A timeout raises `DeadlineError` and ends the campaign, as cancelling does.

        If the seeds grant leases, the member holds one from now on, as with `leases=True`.
        """
        extension = self._member._require_running("`campaign`")
        extension.request_leases()
        deadline = None if timeout is None else time.monotonic() + timeout
        while True:
            campaign = extension.elections.start(self.name)
            try:
                await self._wait_for_result(campaign, None if deadline is None else deadline - time.monotonic())
                if campaign.error is not None:
                    raise campaign.error
                if extension.is_leaving:
                    raise LeftError
                if campaign.leader is not None and campaign.is_leading(extension.lease):
                    return Leadership(self._member, campaign, campaign.leader)
                if campaign.loss is None:
                    raise DeadlineError(
                        f"did not become the leader of {self.name} within {timeout} s: {self._obstacle()}"
                    )
            except BaseException:
                extension.elections.resign(campaign)
                extension.poll()
                raise
            # The leadership began and ended before this call saw it, so the caller never had it.
            extension.elections.resign(campaign)

    async def _wait_for_result(self, campaign: Campaign, timeout: float | None) -> None:
        self._member._extension.poll()
        await self._member._extension.signal.wait_for(lambda: campaign.leader or campaign.loss, timeout)

    def _obstacle(self) -> str:
        extension, leader = self._member._extension, self.leader()
        if extension.needs_lease and not extension.lease.remaining():
            return f"this member has no lease; check that all seeds run with --lease: {self._member._describe_seeds()}"
        if extension.elections.is_drained:
            return "an operator has drained this member"
        if leader is None and self.name in extension.elections.pauses.paused:
            return "this member delays its campaigns, because its leaderships keep failing"
        return f"{leader.id} leads" if leader else self._member._describe_seeds()

    def leader(self) -> Leader | None:
        """Returns the leader that this member last learned of. To decide whether to act, use `Leadership.is_leader`."""
        self._member._lifetime.check()
        extension = self._member._extension
        return None if extension.signal.has_ended else extension.leader(self.name)

    def watch(self) -> AsyncIterator[Leader | None]:
        """Iterates over the current leader and each later one. It can skip a leader that led briefly."""
        self._member._lifetime.check()
        return Latest(self._member._extension.signal, self.leader)


class Leadership:
    """This member's leadership of an election. Leaving the `async with` block resigns. Once lost, it never returns."""

    def __init__(self, member: Features, campaign: Campaign, leader: Leader) -> None:
        self._member = member
        self._campaign = campaign
        self.id = leader.id
        """The ID under which this member won."""
        self.token = leader.token
        """The fencing token, which is higher than that of every earlier leader of this election."""

    def is_leader(self) -> bool:
        """Returns whether this member still leads. With leases, it is never true on two members at once."""
        self._member._lifetime.check()
        return self._campaign.is_leading(self._member._extension.lease)

    async def lost(self, timeout: float | None = None) -> str | None:
        """Waits until the leadership ends and returns the reason, or None if it lasts for `timeout` seconds.

        The reason is `resigned`, `left`, `drained`, `removed`, `lease_lapsed` or `cluster_changed`.
        """
        await self._member._extension.signal.wait_for(lambda: not self.is_leader(), timeout)
        return self._campaign.loss

    def _holds_election(self) -> bool:
        """Returns whether a successor waits for the resignation. That is also the case after a drain."""
        campaign, extension = self._campaign, self._member._extension
        return self.is_leader() or (campaign.loss == "drained" and campaign in extension.elections.campaigns)

    async def resign(self, timeout: float | None = COMMIT_TIMEOUT) -> None:
        """Ends the leadership at once, and waits for the commit. Stop the leader's work first."""
        was_leader, elections = self._holds_election(), self._member._extension.elections
        elections.resign(self._campaign)
        if was_leader:
            await self._member._commit(
                "the resignation", lambda: elections.confirmed >= self._campaign.omitted_from, timeout
            )
        else:
            self._member._extension.poll()

    def fail(self) -> None:
        """Ends the leadership without waiting, and reports that its work has failed. Stop the work first.

        An exception that leaves the `async with` block has the same effect.
        """
        self._member._lifetime.check()
        self._campaign.has_failed, self._campaign.claim = True, WORK_FAILED
        self._member._extension.elections.resign(self._campaign)
        self._member._extension.poll()

    async def __aenter__(self) -> Leadership:
        return self

    async def __aexit__(self, _type: object = None, error: object = None, *_: object) -> None:
        """Resigns without waiting for the seeds, so that it raises nothing. After an error, they record a failure."""
        if not self._member._lifetime.is_inherited:
            self._campaign.record_exit(error)
            self._member._extension.elections.resign(self._campaign)
            self._member._extension.poll()


class ShardEvents(AsyncIterator[ShardEvent]):
    """The shards that a member gains and loses. When the member leaves, it loses all of them and the iteration ends."""

    def __init__(self, member: Features, tracker: ShardTracker) -> None:
        self._member = member
        self._tracker = tracker
        self._updates: deque[Steps[None]] = deque()
        """The tracker's unfinished work. Any task may continue it, so a cancellation loses nothing."""

    def _queue(self, views: Iterable[tuple[View, bool]]) -> None:
        """Takes the next views, each with whether it is complete."""
        extension, tracker = self._member._extension, self._tracker
        own = None if extension.is_leaving else extension.own
        if own is None:
            self._updates.clear()
            tracker.lose_all()
        else:
            updates = (tracker.update_in_steps(view, own, is_complete) for view, is_complete in views)
            self._updates.append(step for update in updates for step in update)

    def _catch_up(self) -> Steps[None]:
        while self._updates:
            try:
                yield next(self._updates[0])
            except StopIteration:
                self._updates.popleft()

    async def __anext__(self) -> ShardEvent:
        self._member._lifetime.check()
        found: list[ShardEvent] = []

        def take() -> bool:
            if not self._updates and (event := self._tracker.next_event()):
                found.append(event)
            return bool(found or self._updates)

        while await self._member._extension.signal.wait_for(take):
            if found:
                return found[0]
            await self._member._pacer.run(self._catch_up())
        raise StopAsyncIteration

    def renew(self, shard: int) -> None:
        """Asks for a higher token for `shard`, because a resource has rejected the current one."""
        self._member._lifetime.check()
        self._tracker.renew(shard)
        self._member._extension.signal.notify()
