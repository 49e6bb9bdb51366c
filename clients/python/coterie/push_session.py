"""A connection to a seed on which the client announces the protocol's extension."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Literal

from . import lease, session, wire
from .catalog import Catalog, CatalogUpdate
from .history import Roster
from .leaders import Leaders
from .rollback import Part, Replicated

VERSION = 6
"""The protocol version that the client announces."""

EXTENSION_VERSION = 4
"""The first version that has the extension."""

READS_SERVICES_VERSION = 5
"""The first version at which a member can decline urgent pushes of withdrawals."""

RELEASE = "python-0.4.0"

MESSAGE_BYTES_MAX = 64 << 20
"""The size of all parts of one message. It is twice what a seed queues for a connection."""

PING_INTERVAL = 1.0
"""Seconds between two pings, unless the seed or its leases need another interval."""

PINGS_PER_TIMEOUT = 3
PINGS_PER_LEASE = 4

DEFAULT_TIMEOUT = PINGS_PER_TIMEOUT * PING_INTERVAL
"""The session timeout of seeds that have the default failure timeout, in seconds."""


@dataclass(frozen=True)
class Check:
    """The progress of the check that a seed has the history of the view."""

    roster: Roster
    """The members in the seed's admission."""
    catalog: Catalog
    epoch: int
    """The view's epoch at the start of the check. A linearizable read cannot be older, unless after a restore."""
    awaits: Literal["read", "changes", "view"] = "read"
    sent_at: float = field(default_factory=lambda: time.monotonic())


class PushSession(session.Session):
    """Behaves as a basic session if the seed does not support the extension."""

    def __init__(
        self,
        seed: str,
        connection: wire.Connection,
        address: str,
        credentials: wire.Json,
        tags: Callable[[], Mapping[str, str]],
    ) -> None:
        super().__init__(seed, connection, address, credentials)
        self._own_address = address
        self._tags = tags
        self._pings_sent_at: deque[float] = deque()
        self._parts: dict[str, list[object]] = {}
        self._parts_bytes = 0
        self._reads_services = True
        self.opened_at = time.monotonic()
        self.pinged_at = 0.0
        self.alive_at = self.opened_at
        """When the latest answered ping was sent. The seed's process still ran then."""
        self.pushed_at = self.opened_at
        """When the latest push of the view, the leaders or a topic arrived."""
        self.is_extended: bool | None = None
        """Whether the seed supports the extension, or None until it has answered."""
        self.version = 0
        """The version of an extended session: the lower of the client's and the seed's."""
        self.cluster: str | None = None
        self.has_registered = False
        """Whether a registration was sent."""
        self.trusted_at: float | None = None
        """Since when the seed is known to have the history of the view. Only then do its pushes count."""
        self.is_ready = False
        """Whether the seed belongs to this member's cluster, and had a quorum at its latest answer to a ping."""
        self.is_settled = False
        """Whether the seed has a quorum, and has sent everything that it knew when it became trusted."""
        self.check: Check | None = None
        self.seed_list: wire.Json | None = None
        self.cluster_version = 1
        self.timeout = DEFAULT_TIMEOUT
        self.requested_interval = 0.0
        self.lease_time = 0.0
        """The length of the seed's leases in seconds, or 0 if it has offered none."""
        self.early_nonce = 0
        """The nonce of the latest grant that has overtaken the backlog. The grants in the backlog may be older."""
        self.services = CatalogUpdate()
        """The part of the catalog that belongs to the next view or changes."""
        self.leaders = Leaders()
        self.uncompared: dict[Part, Replicated] = {}
        """The member's leaders and topics when it sent the read, each until it is compared with this seed's."""

    def announce(self, cluster: str | None, has_short_timeouts: bool, wants_lease: bool) -> None:
        self.connection.say("COTERIE_EXTEND", version=VERSION, release=RELEASE)
        if has_short_timeouts:
            self.connection.say("COTERIE_SHORT_TIMEOUTS")
        self.connection.say("COTERIE_CLUSTER", {"cluster": cluster})
        self.ping(wants_lease)

    def state_reading(self, reads_services: bool) -> None:
        """States whether withdrawals of instances are urgent for this member, if the seed supports that."""
        if self.version >= READS_SERVICES_VERSION and reads_services != self._reads_services:
            self._reads_services = reads_services
            self.connection.say("COTERIE_READS_SERVICES", reads=reads_services)

    def register(self) -> None:
        self.has_registered = True
        if not self.is_extended:
            super().register()
        elif self._register_sent_at is None:
            self._register_sent_at = time.monotonic()
            self.connection.say("COTERIE_REGISTER", self._address, tags=self._tags(), **self._credentials)

    def ping(self, wants_lease: bool) -> None:
        self.pinged_at = time.monotonic()
        self._pings_sent_at.append(self.pinged_at)
        self.connection.say(
            "PING", wire.place("from_", self._own_address), nonce=lease.nonce() if wants_lease else None
        )

    def on_pong(self) -> float:
        """Records a `PONG` and returns when its ping was sent. A seed answers pings in order."""
        self.alive_at = self._pings_sent_at.popleft() if self._pings_sent_at else self.pinged_at
        return self.alive_at

    def next_ping_at(self) -> float:
        interval = max(self.requested_interval, min(PING_INTERVAL, self.timeout / PINGS_PER_TIMEOUT))
        return self.pinged_at + (min(interval, self.lease_time / PINGS_PER_LEASE) if self.lease_time else interval)

    def assemble(self, message: wire.Json, frame_bytes: int) -> wire.Json | None:
        """Returns a whole message, or None if more parts follow."""
        if "more" not in message:
            return message
        self._parts_bytes += frame_bytes
        if self._parts_bytes > MESSAGE_BYTES_MAX:
            raise ValueError(f"the parts of a message exceed {MESSAGE_BYTES_MAX} bytes")
        for key, value in message.items():
            if isinstance(value, list):
                self._parts.setdefault(key, []).extend(value)
        if message["more"]:
            return None
        lists, self._parts, self._parts_bytes = self._parts, {}, 0
        return {**message, **lists}

    def overdue(self) -> str | None:
        now = time.monotonic()
        if self._pings_sent_at and now - self._pings_sent_at[0] > session.LIST_TIMEOUT:
            return f"no answer to a ping within {session.LIST_TIMEOUT:g} s"
        if self.check is not None and now - self.check.sent_at > session.REGISTER_TIMEOUT:
            return f"no view within {session.REGISTER_TIMEOUT:g} s"
        return super().overdue()
