"""Sends, receives, forwards and repairs broadcasts, within one history of the cluster.

A new rumor floods to every neighbour. A relay only announces a large one, and each member fetches it once. Neighbours
summarize the sequence numbers that they hold of each origin, and request what they lack. A gap that stays is a loss.

The core knows only the neighbours that take part in this exchange. The shell serves the others.
"""

from __future__ import annotations

import itertools
import math
from collections import OrderedDict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from .. import signing, wire
from ..view import MemberId
from . import frames
from .cache import Cache
from .fetch import SPANS_MAX, Fetcher
from .frames import Entry, Rumor
from .keys import Keys, Sign, Verify
from .origin import RUMOR_AGE_MAX
from .origins import Loss, Origins
from .own import OwnBroadcasts
from .sequences import Span

FLOODED_BYTES_MAX = 64 << 10
"""The largest content that a relay sends unasked. Above it, the redundant copies cost more than a round trip."""

SUMMARY_ORIGINS_MAX = 64
"""The number of origins in one summary. It bounds the signatures that one frame makes the receiver verify."""

ANSWER_RUMORS_MAX = 256
ANSWER_BYTES_MAX = 1 << 20
"""An answer to a request ends at either limit, so that it occupies the event loop only briefly."""

SERVED_LINKS_MAX = 256
"""The number of links for which a rumor records that it was served."""

EARLY_RUMORS_MAX = 256
EARLY_BYTES_MAX = 8 << 20
EARLY_TIME_MAX = 2.0
"""The limits of the rumors whose origin is newer than the view. One neighbour may use a quarter of the count."""

EARLY_ENTRIES_MAX = 25_000
"""The number of such origins that are kept from one neighbour's summaries: the member limit."""

SWEEP_INTERVAL = 60.0
"""The minimum seconds between two sweeps of expired rumors and origins."""


class Source(NamedTuple):
    """How a rumor arrived."""

    sent_at: float
    neighbour: str | None = None
    is_trusted: bool = False
    """Whether the connection is known to belong to `neighbour`."""
    basic: wire.Json | None = None
    """The `GOSSIP` message, which basic neighbours get unchanged."""


class Send(NamedTuple):
    to: list[str]
    message: wire.Json


class Deliver(NamedTuple):
    rumor: Rumor
    source: Source


Effect = Send | Deliver | Loss


class _Early(NamedTuple):
    arrived_at: float
    rumor: Rumor
    source: Source
    signer: int


@dataclass
class _Link:
    number: int = 0
    """It changes whenever frames may have been lost."""
    is_congested: bool = False
    unsent: OrderedDict[MemberId, None] = field(default_factory=OrderedDict)
    """The origins of the next summaries."""
    needs_statement: bool = False
    early: dict[MemberId, Entry] = field(default_factory=dict)
    """The entries that cannot be verified yet, because their origins are newer than the view."""
    verifiable: list[MemberId] = field(default_factory=list)
    """The keys of `early` that the view has reached."""
    incarnation: int = 0
    """The neighbour's latest incarnation in its own summaries. The view may not have it yet."""
    to_confirm: Span | None = None


class Gossip:
    """After any inputs and at `deadline`, call `poll` and carry out its effects. `verify` makes the cluster secure."""

    def __init__(self, verify: Verify | None) -> None:
        self._verify = verify
        self.keys = Keys()
        self.origins = Origins(self.keys)
        self.cache = Cache(self.origins)
        self.own: OwnBroadcasts | None = None
        self.needs_view = False
        """Whether something waits for a newer view. The shell clears it."""
        self._fetcher = Fetcher(self.origins, self.keys)
        self._links: dict[str, _Link] = {}
        self._link_numbers = itertools.count(1)
        self._early: list[_Early] = []
        self._covered = 0
        """An unknown origin that joined up to this epoch departed before the admission or before a notice."""
        self._member_epoch = 0
        """The epoch of the last view that had `own`."""
        self._is_leaving = False
        self._sweep_at = -math.inf
        self._effects: list[Effect] = []

    # ---- membership and links ----

    def handle_admission(self, now: float, member: MemberId, sign: Sign | None, previous: int | None = None) -> None:
        """Starts an incarnation. `previous` is this process's last number in a discarded history, if it had one."""
        if self.own is not None:
            self.own.hurry()
            self._poll_own_head(now)
        if self.own is not None or previous is not None:
            # Origins may have come and gone unseen.
            self._effects.append(Loss(1, "rejoined"))
        is_unverifiable = self._has_unverifiable_broadcasts(member)
        self.own = OwnBroadcasts(member, sign, previous or 0)
        self.origins.handle_admission(now, member.incarnation)
        self._covered = self._member_epoch = self.keys.epoch
        if is_unverifiable:
            self.handle_discarded_broadcasts(now)

    def _has_unverifiable_broadcasts(self, member: MemberId) -> bool:
        """Returns whether a member that joined after this one's removal may be owed a broadcast. It lacks that key."""
        if self._verify is None or self.own is None or not self.own.sent.length:
            return False
        incarnations = (it for it, _ in self.keys.members.values() if it != member.incarnation)
        return self.own.unconfirmed().length > 0 or max(incarnations, default=0) > self._member_epoch

    def handle_discarded_broadcasts(self, now: float) -> None:
        """States a number that is never sent. It gives a notice to the members that cannot get earlier ones."""
        assert self.own is not None
        number = self.own.next_rumor(b"", self.origins.seen(self.own.id)).sequence
        self.own.handle_confirmed(number)
        self._poll_own_head(now)
        self.origins.all[self.own.id].seen.add(number)
        self.origins.record_expired(now, self.own.id, number, 0)

    def handle_leave(self) -> None:
        """Sends the pending summary, and confirms nothing more, because this member will not supply the others."""
        self._is_leaving = True
        self.origins.hurry_summary()

    def handle_view(self, now: float, epoch: int, members: Mapping[str, tuple[int, int]]) -> None:
        """Takes the incarnation and the run ID of each member. Call it before `handle_admission`."""
        self.keys.handle_view(epoch, members)
        if self.own is not None and self.keys.is_member(self.own.id):
            self._member_epoch = epoch
        early, self._early = self._early, []
        for held in early:
            if held.rumor.origin.incarnation > epoch:
                self._early.append(held)
            elif held.signer == self.origins.run_id_of(held.rumor.origin) and not self.cache.is_known(held.rumor):
                self._accept(now, held.rumor, held.source)
        for link in self._links.values():
            link.verifiable = [origin for origin in link.early if origin.incarnation <= epoch]

    def handle_link(self, now: float, neighbour: str) -> None:
        """Starts the exchange on a link that is new or may have lost frames."""
        link = self._links.setdefault(neighbour, _Link())
        link.number, link.is_congested = next(self._link_numbers), False
        link.unsent.update(dict.fromkeys(self.origins.current(now, self.own.id.address if self.own else None)))
        self._repeat_requests(neighbour)

    def _repeat_requests(self, neighbour: str) -> None:
        self._links[neighbour].needs_statement = self.own is not None and self.own.unconfirmed().length > 0
        self._fetcher.restart(neighbour)

    def handle_congestion(self, neighbour: str) -> None:
        """Sends no rumors or summaries to a neighbour until the next `handle_link`."""
        self._links[neighbour].is_congested = True

    def handle_receiving(self, neighbours: set[str]) -> None:
        """Takes the neighbours from which a slow frame is arriving."""
        self._fetcher.receiving = neighbours

    def handle_link_lost(self, neighbour: str) -> None:
        self._links.pop(neighbour, None)
        self._fetcher.remove(neighbour)

    # ---- rumors ----

    def broadcast(self, now: float, content: bytes) -> Rumor:
        assert self.own is not None, "`join` returns only after an admission"
        rumor = self.own.next_rumor(content, self.origins.seen(self.own.id))
        self.cache.insert(now, rumor, now)
        if len(self.keys.members) <= 1:
            self.own.handle_confirmed(rumor.sequence)
        # An origin sends even large rumors whole, so that its links slow it down.
        self._flood(self._links, rumor, 0)
        return rumor

    def handle_rumor(self, now: float, rumor: Rumor, source: Source) -> None:
        """Delivers and forwards a rumor if it is new and genuine."""
        if self.cache.is_known(rumor):
            return
        if self._verify is None:
            return self._accept(now, rumor, source)
        origin = rumor.origin
        if (signer := self._verify(rumor.proof or "", origin.address, signing.rumor(rumor.id(), rumor.via))) is None:
            return
        if signer == (self.origins.run_id_of(origin) if rumor.sequence else self.keys.run_id_at(origin.address)):
            self._accept(now, rumor, source)
        elif origin.incarnation > self.keys.epoch:
            # The unknown fields of a basic message have no size limit.
            self._hold_early(_Early(now, rumor, source._replace(basic=None), signer))

    def _hold_early(self, new: _Early) -> None:
        """A summary repairs the rumors beyond the limits. All untrusted connections count as one neighbour."""
        self.needs_view = True
        early = self._early = [it for it in self._early if new.arrived_at - it.arrived_at < EARLY_TIME_MAX]
        senders = [it.source.neighbour if it.source.is_trusted else None for it in (new, *early)]
        has_space = len(senders) <= EARLY_RUMORS_MAX and senders.count(senders[0]) <= EARLY_RUMORS_MAX // 4
        if has_space and sum(it.rumor.size for it in (new, *early)) <= EARLY_BYTES_MAX:
            early.append(new)

    def _accept(self, now: float, rumor: Rumor, source: Source) -> None:
        is_new = self.cache.insert(now, rumor, source.sent_at)
        is_history = self._is_history(rumor)
        if is_new and not is_history:
            self._effects.append(Deliver(rumor, source))
        sender = source.neighbour if source.is_trusted else None
        to, age = [it for it in self._links if it not in (sender, rumor.origin.address)], now - source.sent_at
        # The neighbours normally have the history. An old rumor could expire before the request.
        if (is_history or len(rumor.content) > FLOODED_BYTES_MAX) and rumor.sequence and age < RUMOR_AGE_MAX * 7 / 8:
            for neighbour in to:
                self._links[neighbour].unsent[rumor.origin] = None
        else:
            self._flood(to, rumor, age)

    def _is_history(self, rumor: Rumor) -> bool:
        """Returns whether a new rumor was sent before the join, so that it is only relayed."""
        if not rumor.sequence or rumor.sequence >= (origin := self.origins.all[rumor.origin]).first_owed():
            return False
        # Ages are not signed, so a false one must not hide a later message.
        return self._verify is None or rumor.sequence <= origin.known_at_join

    def _flood(self, neighbours: Iterable[str], rumor: Rumor, age: float) -> None:
        if to := [it for it in neighbours if not self._links[it].is_congested]:
            self._effects.append(Send(to, frames.rumor_frame(rumor, age)))

    # ---- the exchange ----

    def handle_sync(self, now: float, neighbour: str, message: wire.Json) -> None:
        """Handles a message that certainly comes from `neighbour`. An invalid one raises a `wire.INVALID_MESSAGE`."""
        op, link = message["op"], self._links.get(neighbour)
        if op == "rumor":
            source = Source(now - frames.parse_age(message), neighbour, is_trusted=True)
            self.handle_rumor(now, frames.parse_rumor(message), source)
        elif link is None:
            return
        elif op == "begin":
            # A Rust peer repeats it when its answers may have been lost.
            self._repeat_requests(neighbour)
        elif op == "summary":
            for fields in message["origins"][:SUMMARY_ORIGINS_MAX]:
                self._handle_entry(now, neighbour, frames.parse_entry(fields))
        elif op == "request":
            if spans := [frames.parse_span(span) for span in message["spans"][:SPANS_MAX]]:
                self._serve(now, neighbour, frames.parse_origin(message), spans)
        elif op == "served":
            span = frames.parse_span(message["span"])
            self._fetcher.handle_served(now, neighbour, frames.parse_origin(message), span)
        elif op == "confirm":
            link.to_confirm = frames.parse_span(message["span"])
        elif op == "confirmed" and self.own is not None:
            self.own.handle_confirmed(wire.unsigned(message["seq"]))

    def _handle_entry(self, now: float, neighbour: str, entry: Entry) -> None:
        link, (origin, head, held, expired) = self._links[neighbour], entry
        link.early.pop(origin, None)
        if origin.address == neighbour:
            link.incarnation = max(link.incarnation, origin.incarnation)
        run_id = self.origins.run_id_of(origin)
        if self._verify is not None and run_id is None:
            return self._handle_unknown_origin(link, entry)
        if head is not None and head.sent.high > self.origins.stated(origin):
            verify = self._verify
            if verify and verify(head.proof or "", origin.address, signing.head(origin, *head.sent)) != run_id:
                return
            self.origins.set_head(now, origin, head)
        if expired is not None:
            self.origins.record_expired(now, origin, *expired)
        self._fetcher.handle_offer(neighbour, origin, held)

    def _handle_unknown_origin(self, link: _Link, entry: Entry) -> None:
        if entry.origin.incarnation > self.keys.epoch:
            self.needs_view = True
            if len(link.early) < EARLY_ENTRIES_MAX:
                link.early[entry.origin] = entry
        elif entry.origin.incarnation > self._covered:
            # The origin came and went between two views. One notice covers all such origins so far.
            self._covered = self.keys.epoch
            self._effects.append(Loss(1, "unverifiable"))

    def _serve(self, now: float, neighbour: str, member: MemberId, spans: list[Span]) -> None:
        """Sends the requested rumors. Each is served once per link, so repeated requests cause no repeated work."""
        link, served, size = self._links[neighbour], Span(spans[0].low, spans[-1].high), 0
        if (origin := self.origins.all.get(member)) is not None and not link.is_congested:
            self.origins.handle_request(now, origin)
            for count, held in enumerate((it for span in spans for it in origin.held_within(span)), 1):
                if link.number not in held.served and now - held.sent_at <= RUMOR_AGE_MAX:
                    held.served = (*held.served, link.number)[-SERVED_LINKS_MAX:]
                    size += held.rumor.size
                    self._flood([neighbour], held.rumor, now - held.sent_at)
                if size >= ANSWER_BYTES_MAX or count == ANSWER_RUMORS_MAX:
                    served = Span(served.low, held.rumor.sequence)
                    break
        self._send(neighbour, frames.sync("served", origin=signing.id_fields(member), span=served._asdict()))

    def _send(self, neighbour: str, message: wire.Json) -> None:
        self._effects.append(Send([neighbour], message))

    # ---- due work ----

    def poll(self, now: float) -> list[Effect]:
        """Does a bounded part of the due work, and returns all effects since the last call."""
        self._poll_own_head(now)
        changed = dict.fromkeys(self.origins.poll_changed(now))
        for neighbour, link in self._links.items():
            if changed:
                link.unsent.update(changed)
            self._poll_link(now, neighbour, link)
        for neighbour, origin, spans in self._fetcher.poll(now):
            listed = [span._asdict() for span in spans]
            self._send(neighbour, frames.sync("request", origin=signing.id_fields(origin), spans=listed))
        self._effects.extend(self.origins.poll_losses(now, self._fetcher.is_offered, self._fetcher.transfers))
        if now >= self._sweep_at:
            self._sweep_at = now + SWEEP_INTERVAL
            self.cache.evict(now)
            self.origins.remove_departed(now)
        effects, self._effects = self._effects, []
        return effects

    def _poll_own_head(self, now: float) -> None:
        if self.own is not None and (head := self.own.poll_head(now)) is not None:
            self.origins.set_head(now, self.own.id, head)
            for link in self._links.values():
                link.needs_statement = True

    def _poll_link(self, now: float, neighbour: str, link: _Link) -> None:
        if link.verifiable and (early := link.early.get(link.verifiable.pop())) is not None:
            self._handle_entry(now, neighbour, early)
        if (span := link.to_confirm) is not None and not self._is_leaving:
            origin = self.origins.all.get(MemberId(neighbour, link.incarnation))
            if origin is not None and origin.seen.first_missing(span.low) > span.high:
                link.to_confirm = None
                self._send(neighbour, frames.sync("confirmed", seq=span.high))
        if link.is_congested:
            return
        if link.unsent:
            origins = [link.unsent.popitem(last=False)[0] for _ in range(min(len(link.unsent), SUMMARY_ORIGINS_MAX))]
            if entries := [entry for it in origins if (entry := self.origins.summary_of(now, it))]:
                self._send(neighbour, frames.summary_frame(entries))
        if link.needs_statement and self.own is not None:
            link.needs_statement = False
            self._send_statement(now, neighbour, self.own)

    def _send_statement(self, now: float, neighbour: str, own: OwnBroadcasts) -> None:
        """Also asks for a confirmation. That omits the evicted broadcasts, which the neighbour reports as missed."""
        if (entry := self.origins.summary_of(now, own.id)) is None or entry.head is None:
            return
        self._send(neighbour, frames.summary_frame([entry]))
        if (unconfirmed := own.unconfirmed()).length:
            high = min(entry.head.sent.high, unconfirmed.high)
            low = high + 1 if entry.held is None else max(entry.held.low, unconfirmed.low)
            self._send(neighbour, frames.sync("confirm", span=Span(low, high)._asdict()))

    def deadline(self) -> float:
        """Returns when to call `poll` again."""
        if any(link.verifiable or (link.unsent and not link.is_congested) for link in self._links.values()):
            return -math.inf
        return min(self._fetcher.due_at, self.origins.deadline(), self.own.deadline() if self.own else math.inf)
