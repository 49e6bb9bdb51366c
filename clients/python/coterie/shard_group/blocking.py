"""Shard groups, for programs without asyncio. `aio` documents each call."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from ..failures import is_failure
from ..loop_thread import StoppedError
from . import aio
from .handles import ShardHandle
from .table import ShardOwners

if TYPE_CHECKING:
    from ..blocking import Features


class ShardGroup:
    """A named group of shards, which the seeds spread evenly over its candidates."""

    def __init__(self, member: Features, group: aio.ShardGroup) -> None:
        self._member = member
        self._group = group
        self.name = group.name

    def join(self, timeout: float | None = None) -> Candidacy:
        """Makes this member a candidate, and waits for the commit. A timeout raises `DeadlineError` and withdraws."""
        return Candidacy(self._member, self._member._run(self._group.join(timeout)))

    def watch(self, timeout: float | None = None) -> OwnerChanges:
        """Subscribes to the owners of the shards, and waits until the seeds have sent them."""
        return OwnerChanges(self._member, self._member._run(self._group.watch(timeout)))


class Candidacy(Iterator["Shard"]):
    """Iterates over the shards that the seeds grant to this member, until it withdraws or leaves.

    Leaving the `with` block withdraws without waiting. If an error leaves the block, the seeds record a failure.
    """

    def __init__(self, member: Features, candidacy: aio.Candidacy) -> None:
        self._member = member
        self._candidacy = candidacy

    def next(self, timeout: float | None = None) -> Shard | None:
        """Waits for the next shard. Returns None once the candidacy has ended, and raises `DeadlineError` on a timeout.

        Several threads may call it, and each shard goes to one of them.
        """
        link, own = self._candidacy._link, self._candidacy._candidacy
        deadline = None if timeout is None else time.monotonic() + timeout
        # The caller's thread takes the shard, so that Ctrl-C during the wait cannot lose one.
        while (held := link.take(own)) is None:
            remaining = None if deadline is None else deadline - time.monotonic()
            if own.has_ended or (remaining is not None and remaining <= 0):
                self._candidacy._check_end(timeout)
                return None
            try:
                self._member._run(link.extension.signal.wait_for(lambda: own.offers or own.has_ended, remaining))
            except StoppedError:
                return None
        return Shard(link, held)

    def __next__(self) -> Shard:
        if (shard := self.next()) is None:
            raise StopIteration
        return shard

    def withdraw(self, timeout: float | None = None) -> None:
        """Requests the release of all shards, and waits until other threads have released them and the seeds agree."""
        self._member._run(self._candidacy.withdraw(timeout))

    def __enter__(self) -> Candidacy:
        return self

    def __exit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._candidacy._link.withdraw(self._candidacy._candidacy, error)


class Shard(ShardHandle):
    """This member's ownership of one shard. Leaving the `with` block releases it.

    Finish the work in progress when a release is requested, and abort it on a loss. Release a lost shard too.
    """

    def release_requested(self, timeout: float | None = None) -> bool:
        """Waits until `is_release_requested` is true. Returns False if it is still false after `timeout` seconds."""
        return self._wait_for(self.is_release_requested, timeout)

    def lost(self, timeout: float | None = None) -> str | None:
        """Waits until the ownership ends and returns the reason, or None if it lasts for `timeout` seconds."""
        self._wait_for(lambda: not self.is_owner(), timeout)
        return self._held.loss

    def _wait_for(self, condition: Callable[[], bool], timeout: float | None) -> bool:
        """Waits in the caller's thread, so that it ends with the lease even if the member's thread is stalled."""
        deadline = math.inf if timeout is None else time.monotonic() + timeout
        changed, lease = threading.Event(), self._held.lease
        self._held.wakers.append(changed.set)
        try:
            while not condition():
                remaining = deadline - time.monotonic()
                if remaining <= 0:
                    return False
                changed.wait(min(remaining, threading.TIMEOUT_MAX if lease is None else lease.remaining()))
                changed.clear()
            return True
        finally:
            self._held.wakers.remove(changed.set)

    def __enter__(self) -> Shard:
        return self

    def __exit__(self, _type: object = None, error: object = None, *_: object) -> None:
        self._link.release(self._held, is_failure(error))


class OwnerChanges(Iterator[ShardOwners]):
    """Iterates over the current owners of a group's shards and each later state. A slow reader gets only the latest.

    The subscription ends with `close`, with the `with` block, or when the object is garbage collected.
    """

    def __init__(self, member: Features, changes: aio.OwnerChanges) -> None:
        self._member = member
        self._changes = changes

    def current(self) -> ShardOwners:
        """Returns the owners that this member last learned of. After `close` or a leave, it knows none."""
        return self._changes.current()

    def __next__(self) -> ShardOwners:
        return next(self._member._each(self._changes))

    def close(self) -> None:
        """Ends the subscription and the iteration."""
        self._changes.close()

    def __enter__(self) -> OwnerChanges:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
