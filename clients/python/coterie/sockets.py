"""Creates the client's sockets, and closes them in forked children.

If a child kept them, a crashed parent's port would accept connections and its links would stay open. The cluster would
then take the crash for a pause. A fork in C runs no Python hook, so `process` calls `close_inherited` later.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import socket
import threading
import weakref
from typing import Any, Protocol

from . import resolver

LOOKUP_WAIT = 0.25
"""Seconds that a dial waits for the lookup of a name, before it uses a remembered address."""


class _Socket(Protocol):
    def fileno(self) -> int: ...


_tracked: weakref.WeakKeyDictionary[_Socket, tuple[int, int] | None] = weakref.WeakKeyDictionary()
"""The identity of each socket. A child may close a descriptor and reuse its number before the fork is noticed."""
_lock = threading.RLock()
"""Held during a fork, so that no socket is open but not yet tracked."""


def _identity(descriptor: int) -> tuple[int, int] | None:
    try:
        status = os.fstat(descriptor)
    except OSError:
        return None
    return status.st_dev, status.st_ino


def track(item: _Socket) -> None:
    """Makes every forked child close its copy of `item`."""
    with _lock:
        _tracked[item] = _identity(item.fileno())


class ListeningSocket(socket.socket):
    """Tracks the sockets that it accepts."""

    def __init__(self, family: int, descriptor: int) -> None:
        # asyncio disables Nagle's algorithm only on sockets that name their protocol.
        super().__init__(family, socket.SOCK_STREAM, socket.IPPROTO_TCP, descriptor)
        self.is_accepting = True
        self.accepted: list[socket.socket] = []
        """The accepted sockets. Those that are closed stay until the next `accept`."""

    def accept(self) -> tuple[socket.socket, Any]:
        if not self.is_accepting:
            raise BlockingIOError
        with _lock:
            accepted, address = super().accept()
            track(accepted)
        self.accepted = [*(earlier for earlier in self.accepted if earlier.fileno() != -1), accepted]
        return accepted, address


def listen(family: int, address: tuple[Any, ...]) -> ListeningSocket:
    """Returns a listening socket."""
    with _lock:
        try:
            bound = socket.create_server(address, family=family)
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            advice = "each process needs its own port, and port 0 selects a free one"
            raise OSError(error.errno, f"cannot listen on {address[0]} port {address[1]}: in use; {advice}") from None
        listener = ListeningSocket(family, bound.detach())
        track(listener)
    return listener


async def connect(host: str, port: int) -> socket.socket:
    """Returns a socket that is connected to the first address of `host` that accepts.

    If the lookup of a name fails or is slow, it dials the remembered addresses meanwhile.
    """
    if addresses := resolver.parse(host, port):
        return await _connect_to_any(addresses, resolver.Memory())
    memory = resolver.remember(host, port)
    lookup = resolver.Lookup.of(host)
    if memory.addresses:
        with lookup.completion() as completion:
            await asyncio.wait([completion], timeout=LOOKUP_WAIT)
            if not lookup.answer(port) and (connected := await _connect_from_memory(memory, lookup, completion, port)):
                return connected
    return await _connect_to_any(await lookup.wait(port), memory)


async def _connect_from_memory(
    memory: resolver.Memory, lookup: resolver.Lookup, completion: asyncio.Future[None], port: int
) -> socket.socket | None:
    """Returns None if no remembered address accepts, or if the lookup names another address first."""
    for address in memory.addresses:
        attempt = asyncio.ensure_future(_connect_to(address, memory))
        try:
            events: list[asyncio.Future[Any]] = [attempt, completion]
            await asyncio.wait(events, return_when=asyncio.FIRST_COMPLETED)
            if not (answer := lookup.answer(port)) or address in answer:
                await asyncio.wait([attempt])
                if attempt.exception() is None:
                    return attempt.result()
        except BaseException:
            _abandon(attempt)
            raise
        _abandon(attempt)
        if lookup.answer(port):
            break
    return None


def _abandon(attempt: asyncio.Future[socket.socket]) -> None:
    if not attempt.cancel() and not attempt.cancelled() and attempt.exception() is None:
        attempt.result().close()


async def _connect_to_any(addresses: list[resolver.Address], memory: resolver.Memory) -> socket.socket:
    """Raises the error of the last address if none accepts."""
    for address in addresses[:-1]:
        with contextlib.suppress(OSError):
            return await _connect_to(address, memory)
    return await _connect_to(addresses[-1], memory)


async def _connect_to(address: resolver.Address, memory: resolver.Memory) -> socket.socket:
    memory.record_attempt(address)
    with _lock:
        connecting = socket.socket(address.family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
        track(connecting)
    try:
        connecting.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connecting, address.socket_address)
    except BaseException:
        connecting.close()
        raise
    memory.record_connection(address)
    return connecting


def connect_unix(path: str) -> socket.socket:
    """Returns a non-blocking connection to a Unix socket. If the listener's queue is full, it fails at once."""
    with _lock:
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        track(connection)
    try:
        connection.setblocking(False)
        connection.connect(path)
    except BaseException:
        connection.close()
        raise
    return connection


def close_inherited() -> None:
    """Closes a forked child's copies of the parent's sockets."""
    global _lock
    # The thread that holds the lock may not exist in the child.
    _lock = threading.RLock()
    descriptors = {item.fileno() for item, known in _tracked.items() if known and known == _identity(item.fileno())}
    _tracked.clear()
    if descriptors:
        # The socket objects may still close their descriptors, so each descriptor is replaced instead of freed.
        with socket.socket() as placeholder:
            placeholder.setblocking(False)
            for descriptor in descriptors - {placeholder.fileno()}:
                with contextlib.suppress(OSError):
                    os.dup2(placeholder.fileno(), descriptor, inheritable=False)


if hasattr(os, "register_at_fork"):
    # A child has a new lock, so each call looks it up.
    os.register_at_fork(before=lambda: _lock.acquire(), after_in_parent=lambda: _lock.release())
