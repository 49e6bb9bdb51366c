"""The connections with each neighbour, and which of them gossip can trust.

In a secure cluster, TLS authenticates only the connections that this member dials, and it sends gossip only on those.
Two Python members therefore dial each other, and each receives on an inbound connection. The dialler signs the
acceptor's address and run ID in its `begin`. Only the acceptor can read that proof, and no other member accepts it.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from .. import detector, keepalive, progress
from ..wire import Connection

BASIC_AFTER = 2.0
"""Seconds in which a new link must begin the exchange. After them, its neighbour counts as basic."""

SILENT_AFTER = 3.0
"""Seconds after a ping was due at which a link without traffic no longer counts."""

BASIC_LINKS_MAX = 8
"""The number of basic links at which only Rust peers are dialled, because another JSON member may be basic too."""

SILENT_LINKS_MAX = 16
"""The number of silent links that are replaced before they time out."""


@dataclass
class Link:
    """A neighbour to which this member sends gossip."""

    up_at: float
    run_id: int | None
    """The run ID that TLS has proved, or None in an insecure cluster."""
    connections: list[Connection] = field(default_factory=list)
    """Two members that dial each other have two connections. This member writes to the last."""
    round_trip: detector.RoundTrip = field(default_factory=detector.RoundTrip, kw_only=True)
    syncs: bool = False
    """Whether the neighbour has sent `begin` on a trusted connection that is still open."""
    is_congested: bool = False
    """Whether it gets no gossip until its backlog is sent."""
    is_stalled: bool = False
    """Whether a broadcast has waited in vain for its present backlog."""
    _traffic: dict[Connection, progress.Traffic] = field(default_factory=dict, init=False)
    _uploaded_at: float = field(default=-math.inf, init=False)

    @property
    def connection(self) -> Connection:
        return self.connections[-1]

    def is_basic(self, now: float) -> bool:
        return not self.syncs and now >= self.up_at + BASIC_AFTER

    def poll_upload(self, now: float) -> None:
        """Records the progress of a long upload, during which a Rust peer sends nothing. Call it periodically."""
        before, self._traffic = self._traffic, {it: it.traffic() for it in self.connections}
        if any(it in before and traffic.uploaded_since(before[it]) > 0 for it, traffic in self._traffic.items()):
            self._uploaded_at = now

    def is_silent(self, now: float, idle_time: float | None) -> bool:
        ping_after = keepalive.PING_AFTER if idle_time is None else max(idle_time, detector.NATIVE_IDLE)
        active_at = max([self._uploaded_at, *(it.partly_heard_at() or it.heard_at for it in self.connections)])
        return now - active_at > ping_after + SILENT_AFTER


class Links(dict[str, Link]):
    """The links by the neighbour's address."""

    def __init__(self) -> None:
        super().__init__()
        self.claimed: dict[Connection, str] = {}
        """The address that each connection was dialled at, or that its `HELLO` claims."""
        self.begun: dict[Connection, int | None] = {}
        """The connections that have sent `begin`. A secure inbound one has the run ID that signed it."""

    def of(self, connection: Connection) -> Link | None:
        """Returns the link to whose neighbour the connection certainly belongs."""
        link = self.get(self.claimed.get(connection, ""))
        if link is None or connection in link.connections:
            return link
        return link if link.run_id is not None and self.begun.get(connection) == link.run_id else None

    def receiving(self, now: float) -> set[str]:
        """Returns the neighbours from which a slow frame is arriving."""
        times = ((address, it.partly_heard_at()) for it, address in self.claimed.items() if self.of(it) is not None)
        return {address for address, at in times if at is not None and now - at < progress.PAUSE_MAX}

    def awaiting_dial(self, run_id_at: Callable[[str], int | None]) -> list[str]:
        """Returns the members that have proved an inbound connection, and get no gossip yet."""
        proved = ((self.claimed[connection], run_id) for connection, run_id in self.begun.items() if run_id is not None)
        return [address for address, run_id in proved if address not in self and run_id == run_id_at(address)]

    def candidates(
        self,
        now: float,
        wanted: int,
        members: Iterable[str],
        is_native: Callable[[str], bool],
        idle_time: Callable[[str], float | None],
    ) -> list[str]:
        """Returns the members to choose from, if fewer than `wanted` links are neither silent nor basic JSON ones."""
        live = [address for address, link in self.items() if not link.is_silent(now, idle_time(address))]
        basic = sum(self[address].is_basic(now) and not is_native(address) for address in live)
        if len(live) - basic >= wanted or len(self) - len(live) >= SILENT_LINKS_MAX:
            return []
        strangers = [address for address in members if address not in self]
        return strangers if basic < BASIC_LINKS_MAX else list(filter(is_native, strangers))
