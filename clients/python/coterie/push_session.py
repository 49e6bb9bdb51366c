"""A connection to a seed on which the client announces the protocol's extension."""

from __future__ import annotations

import math
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Literal

from . import lease, session, wire
from .catalog import Catalog, CatalogUpdate
from .history import Roster
from .leaders import Leaders
from .lease import PING_INTERVAL, PINGS_PER_LEASE
from .progress import TRANSFER_BYTES_MIN, Deadline
from .resume import Push, Resume
from .rollback import Part, Replicated
from .waiting import RESEND_DELAY

VERSION = 7
"""The protocol version that the client announces."""

EXTENSION_VERSION = 4
"""The first version that has the extension."""

READS_SERVICES_VERSION = 5
"""The first version at which a member can decline urgent pushes of withdrawals."""

FETCH_VERSION = 7
"""The first version at which a seed holds the view back until the member fetches it."""

WARNINGS_VERSION = 7
"""The first version at which a member can report its health warnings."""

RELEASE = "python-0.6.0"

MESSAGE_BYTES_MAX = 64 << 20
"""The size of all parts of one message. It is twice what a seed queues for a connection."""

PINGS_PER_TIMEOUT = 3

RESUME_WAIT_MIN = 0.1
"""The shortest time, in seconds, for which a member with a lease waits for a seed's first byte after its own pause."""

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
    missed: Push | None = None
    """The push that leads from the view to `roster`, if the seed has already sent it."""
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
        self._pings: deque[Deadline] = deque()
        self._received_at_pong = 0
        """The bytes that had arrived at the latest `PONG`."""
        self._round_trip = math.inf
        """The shortest time in which the seed has answered a ping."""
        self._paused_from = math.inf
        """The time after which a ping shows that this member was paused. `pinged_at` is reset to force a ping."""
        self._received_at_resume = 0
        self.resume_due_at = math.inf
        """When the seed must have sent something after this member's pause."""
        self._requested_at: dict[str, float] = {}
        """When the latest signed request of each type was sent."""
        self._changes_request = 0, -math.inf
        """The epoch and the time of the latest request for missed changes."""
        self.run_id: int = credentials["life"]
        self._parts: dict[str, list[object]] = {}
        self._parts_bytes = 0
        self._reads_services = True
        self._warnings: list[str] = []
        self.opened_at = time.monotonic()
        self.pinged_at = 0.0
        self.alive_at = self.opened_at
        """When the latest answered ping was sent. The seed's process still ran then."""
        self.pushed_at = self.opened_at
        """When the latest push of the view, the leaders or a topic arrived."""
        self.transferred_at = -math.inf
        """When the latest `PONG` arrived that followed a transfer."""
        self.is_extended: bool | None = None
        """Whether the seed supports the extension, or None until it has answered."""
        self.version = 0
        """The version of an extended session: the lower of the client's and the seed's."""
        self.cluster: str | None = None
        self.bound_at: float | None = None
        """When the member sent its registration, its `FETCH` or its `OPEN`."""
        self.awaits_offer = False
        """Whether the seed will answer the registration with an `OFFER` instead of the view."""
        self.resume: Resume | None = None
        self.lacks_quorum: bool | None = None
        """Whether the seed had no quorum at its latest answer to a ping, or None before the first."""
        self.trusted_at: float | None = None
        """Since when the seed is known to have the history of the view. Only then do its pushes count."""
        self.is_ready = False
        """Whether the seed belongs to this member's cluster, and had a quorum at its latest answer to a ping."""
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

    def close(self) -> None:
        """Announces the end. The seed would otherwise take it for a crash, which ends a pause tolerance."""
        if self.is_extended:
            self.connection.say("COTERIE_CLOSE")
        super().close()

    def state_reading(self, reads_services: bool) -> None:
        """States whether withdrawals of instances are urgent for this member, if the seed supports that."""
        if self.version >= READS_SERVICES_VERSION and reads_services != self._reads_services:
            self._reads_services = reads_services
            self.connection.say("COTERIE_READS_SERVICES", reads=reads_services)

    def state_warnings(self, warnings: list[str]) -> bool:
        """Replaces the member's health warnings at this seed. Returns whether the seed supports them."""
        if self.version >= WARNINGS_VERSION and warnings != self._warnings:
            self._warnings = warnings
            self.connection.say("COTERIE_WARNINGS", warnings=warnings)
        return self.version >= WARNINGS_VERSION

    def register(self) -> None:
        if self._registration is None:
            self.bound_at = time.monotonic()
        if not self.is_extended:
            super().register()
        elif self._registration is None:
            self._registration = Deadline(self.connection.traffic)
            self.awaits_offer = self.version >= FETCH_VERSION
            if self.awaits_offer:
                self.connection.say("COTERIE_HOLD_VIEW")
            self.connection.say("COTERIE_REGISTER", self._address, tags=self._tags(), **self._credentials)

    def fetch(self, resume: Resume | None) -> None:
        """Accepts an offer. Requests the changes since the view of `resume`, or else the whole admission."""
        self.bound_at, self.awaits_offer, self.resume = time.monotonic(), False, resume
        self.connection.say("COTERIE_FETCH", epoch=None if resume is None else resume.view.epoch)

    def decline_offer(self) -> None:
        self.bound_at, self.awaits_offer, self._registration = None, False, None

    def request_changes(self, epoch: int) -> None:
        """Requests the changes after `epoch`, unless their answer may be in transit behind further pushes."""
        if epoch != self._changes_request[0] or self.alive_at > self._changes_request[1]:
            self._changes_request = epoch, time.monotonic()
            self.connection.say("COTERIE_CHANGES_SINCE", epoch=epoch)

    def open(self, incarnation: int, epoch: int) -> None:
        """Binds the session to an admitted member. The seed then pushes the changes after `epoch`."""
        self.bound_at, self.incarnation, self.epoch = time.monotonic(), incarnation, epoch
        if "token" in self._credentials:
            self.connection.say("COTERIE_AUTHORIZE", self._address, token=self._credentials["token"])
        self.connection.say("COTERIE_OPEN", self._address, incarnation=incarnation, life=self.run_id, epoch=epoch)

    def request(self, kind: str, fields: wire.Json, proof: str, is_retry: bool) -> None:
        """Sends a signed request. Drops a retry while the last attempt or its answer may still be in transit."""
        now = time.monotonic()
        is_late = bool(self._pings) and now - self._pings[0].started_at > RESEND_DELAY[0]
        is_unconfirmed = self.alive_at < self._requested_at.get(kind, -math.inf)
        if not (is_retry and is_unconfirmed and (is_late or self.connection.traffic().unsent)):
            self._requested_at[kind] = now
            self.connection.say(kind, fields, proof=proof)

    def is_registering(self) -> bool:
        return super().is_registering() or self.check is not None

    def downloaded(self) -> int:
        """Returns the bytes that have arrived since the latest `PONG`, or 0 if they are too few for a transfer."""
        received = self.connection.traffic().received - self._received_at_pong
        return received if received >= TRANSFER_BYTES_MIN else 0

    def poll_stalled(self) -> bool:
        """Returns whether the seed has stayed silent after this member's pause, so that a new connection is faster.

        A paused virtual machine acknowledges nothing. The seed's kernel then holds the next grant until its next
        retransmission, which may be seconds away.
        """
        if time.monotonic() < self.resume_due_at:
            return False
        self.resume_due_at = math.inf
        return self.connection.traffic().received == self._received_at_resume

    def ping(self, wants_lease: bool) -> None:
        if self.lease_time and time.monotonic() > max(self._paused_from, self.next_ping_at() + self.timeout):
            self._received_at_resume = self.connection.traffic().received
            self.resume_due_at = time.monotonic() + max(RESUME_WAIT_MIN, 2 * self._round_trip)
        self.pinged_at = time.monotonic()
        self._paused_from = self.next_ping_at() + self.timeout
        self._pings.append(Deadline(self.connection.traffic))
        self.connection.say(
            "PING", wire.place("from_", self._own_address), nonce=lease.nonce() if wants_lease else None
        )

    def on_pong(self) -> float:
        """Records a `PONG` and returns when its ping was sent. A seed answers pings in order."""
        self.alive_at = self._pings.popleft().started_at if self._pings else self.pinged_at
        self._round_trip = min(self._round_trip, time.monotonic() - self.alive_at)
        if self.downloaded():
            self.transferred_at = time.monotonic()
        self._received_at_pong = self.connection.traffic().received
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
        if self._pings and self._pings[0].poll_expired(session.LIST_TIMEOUT):
            return f"no answer to a ping within {session.LIST_TIMEOUT:g} s"
        if not self.is_extended:
            return super().overdue()
        # Everything that the seed sent before `alive_at` has arrived, so the time of a transfer does not count.
        expired_before = self.alive_at - session.REGISTER_TIMEOUT
        if self._registration is not None and (self.bound_at or 0) < expired_before:
            return f"no answer to the registration within {session.REGISTER_TIMEOUT:g} s"
        if self.check is not None and self.check.sent_at < expired_before:
            return f"no view within {session.REGISTER_TIMEOUT:g} s"
        return None
