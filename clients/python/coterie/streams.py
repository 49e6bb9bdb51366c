"""Creates asyncio streams that need no garbage collection after their connection has ended.

An error's traceback refers to frames, which refer to the stream or the future that stores the error. Only the cycle
collector frees such a cycle, and in a large program it seldom visits old objects. Each TLS stream keeps at least
256 KiB until then.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from collections.abc import Callable
from types import FrameType

Accept = Callable[[asyncio.StreamReader, asyncio.StreamWriter], None]


def drop_traceback(error: BaseException) -> None:
    error.__traceback__ = None


class _Protocol(asyncio.StreamReaderProtocol):
    def connection_lost(self, exc: Exception | None) -> None:
        # A future stores the traceback beside the error, so it cannot be dropped later.
        if exc is not None:
            drop_traceback(exc)
        super().connection_lost(exc)


async def outbound(
    connected: socket.socket, tls: ssl.SSLContext | None, host: str
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """Works like `asyncio.open_connection`. The caller must drop the traceback of a failed handshake."""
    loop, reader = asyncio.get_running_loop(), asyncio.StreamReader()
    transport, protocol = await loop.create_connection(
        lambda: _Protocol(reader), sock=connected, ssl=tls, server_hostname=host if tls else None
    )
    return reader, asyncio.StreamWriter(transport, protocol, reader, loop)


def _drop_tracebacks_in(frame: FrameType) -> None:
    for value in frame.f_locals.values():
        if asyncio.isfuture(value) and value.done() and not value.cancelled() and (error := value.exception()):
            drop_traceback(error)


def inbound(accept: Accept) -> asyncio.Protocol:
    """Returns the protocol for a socket that a server has accepted."""
    # asyncio calls this from a task that awaits the handshake. Only a future in its frame has the error.
    if (task := asyncio.current_task()) is not None and (frames := task.get_stack(limit=1)):
        task.add_done_callback(lambda _: _drop_tracebacks_in(frames[0]))
    return _Protocol(asyncio.StreamReader(), accept)
