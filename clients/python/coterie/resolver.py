"""Resolves host names without an executor.

Python shuts all executors down when the main thread ends, although other threads may still use a member.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import os
import socket
import threading
from collections.abc import Sequence
from typing import Any

Addresses = Sequence[tuple[int, int, int, str, tuple[Any, ...]]]
"""The result of `socket.getaddrinfo`."""

_pending: dict[tuple[int, str, int], concurrent.futures.Future[Addresses]] = {}
"""The running lookups by process ID, host and port. Retries share one, so a hung resolver cannot pile up threads."""


async def resolve(host: str, port: int) -> Addresses:
    """Returns the TCP addresses of `host`. It looks a name up on a daemon thread."""
    try:
        return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_NUMERICHOST)
    except socket.gaierror:
        pass
    key = (os.getpid(), host, port)
    created: concurrent.futures.Future[Addresses] = concurrent.futures.Future()
    # A caller that times out cannot cancel a running future.
    created.set_running_or_notify_cancel()

    def look_up() -> None:
        try:
            try:
                found = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
            finally:
                del _pending[key]
        except Exception as error:
            created.set_exception(error)
        else:
            created.set_result(found)

    lookup = _pending.setdefault(key, created)
    if lookup is created:
        try:
            threading.Thread(target=look_up, name="coterie-resolver", daemon=True).start()
        except RuntimeError:
            # The process is at its limit of threads, or an early Python 3.12 has seen the main thread end.
            look_up()
    return await asyncio.wrap_future(lookup)
