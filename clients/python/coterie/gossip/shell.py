"""Runs the gossip core on a member's connections, and floods text to the neighbours that do not repair gossip.

The work runs in callbacks, because `asyncio.run` cancels all tasks before a member can flush and leave.
"""

from __future__ import annotations

import asyncio
import logging
import math
import time
from collections.abc import Callable

from .. import signing, tasks, wire
from ..history import Roster
from ..process import Lifetime
from ..recent import RecentMessages
from ..view import MemberId, Missed
from ..wire import Connection, Json
from . import frames
from .core import SWEEP_INTERVAL, Deliver, Gossip, Send, Source
from .inbox import Inbox
from .keys import Sign, Verify
from .links import Link, Links
from .origin import REPAIR_TIME_MAX
from .origins import Loss
from .readers import Readers
from .sequences import Span

KINDS = ("GOSSIP", frames.SYNC)
"""The types of the messages that go through the inbox."""

SLICE_TIME = 0.002
SLICE_MESSAGES_MAX = 64
"""The seconds and messages of received gossip after which all other work of the event loop runs."""

BACKLOG_BYTES_MAX = 4 << 20
"""The unsent bytes at which a link gets no more rumors. One more frame stays below `wire.WAITING_BYTES_MAX`."""

DRAINED_BYTES = 64 << 10
"""The unsent bytes up to which a link counts as drained. Above them, asyncio makes a writer wait."""

DRAIN_CHECK_INTERVAL = 0.02
"""Seconds between two checks of a congested link."""

BUSY_PING_INTERVAL = 0.1
"""Seconds between two frames to a neighbour whose pings may be stuck behind its unread gossip."""

IN_FLIGHT_TIME = 5.0
"""Seconds after which a broadcast counts as received by neighbours that send no confirmations."""

_log = logging.getLogger("coterie")


class Broadcasts:
    def __init__(self, lifetime: Lifetime, verify: Verify | None, request_view: Callable[[], None]) -> None:
        self._lifetime, self._verify, self._request_view = lifetime, verify, request_view
        self.core = Gossip(verify)
        self.links = Links()
        self.readers = Readers(lifetime.check)
        self.recent = RecentMessages()
        self._inbox = Inbox()
        self._address, self._run_id, self._resets = "", 0, 0
        self._sign: Sign | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._due_at = math.inf
        self._sent_at = self._receiving_checked_at = -math.inf
        self._not_sent_to_basic = 0
        """The number of this member's latest broadcast that no basic link has carried."""
        self._abandoned = 0, -math.inf
        """The count of the previous incarnation's unconfirmed broadcasts, and until when their repair may take."""

    # ---- membership ----

    def handle_run(self, address: str, run_id: int, sign: Sign | None) -> None:
        """Takes the identity under which the member registers from now on."""
        self._address, self._run_id, self._sign = address, run_id, sign

    def handle_view(self, roster: Roster, resets: int) -> None:
        now, before, previous = time.monotonic(), self.core.own, None
        member = MemberId(self._address, roster.incarnation)
        is_admission = before is None or before.id != member or resets != self._resets
        if before is not None and is_admission:
            self._abandoned, self._not_sent_to_basic = (self._count_at_risk(now), now + REPAIR_TIME_MAX), 0
            # The keys and the confirmations on these connections belong to the previous incarnation.
            for connection in list(self.links.claimed):
                connection.say("COTERIE_CLOSE")
                self._reject(connection)
                self.handle_closed(connection)
            if resets != self._resets:
                # The new history reuses member IDs. The numbers continue, because others may remember this one's.
                self._poll_core()
                self.core, self.recent, previous = Gossip(self._verify), RecentMessages(), before.sent.high
        self._resets = resets
        self.core.handle_view(now, roster.epoch, {**roster.others, member.address: (member.incarnation, self._run_id)})
        if is_admission:
            self.core.handle_admission(now, member, self._sign, previous)
        if previous is not None and self._sent_at > -math.inf:
            self.core.handle_discarded_broadcasts(now)
        self._run_at(now)

    # ---- connections ----

    def handle_linked(self, neighbour: str, connection: Connection, run_id: int) -> None:
        """Starts to send gossip on a connection. In a secure cluster, TLS must have proved `run_id`."""
        link = self.links.setdefault(neighbour, Link(time.monotonic(), None))
        link.connections.append(connection)
        link.run_id = None if self._verify is None else run_id
        # The neighbour may be a basic one.
        for fields in self.recent.get():
            origin = wire.at(fields, "origin_")
            if origin != neighbour and origin in self.core.keys.members and self._is_cached(fields):
                connection.write(_basic_frame(fields))
        proof = None if self._sign is None else self._sign(signing.link(neighbour, run_id))
        connection.say(frames.SYNC, op="begin", proof=proof)
        self._restart(neighbour)

    def _is_cached(self, fields: Json) -> bool:
        """A replay has no age. An evicted one would make a new member report the evicted messages after it."""
        rumor = frames.parse_basic(fields)
        origin, span = self.core.origins.all.get(rumor.origin), Span(rumor.sequence, rumor.sequence)
        return not rumor.sequence or (origin is not None and any(origin.held_within(span)))

    def handle_closed(self, connection: Connection) -> bool:
        """Returns whether that has ended a link."""
        link, neighbour = self.links.of(connection), self.links.claimed.pop(connection, "")
        self.links.begun.pop(connection, None)
        if link is None:
            return False
        if connection in link.connections:
            link.connections.remove(connection)
        self._restart(neighbour)
        if not link.connections:
            del self.links[neighbour]
        return not link.connections

    def _restart(self, neighbour: str) -> None:
        """Starts the exchange again after a link has changed or drained, or ends it."""
        link, now = self.links[neighbour], time.monotonic()
        link.syncs = bool(link.connections) and any(self.links.of(it) is link for it in self.links.begun)
        link.is_congested = False
        if link.syncs:
            self.core.handle_link(now, neighbour)
        else:
            self.core.handle_link_lost(neighbour)
        self._run_at(now)

    def _reject(self, connection: Connection) -> None:
        self._inbox.discard(connection)
        connection.close()

    # ---- receiving ----

    async def receive(self, connection: Connection, message: Json) -> None:
        """Queues a message, and waits until the connection may be read again."""
        self._inbox.put(connection, message)
        self._run_at(now := time.monotonic())
        if self._inbox.is_full(connection):
            # An older sender closes without a confirmation. A write would then reset the connection and lose its data.
            if connection in self.links.begun and now - connection.written_at >= BUSY_PING_INTERVAL:
                connection.say("PING", wire.place("from_", self._address))
            await self._inbox.wait(connection)

    async def wait_until_handled(self, connection: Connection) -> None:
        await self._inbox.wait(connection, 0)

    def handle_basic(self, message: Json, neighbour: str | None, is_trusted: bool = False) -> None:
        """Handles a `GOSSIP` message."""
        now, rumor = time.monotonic(), frames.parse_basic(message)
        if not self.core.cache.is_known(rumor):
            # A message that cannot be forwarded must fail here, where that closes only the sender's connection.
            wire.check_forwardable(message)
            self.core.handle_rumor(now, rumor, Source(now, neighbour, is_trusted, message))
            self._run_at(now)

    def _handle(self, connection: Connection, message: Json) -> None:
        neighbour, is_trusted = self.links.claimed.get(connection), self.links.of(connection) is not None
        if message["type"] == "GOSSIP":
            self.handle_basic(message, neighbour, is_trusted)
        elif neighbour is None:
            return
        elif connection not in self.links.begun and (message["op"] == "begin" or not is_trusted):
            self.links.begun[connection] = None if is_trusted else self._dialler(neighbour, message)
            if self.links.of(connection) is not None:
                self._restart(neighbour)
        elif is_trusted:
            self.core.handle_sync(time.monotonic(), neighbour, message)

    def _dialler(self, neighbour: str, message: Json) -> int:
        """Returns the run ID that has signed the `begin` of a secure inbound connection.

        A Rust peer sends no proof. When this connection closes, it continues on the one that this member has dialled.
        """
        proof, signed = frames.parse_proof(message) or "", signing.link(self._address, self._run_id)
        if self._verify is None or (run_id := self._verify(proof, neighbour, signed)) is None:
            raise ValueError("an inbound connection must prove its sender before it takes part in the repair")
        return run_id

    # ---- sending ----

    async def broadcast(self, content: bytes) -> None:
        """Sends a message, and waits for the neighbours that read slowly."""
        if self.readers.has_ended:
            _log.warning("%s: a broadcast was not sent, because the member has left", self._address)
            return await asyncio.sleep(0)
        self._sent_at = time.monotonic()
        rumor = self.core.broadcast(self._sent_at, content)
        if not self._flood_basic(rumor, Source(self._sent_at)):
            self._not_sent_to_basic = rumor.sequence
        self._poll_core()
        for link in self.links.values():
            link.is_stalled &= link.connection.backlog() > DRAINED_BYTES
        # A stalled neighbour must not stop the messages to the others.
        awaited = [link for link in self.links.values() if not link.is_stalled] or self.links.values()
        if slow := [link for link in awaited if link.connection.backlog() > DRAINED_BYTES]:
            drained = await asyncio.gather(*(link.connection.drain() for link in slow))
            for link, has_drained in zip(slow, drained, strict=True):
                link.is_stalled = not has_drained
        else:
            await asyncio.sleep(0)

    def _flood_basic(self, rumor: frames.Rumor, source: Source) -> bool:
        """Sends a rumor on the links without repair. Returns whether any has carried it."""
        if (fields := source.basic or frames.basic_fields(rumor)) is None:
            return False
        fields = {**fields, **wire.place("sender_", self._address)}
        self.recent.add(fields, source.sent_at)
        has_it = (source.neighbour, rumor.origin.address if self.core.keys.is_member(rumor.origin) else None)
        to = [link for address, link in self.links.items() if not link.syncs and address not in has_it]
        frame = _basic_frame(fields) if to else b""
        for link in to:
            link.connection.write(frame)
        return bool(frame)

    def _write(self, neighbour: str, batch: list[tuple[bytes, bool]]) -> None:
        """Writes frames in one call. Each comes with whether it is a rumor, which a congested link drops."""
        if (link := self.links.get(neighbour)) is None or not link.syncs:
            return
        kept, backlog = [], link.connection.backlog()
        for frame, is_rumor in batch:
            if backlog > BACKLOG_BYTES_MAX:
                link.is_congested = True
                self.core.handle_congestion(neighbour)
            if not (is_rumor and link.is_congested):
                kept.append(frame)
                backlog += len(frame)
        link.connection.write(b"".join(kept))

    # ---- due work ----

    def _run_at(self, due_at: float) -> None:
        if due_at < self._due_at and not self.readers.has_ended:
            if self._timer is not None:
                self._timer.cancel()
            self._due_at = due_at
            self._timer = asyncio.get_running_loop().call_later(max(0.0, due_at - time.monotonic()), self._run)

    def _run(self) -> None:
        if self._lifetime.is_inherited:
            return
        self._due_at = math.inf
        try:
            self._poll_inbox()
            self._poll_core()
        except Exception:
            tasks.log_failure(self._address, "the handling of broadcasts")
            self._run_at(time.monotonic() + tasks.RESTART_DELAY)

    def _poll_inbox(self) -> None:
        until = time.monotonic() + SLICE_TIME
        for _ in range(SLICE_MESSAGES_MAX):
            if not self._inbox:
                return
            connection, message = self._inbox.take()
            try:
                self._handle(connection, message)
            except wire.INVALID_MESSAGE:
                self._reject(connection)
            except Exception:
                tasks.log_failure(self._address, "a connection with another member")
                self._reject(connection)
            if time.monotonic() >= until:
                return

    def _poll_core(self) -> None:
        for neighbour, link in self.links.items():
            if link.is_congested and link.connection.backlog() <= DRAINED_BYTES:
                self._restart(neighbour)
        now = time.monotonic()
        if now >= self._receiving_checked_at + wire.SLOW_FRAME_TIME:
            self._receiving_checked_at = now
            self.core.handle_receiving(self.links.receiving(now))
        batches: dict[str, list[tuple[bytes, bool]]] = {}
        for effect in self.core.poll(now):
            if isinstance(effect, Send):
                item = wire.frame(effect.message), effect.message["op"] == "rumor"
                for neighbour in effect.to:
                    batches.setdefault(neighbour, []).append(item)
            elif isinstance(effect, Deliver):
                self.readers.push(effect.rumor)
                self._flood_basic(*effect)
            else:
                self._report(effect)
        for neighbour, batch in batches.items():
            self._write(neighbour, batch)
        if self.core.needs_view:
            self.core.needs_view = False
            self._request_view()
        pause = DRAIN_CHECK_INTERVAL if any(link.is_congested for link in self.links.values()) else SWEEP_INTERVAL
        self._run_at(now if self._inbox else min(self.core.deadline(), now + pause))

    def _report(self, loss: Loss) -> None:
        origin = "" if loss.origin is None else f" origin={loss.origin.address}"
        _log.warning("%s: GOSSIP_MISSED count=%d cause=%s%s", self._address, loss.messages, loss.cause, origin)
        self.readers.push(Missed(loss.messages))

    # ---- leaving ----

    def poll_flush(self) -> bool:
        """Returns whether the member may leave: a neighbour has its broadcasts, or waiting would not show that."""
        now = time.monotonic()
        if self.readers.has_ended or self.core.own is None or not self._count_at_risk(now):
            return True
        self.core.own.hurry()
        self._run_at(now)
        return self._is_written_to_basic_links(now)

    def _is_written_to_basic_links(self, now: float) -> bool:
        """Returns whether no neighbour sends confirmations, and one has no backlog."""
        links = self.links.values()
        return all(link.is_basic(now) for link in links) and any(not link.connection.backlog() for link in links)

    def _count_at_risk(self, now: float) -> int:
        """Returns the number of this incarnation's broadcasts that may not have left the member."""
        if self.core.own is None or len(self.core.keys.members) <= 1:
            return 0
        unconfirmed = self.core.own.unconfirmed()
        was_carried = self._not_sent_to_basic < unconfirmed.low and self._is_written_to_basic_links(now)
        return 0 if was_carried and now - self._sent_at >= IN_FLIGHT_TIME else unconfirmed.length

    def finish_flush(self) -> None:
        """Warns of the broadcasts that may be lost, and sends the last summary. Call it before the links close."""
        now, (abandoned, until) = time.monotonic(), self._abandoned
        if count := self._count_at_risk(now) + (abandoned if now < until else 0):
            text = "%s: leaving although no neighbour has confirmed %d of this member's broadcasts; they may be lost"
            _log.warning(text, self._address, count)
        self._abandoned = 0, -math.inf
        if self.core.own is not None:
            self.core.own.handle_confirmed(self.core.own.sent.high)
        self.core.handle_leave()
        if not self.readers.has_ended:
            self._poll_core()

    def stop(self) -> None:
        self.readers.end()
        self.finish_flush()
        if self._timer is not None:
            self._timer.cancel()


def _basic_frame(fields: Json) -> bytes:
    """Returns no bytes if escapes make the text too long for a frame, because the receiver would close the link."""
    frame = wire.frame({"type": "GOSSIP", **fields})
    return frame if len(frame) - 4 <= wire.FRAME_BYTES_MAX else b""
