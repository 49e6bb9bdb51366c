"""What the blocking API and `asyncio` share: the calls that do not wait, and a `Call` for each one that does."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from typing import Any, NoReturn

from . import _exit, _log, _native
from ._catalog import Catalog, Health, ServiceInstance
from ._errors import DeadlineError
from ._options import Options, check_tags, check_text
from ._shards import ShardOwners, Shards
from ._values import Leader, MemberId, Message, Missed, Program
from ._view import Change, View, view_of
from ._waiting import Call, T
from ._work import HeldWork, failure_of

COMMIT_TIMEOUT = 10.0
"""Seconds that a call waits by default for the seeds to commit its change."""

SETTLE_TIMEOUT = 2.0
"""Seconds that `join` waits after the admission for the first lease and the leaders."""


class Joining:
    """The two waits of `join`. The native member applies the timeout of the first, because it knows the cause."""

    def __init__(self, options: Options) -> None:
        _log.start()
        self._limit = Call(_native.join(options), options.timeout)
        self.admission = Call(self._limit.operation)

    def settling(self, member: Member) -> Call[bool]:
        return Call(member._native.settled(), min(self._limit.next_wait() or 0, SETTLE_TIMEOUT), lambda: False)


class Member:
    def __init__(self, native: _native.Member) -> None:
        self._native = native
        self._work = HeldWork()
        _exit.add(native, self._work)
        self._view: View | None = None
        self._catalog: Catalog | None = None
        self.address = native.address()
        """The address at which the other nodes reach this member, with the actual port."""

    def id(self) -> MemberId | None:
        """Returns this member's address and incarnation, or None while it rejoins and after it has left."""
        own = self._native.id()
        return None if own is None else MemberId(*own)

    def view(self) -> View:
        """Returns the latest view that this member has received."""
        view = self._view = view_of(self._native.view(), self._view)
        return view

    def view_age(self) -> float:
        """Returns the seconds since a seed with a quorum last confirmed the view. It is normally about 1 at most."""
        return self._native.view_age()

    def is_active(self) -> bool:
        """Returns whether this member holds a lease, during which the cluster does not remove it.

        The call compares a deadline with the clock. Without `leases=True` or a campaign, the first call asks for
        the lease and returns false.
        """
        return self._native.lease_left() is not None

    def active_until(self) -> float | None:
        """Returns the end of the lease as a value of `time.monotonic`, or None if the member is not active."""
        # In this order, a pause between the two readings makes the result earlier.
        now, left = time.monotonic(), self._native.lease_left()
        return None if left is None else now + left

    def catalog(self) -> Catalog:
        """Returns the services of all members. After a restore, it stays as it was until the members have rejoined."""
        return self._catalog_of(self._native.catalog())

    def _catalog_of(self, source: _native.Catalog) -> Catalog:
        catalog = self._catalog
        if catalog is None or not source.is_same(catalog._source):
            catalog = self._catalog = Catalog(source)
        return catalog

    def _change_of(self, fields: _native._Change) -> Change:
        what, member, source, missed, certainty = fields
        view = self._view = view_of(source, self._view)
        return Change(what, MemberId(*member), view, missed, certainty)

    def _limited(
        self,
        operation: _native.Operation[T],
        timeout: float | None,
        problem: str,
        usual_cause: Callable[[], str] = lambda: "the seeds have not answered yet",
    ) -> Call[T]:
        """Returns a call that raises `DeadlineError` after `timeout` seconds."""

        def late() -> NoReturn:
            raise DeadlineError(f"{problem} within {timeout} s: {self._native.obstacle() or usual_cause()}")

        return Call(operation, timeout, late)

    def _commit(self, operation: _native.Operation[T], timeout: float | None, what: str) -> Call[T]:
        def late() -> NoReturn:
            cause = self._native.obstacle() or "they have not answered yet"
            raise DeadlineError(
                f"the seeds did not commit {what} within {timeout} s, and the member keeps retrying: {cause}"
            )

        return Call(operation, timeout, late)

    def _set_tags(self, tags: Mapping[str, str], timeout: float | None) -> Call[int]:
        return self._commit(self._native.set_tags(check_tags(tags)), timeout, "the tags")

    def _broadcast(self, content: str | bytes, timeout: float | None) -> Call[object]:
        if not isinstance(content, str | bytes | bytearray | memoryview):
            raise TypeError(f"invalid content of type {type(content).__name__}: pass a string or bytes")
        operation = self._native.broadcast(content.encode() if isinstance(content, str) else bytes(content))
        return self._limited(operation, timeout, "could not broadcast", lambda: "a neighbour reads slowly")

    def _inactive(self, timeout: float | None) -> Call[bool]:
        return Call(self._native.inactive(), timeout, lambda: False)

    def _shard_events(self, shards: Shards) -> _native.ShardEvents:
        if not isinstance(shards, Shards):
            raise TypeError(f"invalid shards {shards!r}: pass a `coterie.Shards`, such as `coterie.Shards(256)`")
        return self._native.shards(shards._source)

    def _set_draining(self, draining: bool, timeout: float | None) -> Call[object]:
        return self._commit(self._native.set_draining(bool(draining)), timeout, "the services")

    def _register(self, instance: ServiceInstance, timeout: float | None) -> Call[object]:
        if not isinstance(instance, ServiceInstance):
            raise TypeError(f'invalid instance {instance!r}: pass one such as `coterie.ServiceInstance("web", 8080)`')
        return self._commit(self._native.register(instance), timeout, f"instance {instance.id!r}")

    def _set_instance_health(self, id: str, health: Health, timeout: float | None, reason: str | None) -> Call[object]:
        reason = "" if reason is None else check_text("reason", reason)
        operation = self._native.set_instance_health(check_text("ID", id), health, reason)
        return self._commit(operation, timeout, f"instance {id!r}")

    def _set_instance_draining(self, id: str, draining: bool, timeout: float | None) -> Call[object]:
        operation = self._native.set_instance_draining(check_text("ID", id), bool(draining))
        return self._commit(operation, timeout, f"instance {id!r}")

    def _deregister(self, id: str, timeout: float | None) -> Call[object]:
        return self._commit(self._native.deregister(check_text("ID", id)), timeout, f"instance {id!r}")

    def _end_block(self, error: object) -> None:
        if not self._native.is_inherited():
            self._work.fail_after(error)


def leader_of(fields: _native._Leader | None) -> Leader | None:
    return None if fields is None else Leader(MemberId(*fields[0]), fields[1])


class Election:
    def __init__(self, member: Member, name: str) -> None:
        self._member = member
        self._native = member._native.election(check_text("election name", name))
        self.name = name

    def leader(self) -> Leader | None:
        """Returns the leader that this member last learned of. To decide whether to act, use `Leadership.is_leader`."""
        return leader_of(self._native.leader())

    def program_of(self, leader: Leader) -> Program | None:
        """Returns the program behind `leader`, or None if that member leads by itself or no longer leads."""
        program = self._native.program_of(leader.token)
        return None if program is None else Program(*program)

    def _campaign(self, timeout: float | None) -> Call[_native.Leadership]:
        def cause() -> str:
            leader = self.leader()
            return f"{leader.id} leads" if leader else "the seeds have not answered, or its leaderships keep failing"

        problem = f"did not become the leader of {self.name}"
        return self._member._limited(self._native.campaign(), timeout, problem, cause)


class _Work:
    """A handle that the member keeps until the program ends it."""

    def __init__(self, member: Member, native: _native._Work) -> None:
        member._work.keep(native)
        self._member = member
        self._handle = native

    def _end(self, failure: str | None = None) -> None:
        self._member._work.end(self._handle, failure)

    def _end_block(self, error: object) -> None:
        if not self._member._native.is_inherited():
            self._end(failure_of(error))


class Leadership(_Work):
    def __init__(self, member: Member, native: _native.Leadership) -> None:
        self._native = native
        self.id = MemberId(*native.id())
        """The ID under which this member won."""
        self.token = native.token()
        """The fencing token, which is higher than that of every earlier leader of this election."""
        super().__init__(member, native)

    def is_leader(self) -> bool:
        """Returns whether this member still leads. It is never true on two members at once."""
        return self._native.is_held()

    def fail(self) -> None:
        """Ends the leadership without waiting, and reports that its work has failed. Stop the work first.

        An exception that leaves the `with` block has the same effect.
        """
        self._end("")

    def _lost(self, timeout: float | None) -> Call[str | None]:
        return Call(self._native.lost(), timeout, lambda: None)

    def _resign(self, timeout: float | None) -> Call[object]:
        call = self._member._commit(self._native.resign(), timeout, "the resignation")
        self._member._work.forget(self._native)
        return call


class ShardGroup:
    def __init__(self, member: Member, name: str, shards: int) -> None:
        self._member = member
        self._native = member._native.shard_group(check_text("shard group name", name), shards)
        self._shards = Shards(shards)
        self.name = name

    def _join(self, timeout: float | None) -> Call[_native.Candidacy]:
        cause = "the seeds have not answered, or this member's candidacies keep failing"
        problem = f"could not join shard group {self.name}"
        return self._member._limited(self._native.join(), timeout, problem, lambda: cause)

    def _watch(self, timeout: float | None) -> Call[_native.OwnerChanges]:
        problem = f"the seeds did not send the owners of shard group {self.name}"
        return self._member._limited(self._native.watch(), timeout, problem)


class Candidacy(_Work):
    def __init__(self, group: ShardGroup, native: _native.Candidacy) -> None:
        self._name = group.name
        self._native = native
        super().__init__(group._member, native)

    def _next(self, timeout: float | None) -> Call[_native.Shard | None]:
        problem = f"the seeds granted no further shard of {self._name}"
        return self._member._limited(self._native.next(), timeout, problem, lambda: "none is free for this candidacy")

    def _withdraw(self, timeout: float | None) -> Call[object]:
        def late() -> NoReturn:
            held = self._member._work.count_shards()
            cause = f"the program has not released {held} of its shards" if held else self._member._native.obstacle()
            cause = cause or "the seeds have not committed it"
            raise DeadlineError(f"could not withdraw from {self._name} within {timeout} s: {cause}")

        self._end()
        return Call(self._native.ended(), timeout, late)


class Shard(_Work):
    def __init__(self, member: Member, native: _native.Shard) -> None:
        self._native = native
        self.index = native.index()
        """The index of the shard, from 0."""
        self.token = native.token()
        """The fencing token, which is higher than that of every earlier owner of this shard."""
        self.id = MemberId(*native.id())
        """The ID under which this member owns the shard."""
        super().__init__(member, native)

    def __repr__(self) -> str:
        return f"Shard(index={self.index}, token={self.token})"

    def is_owner(self) -> bool:
        """Returns whether this member still owns the shard. A false result is final.

        The call compares the lease with the clock, and is never true for one shard on two members at once.
        It is not a fence, because the process may pause right after the check. Use the token.
        """
        return self._native.is_held()

    def is_release_requested(self) -> bool:
        """Returns whether to start no further work on the shard, and release it. That is also the case after a loss."""
        return self._native.is_release_requested()

    def release(self) -> None:
        """Gives the shard to its next owner, without waiting. Stop the work first. A repeated call does nothing.

        A shard that is released without a request is granted again, possibly to this member. After five such releases
        in a row, each within 5 seconds, its work counts as failing, and this candidacy pauses the shard.
        """
        self._end()

    def fail(self) -> None:
        """Like `release`, and reports that the work has failed. An exception that leaves the `with` block does so too.

        After five failures in a row, each within 5 minutes of the one before, another candidate gets the shard for a
        growing pause.
        """
        self._end("")

    def _release_requested(self, timeout: float | None) -> Call[bool]:
        return Call(self._native.release_requested(), timeout, lambda: False)

    def _lost(self, timeout: float | None) -> Call[str | None]:
        return Call(self._native.lost(), timeout, lambda: None)


class OwnerChanges:
    def __init__(self, group: ShardGroup, native: _native.OwnerChanges) -> None:
        self._shards = group._shards
        self._native = native

    def current(self) -> ShardOwners:
        """Returns the owners that this member last learned of. After `close` or a leave, it knows none."""
        return ShardOwners(self._shards, self._native.current())

    def close(self) -> None:
        """Ends the subscription and the iteration."""
        self._native.close()


class ShardEvents:
    def __init__(self, native: _native.ShardEvents) -> None:
        self._native = native

    def renew(self, shard: int) -> None:
        """Asks for a higher token for `shard`, because a resource has rejected the current one."""
        self._native.renew(shard)


def item_of(fields: _native._Message | int | None) -> Message[Any] | Missed | None:
    if isinstance(fields, tuple):
        return Message(*fields)
    return None if fields is None else Missed(fields)


class Messages:
    def __init__(self, native: _native.Messages) -> None:
        self._native = native

    def close(self) -> None:
        """Ends the iteration, and discards the unread messages."""
        self._native.close()

    def _next_or_missed(self, timeout: float | None) -> Call[_native._Message | int | None]:
        def late() -> NoReturn:
            raise DeadlineError(f"no message or notice arrived within {timeout} s")

        return Call(self._native.next(True), timeout, late)
