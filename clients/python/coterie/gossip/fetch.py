"""Requests the rumors that neighbours offer and this member lacks.

One neighbour at a time is asked for an origin's rumors, so a large rumor arrives once. An offer is only a hint. A false
one costs one request, and delays the other neighbours by `REQUEST_TIMEOUT` at most. If the transfer is slow, a second
neighbour is asked, which may be faster. If both are slow, a third copy would only add to the load.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import islice

from ..view import MemberId
from .keys import Keys
from .origins import ORIGINS_MAX, Origins
from .sequences import RANGES_MAX, Span

REQUEST_TIMEOUT = 2.0
"""Seconds after which another neighbour is asked too."""

TRANSFERS_MAX = 2
"""The number of slow transfers for one origin at which no further neighbour is asked."""

SLOW_ANSWER_FACTOR = 8
"""After an answer, other neighbours are preferred for this multiple of its duration."""

REQUESTS_MAX = 16
"""The number of unanswered requests to one neighbour, each for another origin."""

SPANS_MAX = RANGES_MAX + 1
"""The number of spans in one request."""


@dataclass
class _Offer:
    span: Span
    """The numbers that the neighbour holds and has not been asked for."""
    direct_wait: tuple[float, int] | None = None

    def wait_for_origin(self, now: float, lowest: int) -> tuple[float, int]:
        """Returns when the numbers from `lowest` on may be requested, and up to which number.

        An origin sends even large rumors to its neighbours, so an immediate request would fetch a second copy.
        """
        if self.direct_wait is None or self.direct_wait[1] < lowest:
            self.direct_wait = now + REQUEST_TIMEOUT, self.span.high
        return self.direct_wait


@dataclass
class _Supplier:
    offers: OrderedDict[MemberId, _Offer] = field(default_factory=OrderedDict)
    """The offers by origin. The origins take turns."""
    requests: dict[MemberId, float] = field(default_factory=dict)
    """The times of the unanswered requests."""
    turn: float = -math.inf
    """The neighbour with the earliest turn is asked first. A slow answer postpones the turn."""


class Fetcher:
    def __init__(self, origins: Origins, keys: Keys) -> None:
        self._origins, self._keys = origins, keys
        self._suppliers: dict[str, _Supplier] = {}
        self.due_at = math.inf
        self.receiving: set[str] = set()
        """The neighbours from which a slow frame is arriving."""

    def restart(self, neighbour: str) -> None:
        """Adds a neighbour, or repeats the requests to one whose connection may have lost frames."""
        self._suppliers.setdefault(neighbour, _Supplier()).requests.clear()
        self.due_at = -math.inf

    def remove(self, neighbour: str) -> None:
        self._suppliers.pop(neighbour, None)
        self.due_at = -math.inf

    def handle_offer(self, neighbour: str, origin: MemberId, held: Span | None) -> None:
        """Replaces a neighbour's offer for `origin`."""
        offers = self._suppliers[neighbour].offers
        if held is None or self._origins.seen(origin).first_missing(held.low) > held.high:
            offers.pop(origin, None)
        elif origin in offers or len(offers) < ORIGINS_MAX:
            offers.setdefault(origin, _Offer(held)).span = held
            self.due_at = -math.inf

    def handle_served(self, now: float, neighbour: str, origin: MemberId, served: Span) -> None:
        """Ends a request. The neighbour is not asked for `served` again until its next offer."""
        supplier = self._suppliers[neighbour]
        if (asked_at := supplier.requests.pop(origin, None)) is None:
            return
        supplier.turn = now + min(now - asked_at, REQUEST_TIMEOUT) * SLOW_ANSWER_FACTOR
        self.due_at = -math.inf
        # An offer that arrived after the request may start lower.
        offer = supplier.offers.get(origin)
        if offer is not None and self._origins.seen(origin).first_missing(offer.span.low) >= served.low:
            offer.span = Span(max(offer.span.low, served.high + 1), offer.span.high)

    def is_offered(self, origin: MemberId, number: int) -> bool:
        """Returns whether some neighbour may still supply this number."""
        offers = (supplier.offers.get(origin) for supplier in self._suppliers.values())
        return any(offer and offer.span.low <= number <= offer.span.high for offer in offers)

    def transfers(self, origin: MemberId) -> int:
        """Returns the number of slow frames that may be rumors of `origin`."""
        linked = self.receiving & self._suppliers.keys()
        return sum(it == origin.address or origin in self._suppliers[it].requests for it in linked)

    def poll(self, now: float) -> Iterator[tuple[str, MemberId, list[Span]]]:
        """Yields the neighbour, the origin and the spans of each request that is due, and records it as sent."""
        if now < self.due_at:
            return
        self.due_at = math.inf
        pending = (item for supplier in self._suppliers.values() for item in supplier.requests.items())
        busy = {origin: at + REQUEST_TIMEOUT for origin, at in pending if now < at + REQUEST_TIMEOUT}
        for neighbour, supplier in sorted(self._suppliers.items(), key=lambda it: it[1].turn):
            for _ in range(len(supplier.offers)):
                if len(supplier.requests) >= REQUESTS_MAX:
                    break
                origin, offer = supplier.offers.popitem(last=False)
                seen = self._origins.seen(origin)
                if (lowest := seen.first_missing(offer.span.low)) > offer.span.high:
                    continue
                supplier.offers[origin] = offer
                not_before, high = now, offer.span.high
                if origin.address != neighbour and origin.address in self._suppliers and self._keys.is_member(origin):
                    not_before, high = offer.wait_for_origin(now, lowest)
                if now < (not_before := max(not_before, busy.get(origin, now))):
                    self.due_at = min(self.due_at, not_before)
                elif self.transfers(origin) >= TRANSFERS_MAX:
                    self.due_at = min(self.due_at, now + REQUEST_TIMEOUT)
                elif origin not in supplier.requests:
                    busy[origin] = now + REQUEST_TIMEOUT
                    supplier.requests[origin] = now
                    yield neighbour, origin, list(islice(seen.gaps(Span(lowest, high)), SPANS_MAX))
