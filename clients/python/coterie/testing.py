"""Gives an application's code a leadership or a shard in a unit test, without a cluster.

For a test with a real cluster, run `coterie up -- pytest`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Generic, Literal, TypeVar, cast

from . import _blocking, _native, aio
from ._waiting import Call
from ._work import HeldWork

__all__ = ["Grant"]

T = TypeVar("T")

_POLL_INTERVAL = 0.002
"""Seconds between two looks at a grant. No native thread wakes a call that waits for one."""


class Grant:
    """One term of work, which the test controls. Pass one of its four handles to the code under test."""

    def __init__(self, token: int = 1, shard: int = 0) -> None:
        self.token = token
        self.index = shard
        self.outcome: Literal["released", "failed"] | None = None
        """How the code has ended the work, or None while it has not. A resignation counts as `released`."""
        self._loss: str | None = None
        self._is_release_requested = False

    def leadership(self) -> _blocking.Leadership:
        """Returns the work as `Election.campaign` does."""
        return _Leadership(_Member.create(), cast("_native.Leadership", _Handle(self, "resigned")))

    def shard(self) -> _blocking.Shard:
        """Returns the work as a `Candidacy` does."""
        return _Shard(_Member.create(), cast("_native.Shard", _Handle(self, "released")))

    def async_leadership(self) -> aio.Leadership:
        """Like `leadership`, for the `asyncio` API."""
        return _AsyncLeadership(_Member.create(), cast("_native.Leadership", _Handle(self, "resigned")))

    def async_shard(self) -> aio.Shard:
        """Like `shard`, for the `asyncio` API."""
        return _AsyncShard(_Member.create(), cast("_native.Shard", _Handle(self, "released")))

    def request_release(self) -> None:
        """Asks for the shard, as a drain does. A leadership has no such request; end it with `lose("drained")`."""
        self._is_release_requested = True

    def lose(self, reason: str = "lease_lapsed") -> None:
        """Ends the work. `lost` then returns `reason`, unless the work has ended before."""
        self._loss = self._loss or reason


class _Condition(Generic[T]):
    """An operation that ends when `read` returns a true value."""

    def __init__(self, read: Callable[[], T]) -> None:
        self._read = read

    def poll(self, *_: object) -> tuple[T] | None:
        return (value,) if (value := self._read()) else None

    def cancel(self) -> None:
        """Does nothing, because the operation only reads."""


class _PolledCall(Call[T]):
    def __init__(self, read: Callable[[], T], timeout: float | None) -> None:
        super().__init__(cast("_native.Operation[T]", _Condition(read)), timeout, read)

    def next_wait(self) -> float | None:
        seconds = super().next_wait()
        return None if seconds is None else min(seconds, _POLL_INTERVAL)


class _Handle:
    """Stands for a native leadership or shard. `own_end` is the reason after the code has ended it."""

    def __init__(self, grant: Grant, own_end: str) -> None:
        self._grant = grant
        self._own_end = own_end

    def id(self) -> tuple[str, int]:
        return ("127.0.0.1:1", 1)

    def token(self) -> int:
        return self._grant.token

    def index(self) -> int:
        return self._grant.index

    def loss(self) -> str | None:
        return self._grant._loss

    def is_held(self) -> bool:
        return self.loss() is None

    def is_release_requested(self) -> bool:
        return self._grant._is_release_requested or not self.is_held()

    def end(self, failure: str | None) -> None:
        self._grant.outcome = self._grant.outcome or ("released" if failure is None else "failed")
        self._grant.lose(self._own_end)


class _Member:
    """Stands for the member that keeps a handle, and for its native part."""

    def __init__(self) -> None:
        self._work = HeldWork()
        self._native = self

    @classmethod
    def create(cls) -> Any:
        return cls()

    def is_inherited(self) -> bool:
        return False


class _Waits:
    """Replaces the native waits of a leadership or a shard."""

    _handle: Any

    def _lost(self, timeout: float | None) -> Call[str | None]:
        return _PolledCall(self._handle.loss, timeout)

    def _release_requested(self, timeout: float | None) -> Call[bool]:
        return _PolledCall(self._handle.is_release_requested, timeout)

    def _resign(self, timeout: float | None) -> Call[object]:
        self._handle.end(None)
        return _PolledCall(self._handle.loss, timeout)


class _Leadership(_Waits, _blocking.Leadership):
    pass


class _Shard(_Waits, _blocking.Shard):
    pass


class _AsyncLeadership(_Waits, aio.Leadership):
    pass


class _AsyncShard(_Waits, aio.Shard):
    pass
