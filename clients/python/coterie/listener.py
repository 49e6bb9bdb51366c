"""Accepts inbound connections, and stops without leaving one open."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import socket
import ssl
from typing import Any

from . import sockets, streams

BACKLOG = 4096
"""The connections that the kernel accepts for a paused member. The probes of a long pause exceed asyncio's 100."""

END_POLLS = 50
"""Sleeps of 1 ms in which the event loop can close the transports of ended sockets. It needs about three."""


class Listener:
    """A server whose accepted sockets can all be closed, including those that asyncio is still setting up."""

    def __init__(self, listening: sockets.ListeningSocket, server: asyncio.AbstractServer) -> None:
        self._listening, self._server = listening, server
        self.port: int = listening.getsockname()[1]

    @classmethod
    async def start(
        cls,
        family: int,
        address: tuple[Any, ...],
        accept: streams.Accept,
        tls: ssl.SSLContext | None,
        handshake_timeout: float,
    ) -> Listener:
        listening = sockets.listen(family, address)
        factory = functools.partial(streams.inbound, accept)
        timeout = handshake_timeout if tls else None
        with contextlib.ExitStack() as on_failure:
            on_failure.callback(listening.close)
            # A cancelled `create_server` that serves would leave the socket registered with the event loop.
            server = await asyncio.get_running_loop().create_server(
                factory, sock=listening, ssl=tls, ssl_handshake_timeout=timeout, start_serving=False
            )
            on_failure.callback(server.close)
            await server.start_serving()
            # The argument of `create_server` would also make asyncio accept this many in one step.
            listening.listen(BACKLOG)
            on_failure.pop_all()
        return cls(listening, server)

    def close(self) -> None:
        """Closes the port in the next iteration of the event loop."""
        # asyncio creates a transport one iteration after it has accepted the socket. If the server closes in between,
        # an assertion fails and the socket stays open.
        self._listening.is_accepting = False
        asyncio.get_running_loop().call_soon(self._server.close)

    async def end_connections(self) -> None:
        """After `close`, ends the accepted connections that are still open, such as those in a TLS handshake."""
        await asyncio.sleep(0)
        for accepted in self._open_sockets():
            with contextlib.suppress(OSError):
                accepted.shutdown(socket.SHUT_RDWR)
        for _ in range(END_POLLS):
            if not self._open_sockets():
                return
            await asyncio.sleep(0.001)
        # `asyncio.run` may have cancelled the task that was to create a socket's transport.
        for accepted in self._open_sockets():
            accepted.close()

    def _open_sockets(self) -> list[socket.socket]:
        return [accepted for accepted in self._listening.accepted if accepted.fileno() != -1]
