"""Closes connections with other members, and inbound connections, that have become silent."""

from __future__ import annotations

import time

from . import wire
from .progress import Deadline

PING_AFTER = 5.0
"""Seconds of silence after which a neighbour is sent a `PING`."""

INCOMPLETE_PING_AFTER = 0.5
"""Seconds for which a frame must stay incomplete before its sender gets a `PING`.

An older sender may close right after a quick burst. A write would then reset the connection and lose its data.
"""

SILENCE_TIMEOUT = 10.0
"""Seconds in which a frame must arrive after that `PING`, or on a connection that has not sent `HELLO`.

A transfer that progresses extends them.
"""


class Keepalive:
    """The deadlines of all connections except those to seeds."""

    def __init__(self) -> None:
        self._neighbours: dict[wire.Connection, float] = {}
        """Since when each neighbour has been silent."""
        self._deadlines: dict[wire.Connection, Deadline] = {}
        self._incomplete: dict[wire.Connection, float] = {}
        """When a check first found each neighbour's present frame incomplete."""

    def watch(self, connection: wire.Connection, may_ping: bool) -> None:
        """Restarts the deadline of a connection. Call it when the connection opens and after each frame."""
        if may_ping:
            self._neighbours[connection] = time.monotonic()
            self._deadlines.pop(connection, None)
            self._incomplete.pop(connection, None)
        else:
            self._deadlines[connection] = Deadline(connection.traffic)

    def forget(self, connection: wire.Connection) -> None:
        self._neighbours.pop(connection, None)
        self._incomplete.pop(connection, None)
        self._deadlines.pop(connection, None)

    def check(self, own_address: str) -> None:
        """Pings idle neighbours and closes connections whose deadline has passed. Call it periodically."""
        now = time.monotonic()
        for connection, silent_since in self._neighbours.items():
            if is_idle := now - silent_since > PING_AFTER and connection not in self._deadlines:
                # The timeout runs from the ping, so a stalled event loop does not close healthy links.
                self._deadlines[connection] = Deadline(connection.traffic)
            # The sender of a slow frame needs a sign of life, because its own pings wait behind that frame.
            is_arriving = (connection.partly_heard_at() or 0) > connection.written_at
            if is_idle or (is_arriving and now - self._incomplete.setdefault(connection, now) > INCOMPLETE_PING_AFTER):
                connection.say("PING", wire.place("from_", own_address))
        for connection, deadline in self._deadlines.items():
            if deadline.poll_expired(SILENCE_TIMEOUT):
                if connection in self._neighbours:
                    # The neighbour would otherwise report a broken connection, which ends a pause tolerance.
                    connection.say("COTERIE_CLOSE")
                connection.close()
