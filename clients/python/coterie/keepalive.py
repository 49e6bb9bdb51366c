"""Closes connections with other members, and inbound connections, that have become silent."""

from __future__ import annotations

import time
from dataclasses import dataclass

from . import wire

PING_AFTER = 5.0
"""Seconds of silence after which a neighbour is sent a `PING`."""

SILENCE_TIMEOUT = 10.0
"""Seconds in which a frame must arrive after that `PING`, or on a connection that has not sent `HELLO`."""


@dataclass
class _Watch:
    may_ping: bool
    waiting_since: float


class Keepalive:
    """The deadlines of all connections except those to seeds."""

    def __init__(self) -> None:
        self._watches: dict[wire.Connection, _Watch] = {}

    def watch(self, connection: wire.Connection, may_ping: bool) -> None:
        """Restarts the deadline of a connection. Call it when the connection opens and after each frame."""
        self._watches[connection] = _Watch(may_ping, time.monotonic())

    def forget(self, connection: wire.Connection) -> None:
        self._watches.pop(connection, None)

    def check(self, own_address: str) -> None:
        """Pings idle neighbours and closes connections whose deadline has passed. Call it periodically."""
        now = time.monotonic()
        for connection, watch in self._watches.items():
            silence = now - watch.waiting_since
            if watch.may_ping and silence > PING_AFTER:
                # The timeout runs from the ping, so a stalled event loop does not close healthy links.
                watch.may_ping, watch.waiting_since = False, now
                connection.say("PING", wire.place("from_", own_address))
            elif not watch.may_ping and silence > SILENCE_TIMEOUT:
                connection.close()
