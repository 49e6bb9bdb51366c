"""Resolves host names, and remembers their addresses for the times when the name server does not answer.

Each lookup has a daemon thread of its own. In an executor, a hung lookup would delay other work and the exit. Python
also shuts all executors down when the main thread ends, although other threads may still use a member.

All members of a process share this state. It has no lock, because a forked child could inherit one that is held.
"""

from __future__ import annotations

import _socket
import asyncio
import contextlib
import copy
import os
import socket
import threading
from collections.abc import Callable, Iterator, Sequence
from typing import Any, NamedTuple

REMEMBERED_MAX = 1024
"""The number of host names with a port that are remembered. A member knows at most 128 seeds beside its list."""


class Address(NamedTuple):
    family: int
    socket_address: tuple[Any, ...]

    @property
    def ip(self) -> str:
        return str(self.socket_address[0])

    def with_port(self, port: int) -> Address:
        return Address(self.family, (self.ip, port, *self.socket_address[2:]))


class Memory:
    """The addresses of one host name with a port: those of the latest answer, and the last working one."""

    def __init__(self) -> None:
        self.working: Address | None = None
        self.addresses: Sequence[Address] = ()
        """In the order in which they are dialled without an answer."""

    def record_answer(self, answer: Sequence[Address]) -> None:
        """The working address stays behind an answer that lacks it, because that answer may be wrong."""
        working = [] if self.working is None else [self.working]
        self.addresses = list(dict.fromkeys([*working, *answer] if self.working in answer else [*answer, *working]))

    def record_attempt(self, address: Address) -> None:
        """Moves the address to the end. If it is silent until the dial's timeout, the next dial starts with another."""
        self.addresses = sorted(self.addresses, key=lambda it: it == address)

    def record_connection(self, address: Address) -> None:
        self.working = address
        self.addresses = list(dict.fromkeys([address, *self.addresses]))


class Lookup:
    """One lookup of a name. Callers in any thread share it, so a hung name server cannot pile up threads."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._result: Sequence[Address] | Exception | None = None
        self._wakers: set[Callable[[], None]] = set()

    @classmethod
    def of(cls, host: str) -> Lookup:
        """Returns the pending lookup of `host`, or starts one."""
        created = cls(host)
        lookup = _pending.setdefault((os.getpid(), host), created)
        if lookup is created:
            try:
                threading.Thread(target=lookup._run, name="coterie-resolver", daemon=True).start()
            except RuntimeError:
                # The process is at its limit of threads, or an early Python 3.12 has seen the main thread end.
                lookup._run()
        return lookup

    def _run(self) -> None:
        result: Sequence[Address] | Exception
        try:
            found = socket.getaddrinfo(self._host, 0, type=socket.SOCK_STREAM)
            result = answer = [Address(it[0], it[4]) for it in found]
            # The answer also serves later dials, if those that asked for it have ended.
            for (host, port), memory in _remembered.copy().items():
                if host == self._host:
                    memory.record_answer([it.with_port(port) for it in answer])
        except Exception as error:
            result = error.with_traceback(None)
        finally:
            _pending.pop((os.getpid(), self._host), None)
        self._result = result
        for wake in self._wakers.copy():
            wake()

    @contextlib.contextmanager
    def completion(self) -> Iterator[asyncio.Future[None]]:
        """Provides a future that is done when the lookup is. A hung lookup keeps nothing of a former caller."""
        loop = asyncio.get_running_loop()
        future = loop.create_future()

        def complete() -> None:
            if not future.done():
                future.set_result(None)

        def wake() -> None:
            # The loop of a member that has left may be closed.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(complete)

        self._wakers.add(wake)
        try:
            if self._result is not None:
                complete()
            yield future
        finally:
            self._wakers.discard(wake)

    def answer(self, port: int) -> list[Address]:
        """Returns no address while the lookup is pending, or if it has failed."""
        result = self._result
        return [it.with_port(port) for it in result] if isinstance(result, Sequence) else []

    async def wait(self, port: int) -> list[Address]:
        """Returns at least one address, or raises the error of the lookup."""
        with self.completion() as completion:
            await completion
        if isinstance(self._result, Exception):
            # A shared error would collect the frames of all callers.
            raise copy.copy(self._result)
        if not (answer := self.answer(port)):
            raise OSError(f"{self._host} has no address")
        return answer


_pending: dict[tuple[int, str], Lookup] = {}
"""By process ID and name. A forked child lacks the threads of its parent's lookups."""

_remembered: dict[tuple[str, int], Memory] = {}
"""By name and port. The one that was dialled longest ago is first."""


def parse(host: str, port: int) -> list[Address]:
    """Returns the address that `host` spells, or none if it is a name."""
    try:
        # gevent replaces the function of `socket` with one that waits for a pool, which hung lookups can fill.
        found = _socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        return []
    return [Address(it[0], it[4]) for it in found]


async def resolve(host: str, port: int) -> list[Address]:
    """Returns the current TCP addresses of `host`, of which there is at least one."""
    return parse(host, port) or await Lookup.of(host).wait(port)


def remember(host: str, port: int) -> Memory:
    """Returns the memory of a name that is being dialled, and evicts the oldest beyond the limit."""
    memory = _remembered.pop((host, port), Memory())
    _remembered[host, port] = memory
    for key in list(_remembered)[:-REMEMBERED_MAX]:
        _remembered.pop(key, None)
    return memory


def last_working(host: str, port: int) -> Address | None:
    memory = _remembered.get((host, port))
    return None if memory is None else memory.working
