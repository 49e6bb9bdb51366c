"""A member of a Coterie cluster, for programs without asyncio. See `coterie.aio` for those with it."""

from __future__ import annotations

from typing import AsyncIterator, Iterable, Iterator, Optional, TypeVar

from . import aio
from .errors import DeadlineError
from .loop_thread import LoopThread, StoppedError
from .seed_list import read_seeds
from .view import Change, Message, MemberId, View

__all__ = ["Change", "DeadlineError", "Member", "MemberId", "Message", "View", "join", "read_seeds"]

T = TypeVar("T")


def join(
    address: str = "127.0.0.1:0",
    *,
    seeds: Iterable[str],
    token: Optional[str] = None,
    timeout: Optional[float] = None,
) -> Member:
    """Becomes a member, to be reached by the others at `address`; a name there stands for its first IP. Waits for the
    seeds, for `timeout` seconds at most. Where nobody can be a member, that is a `ValueError` with their reason.
    After the timeout it raises `DeadlineError`, a `TimeoutError` that names the problem with each seed. Without a
    timeout it retries until the seeds are available, because they may start later than this program.

    In a closed cluster the seeds are lines of its list, `ip,port,key`, and a token lets this program in."""
    return Member(address, list(seeds), token, timeout)


class Member:
    """This program, as a member of its cluster. It lives in a thread of its own, so that a program that is busy is not
    taken for dead."""

    def __init__(self, address: str, seeds: list[str], token: Optional[str], timeout: Optional[float]) -> None:
        self._thread = LoopThread()
        self._loop = self._thread.loop
        try:
            self._member = self._thread.run(aio.join(address, seeds=seeds, token=token, timeout=timeout))
        except BaseException:
            self._thread.stop()
            raise

    @property
    def address(self) -> str:
        """Where it is reached."""
        return self._member.address

    def view(self) -> View:
        """All members, as this one was told last."""
        return self._member.view()

    def view_age(self) -> float:
        """Returns the seconds since a seed last confirmed the view. It stays near 1 while the seeds answer."""
        return self._member.view_age()

    def changes(self) -> Iterator[Change]:
        """Every change of the view from now on. The iterator waits for the next one until the member leaves."""
        return self._each(self._member.changes())

    def messages(self) -> Iterator[Message]:
        """Everything that other members say from now on. The iterator waits for the next one until the member leaves."""
        return self._each(self._member.messages())

    def _each(self, items: AsyncIterator[T]) -> Iterator[T]:
        def read() -> Iterator[T]:
            while True:
                try:
                    yield self._thread.run(_next(items))
                except (StopAsyncIteration, StoppedError):
                    return

        return read()

    def broadcast(self, content: str, timeout: Optional[float] = None) -> None:
        """Says something to every member; each hears it once. See `aio.Member.broadcast` for how long it waits."""
        self._thread.run(self._member.broadcast(content, timeout))

    def leave(self) -> None:
        """Ends it. Returns within 10 seconds, and may be called from any thread and more than once."""
        self._thread.stop(self._member.leave)

    def __enter__(self) -> Member:
        return self

    def __exit__(self, *_: object) -> None:
        self.leave()


async def _next(items: AsyncIterator[T]) -> T:
    return await items.__anext__()
