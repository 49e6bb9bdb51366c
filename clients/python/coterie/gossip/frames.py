"""The JSON forms of broadcasts and summaries, as docs/reference/wire-extension.md specifies them.

A member offers what it has accepted on every later link. The parsers therefore reject all that a Rust peer rejects.
"""

from __future__ import annotations

import base64
import functools
import hashlib
import ipaddress
import re
from typing import Any, NamedTuple

from .. import wire
from ..signing import id_fields
from ..view import MemberId
from .sequences import Span

SYNC = "COTERIE_SYNC"

NUMBER_MAX = (1 << 64) - 1

VIA_BYTES_MAX = 259
"""The maximum length of the name of the observer on whose behalf a message was sent."""

_PROOF = re.compile("[0-9a-fA-F]{192}")


class Rumor(NamedTuple):
    """A broadcast. Its `sequence` is 0 if a basic JSON member has omitted it."""

    origin: MemberId
    sequence: int
    content: bytes
    via: str | None = None
    proof: str | None = None

    @property
    def size(self) -> int:
        return len(self.content) + len(self.via or "")

    def id(self) -> str:
        if not self.sequence:
            return hashlib.sha256(self.content).hexdigest()
        return wire.identity(self.origin.address, self.origin.incarnation, self.sequence, self.content)

    def text(self) -> str | None:
        """Returns the content if it is UTF-8."""
        try:
            return self.content.decode()
        except UnicodeDecodeError:
            return None


class Head(NamedTuple):
    """An origin's statement of the numbers that it has used so far."""

    sent: Span
    proof: str | None


class Entry(NamedTuple):
    """The part of a summary for one origin."""

    origin: MemberId
    head: Head | None
    held: Span | None
    """The span of the broadcasts that the sender can supply. It may lack some within the span."""
    expired: tuple[int, float] | None
    """The number and the age in seconds of the newest broadcast that is known to have left a cache."""


def sync(op: str, **fields: Any) -> wire.Json:
    return _present({"type": SYNC, "op": op, **fields})


def rumor_frame(rumor: Rumor, age: float) -> wire.Json:
    fields = {"origin": id_fields(rumor.origin), "seq": rumor.sequence, "via": rumor.via, "proof": rumor.proof}
    return sync("rumor", **fields, age_ms=_milliseconds(age), base64=base64.b64encode(rumor.content).decode())


def basic_fields(rumor: Rumor) -> wire.Json | None:
    """Returns the fields of a `GOSSIP` message, or None if the content is not text."""
    if (text := rumor.text()) is None:
        return None
    fields = {"content": text, "hash": wire.digest(text), **wire.place("origin_", rumor.origin.address)}
    if rumor.sequence or rumor.proof:
        fields.update(id=rumor.id(), seq=rumor.sequence, incarnation=rumor.origin.incarnation)
    return _present({**fields, "via": rumor.via, "proof": rumor.proof})


def summary_frame(entries: list[Entry]) -> wire.Json:
    return sync("summary", origins=[_entry_fields(entry) for entry in entries])


def _entry_fields(entry: Entry) -> wire.Json:
    fields: dict[str, Any] = {"origin": id_fields(entry.origin)}
    if entry.head is not None:
        fields.update(sent=entry.head.sent._asdict(), proof=entry.head.proof)
    if entry.held is not None:
        fields["held"] = entry.held._asdict()
    if entry.expired is not None:
        fields["expired"] = {"sequence": entry.expired[0], "age_ms": _milliseconds(entry.expired[1])}
    return _present(fields)


def _present(fields: wire.Json) -> wire.Json:
    return {key: value for key, value in fields.items() if value is not None}


def _milliseconds(age: float) -> int:
    return min(max(0, int(age * 1000)), NUMBER_MAX)


def parse_basic(message: wire.Json) -> Rumor:
    """Parses a `GOSSIP` message."""
    wire.named(message)
    # The member forwards the fields as they are, so it must not accept a number that needs a conversion.
    if any(type(message.get(key)) not in (int, type(None)) for key in ("origin_port", "seq", "incarnation")):
        raise ValueError("the `origin_port`, `seq` and `incarnation` of a broadcast must be integers")
    if message.get("hash") not in (None, wire.digest(message["content"])):
        raise ValueError("the `hash` of a broadcast does not match its content")
    address = _address(message["origin_ip"], message["origin_port"])
    origin = MemberId(address, wire.unsigned(message.get("incarnation") or 0))
    return _rumor(origin, message["content"].encode(), message)


def parse_rumor(message: wire.Json) -> Rumor:
    return _rumor(parse_origin(message), base64.b64decode(message["base64"], validate=True), message)


def _rumor(origin: MemberId, content: bytes, message: wire.Json) -> Rumor:
    via = message.get("via")
    if len(content) > wire.CONTENT_BYTES_MAX or (via is not None and len(via.encode()) > VIA_BYTES_MAX):
        raise ValueError("the content or the `via` of a broadcast exceeds its limit")
    return Rumor(origin, wire.unsigned(message.get("seq") or 0), content, via, parse_proof(message))


def parse_entry(fields: wire.Json) -> Entry:
    sent, held, expired = fields.get("sent"), fields.get("held"), fields.get("expired")
    return Entry(
        parse_origin(fields),
        None if sent is None else Head(parse_span(sent), parse_proof(fields)),
        None if held is None else parse_span(held),
        None if expired is None else (wire.unsigned(expired["sequence"]), parse_age(expired)),
    )


def parse_origin(fields: wire.Json) -> MemberId:
    origin = fields["origin"]
    return MemberId(_address(origin["ip"], origin["port"]), wire.unsigned(origin["incarnation"]))


def parse_span(fields: wire.Json) -> Span:
    return Span(wire.unsigned(fields["low"]), wire.unsigned(fields["high"]))


def parse_age(fields: wire.Json) -> float:
    return wire.unsigned(fields["age_ms"]) / 1000


def parse_proof(fields: wire.Json) -> str | None:
    if (proof := fields.get("proof")) is None:
        return None
    if not _PROOF.fullmatch(proof):
        raise ValueError("invalid proof: expected a key and a signature in 192 hexadecimal digits")
    return str(proof).lower()


def _address(ip: str, port: Any) -> str:
    return _checked_address(ip, int(port))


@functools.lru_cache(maxsize=1_024)
def _checked_address(ip: str, port: int) -> str:
    ipaddress.ip_address(ip)
    if "%" in ip or not 0 <= port <= 65535:
        raise ValueError(f"invalid origin {ip!r} port {port}: expected an IP address without a zone, and a port")
    return wire.join(ip, port)
