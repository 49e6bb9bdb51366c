"""Builds the requests and statements that a member signs, as docs/reference/wire-extension.md specifies them."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

from . import wire
from .catalog import MemberRecords, Service
from .history import Details
from .instance_changes import InstanceChanges
from .instances import HEALTH_VALUES, ServiceInstance
from .records import Record
from .view import MemberId

_PURPOSE = "coterie: a member's own wish"

RUMOR_PURPOSE = "coterie: said to everybody"

CLAIMS_MAX = 32
"""The maximum number of claims in one request."""

CLAIM_BYTES_MAX = 200
REASON_BYTES_MAX = 64


@dataclass(frozen=True)
class Request:
    kind: str
    fields: wire.Json
    signed: bytes
    """The bytes to sign."""
    annotated: Request | None = None
    """The same request with its reasons and claims, for a seed that accepts those."""


def short_line(text: str, bytes_max: int) -> str:
    """Returns the beginning of `text`, without control characters. The Rust twin is `common/src/base/short_line.rs`."""
    return re.sub("[\x00-\x1f\x7f-\x9f]", " ", text.encode(errors="replace")[:bytes_max].decode(errors="ignore"))


def with_claims(request: Request, claims: Mapping[str, str]) -> Request:
    """Adds the causes of a request, by the election that each concerns. The empty key stands for the whole member."""
    if not claims:
        return request
    base, short = request.annotated or request, {key: short_line(it, CLAIM_BYTES_MAX) for key, it in claims.items()}
    signed = _text(_PURPOSE) + _number(6) + base.signed.removeprefix(_text(_PURPOSE)) + _pairs(short)
    return replace(request, annotated=Request(base.kind, {**base.fields, "claims": short}, signed))


def id_fields(member: MemberId) -> wire.Json:
    return {**wire.place("", member.address), "incarnation": member.incarnation}


def parse_id(message: wire.Json) -> MemberId:
    return MemberId(wire.at(message), wire.unsigned(message["incarnation"]))


def leave(member: MemberId) -> Request:
    return _request("COTERIE_LEAVE", 0, member, {}, b"")


def set_tags(member: MemberId, after: int, tags: Mapping[str, str]) -> Request:
    body = _number(after) + _pairs(tags)
    return _request("COTERIE_SET_TAGS", 1, member, {"after": after, "tags": dict(tags)}, body)


def set_campaigns(member: MemberId, sequence: int, campaigns: Mapping[int, str], failed: Sequence[int] = ()) -> Request:
    """The request needs cluster version 6 only if a campaign has `failed`."""
    ordered = sorted(campaigns.items())
    body = _number(sequence) + _list([_number(number) + _text(election) for number, election in ordered])
    listed = [{"number": number, "election": election} for number, election in ordered]
    fields = {"sequence": sequence, "campaigns": listed}
    if failed:
        return _request("COTERIE_SET_CAMPAIGNS", 5, member, {**fields, "failed": list(failed)}, body + _numbers(failed))
    return _request("COTERIE_SET_CAMPAIGNS", 2, member, fields, body)


def set_services(member: MemberId, sequence: int, services: Mapping[str, Service], is_draining: bool) -> Request:
    listed = {name: {"port": service.port, "healthy": service.is_healthy} for name, service in services.items()}
    fields = {"sequence": sequence, "services": listed, "draining": is_draining}
    return _request("COTERIE_SET_SERVICES", 3, member, fields, _number(sequence) + _services(services, is_draining))


def set_record(member: MemberId, sequence: int, record: Record) -> Request:
    fields = {"sequence": sequence, "record": {record.kind.name: record.items}}
    head = _number(sequence) + _number(record.kind.variant)
    request = _request("COTERIE_SET_RECORD", 4, member, fields, head + record.signed)
    if not record.reasons:
        return request
    fields["reasons"] = dict(record.reasons)
    return replace(request, annotated=_request(request.kind, 4, member, fields, head + record.signed_with_reasons))


def renew_token(member: MemberId, sequence: int, token: str) -> Request:
    signed = _text("coterie: a member's new token") + _member(member) + _number(sequence) + bytes.fromhex(token)
    return Request("COTERIE_RENEW_TOKEN", {**id_fields(member), "sequence": sequence, "token": token}, signed)


def drain(member: MemberId, run_id: int, is_draining: bool, resigns: bool) -> bytes:
    """Returns the bytes that an operator signs to drain a member, or to end its drain."""
    return _text("coterie: an operator's drain") + _member(member) + _number(run_id) + bytes([is_draining, resigns])


def permit(member: MemberId, run_id: int, nonce: int, action: str, operator: str) -> bytes:
    """Returns the bytes that a seed signs to allow one change by the holder of an operator's token."""
    subject = _member(member) + _number(run_id) + _number(nonce) + _text(action)
    return _text("coterie: a permit") + subject + _text(operator)


def candidacies(items: Sequence[wire.Json]) -> bytes:
    """Returns the signed bytes of a record of candidacies in shard groups."""

    def encode(item: wire.Json) -> bytes:
        head = _number(item["number"]) + _text(item["group"]) + _number(item["shards"]) + bytes([item["withdrawing"]])
        return head + _list([_number(shard) + _number(token) for shard, token in item["released"]])

    return _list([encode(item) for item in items])


def failing_candidacies(
    items: Sequence[wire.Json], declined: Sequence[tuple[int, Sequence[int]]], failed: Sequence[int]
) -> bytes:
    """Returns the signed bytes of a record of candidacies with their declined shards and the failed numbers."""
    pairs = _list([_number(number) + _numbers(shards) for number, shards in declined])
    return candidacies(items) + pairs + _numbers(failed)


def instances(items: Sequence[ServiceInstance], with_reasons: bool = False) -> bytes:
    """Returns the signed bytes of a record of instances."""
    return _list([instance(item, with_reasons) for item in items])


def instance_changes(changes: InstanceChanges, with_reasons: bool = False) -> bytes:
    """Returns the signed bytes of changes of single instances."""
    removed = _list([_text(key) for key in changes.removed])
    return _number(changes.base) + instances(list(changes.changed.values()), with_reasons) + removed


def instance(item: ServiceInstance, with_reason: bool = False) -> bytes:
    """Returns the signed bytes of one instance. Their length without the reason counts against the limits."""
    address = b"\0" if item.address is None else b"\1" + _text(item.address)
    head = _text(item.id) + _text(item.service) + _number(item.port) + address
    health = _number(HEALTH_VALUES.index(item.health))
    if with_reason and item.reason is not None:
        health = b"\3" + health + b"\0\1" + _text(item.reason)
    state = _number(item.weight) + health + bytes([item.is_draining])
    return head + _list([_text(tag) for tag in item.tags]) + _pairs(item.metadata) + state


def pause_tolerance(milliseconds: int) -> bytes:
    """Returns the signed bytes of a pause tolerance."""
    return _number(milliseconds)


def member_state(member: MemberId, run_id: int, details: Details, records: MemberRecords) -> bytes:
    """Returns the bytes that one member contributes to the digest of a view and its catalog."""
    advertised = records.advertised
    head = _member(member) + _number(run_id) + _pairs(details.tags) + _number(details.updated)
    services = _services(advertised.services, advertised.is_draining) + _pairs(advertised._reasons or {})
    return head + services + instances(list(records.registered.instances.values()))


def rumor(rumor_id: str, via: str | None) -> bytes:
    """Returns the signed bytes of a broadcast. Its ID covers the origin, the numbers and the content."""
    return _text(RUMOR_PURPOSE) + bytes.fromhex(rumor_id) + (b"\0" if via is None else b"\1" + _text(via))


def head(origin: MemberId, low: int, high: int) -> bytes:
    """Returns the signed bytes of an origin's statement of its first and its latest sequence number."""
    return _text("coterie: broadcasts sent") + _member(origin) + _number(low) + _number(high)


def link(address: str, run_id: int) -> bytes:
    """Returns the bytes with which a member proves that it has dialled the member with this address and run ID."""
    return _text("coterie: link dialled") + _text(address) + _number(run_id)


def _request(kind: str, variant: int, member: MemberId, fields: wire.Json, body: bytes) -> Request:
    return Request(kind, {**id_fields(member), **fields}, _text(_PURPOSE) + _number(variant) + _member(member) + body)


def _services(services: Mapping[str, Service], is_draining: bool) -> bytes:
    entries = [
        _text(name) + _number(services[name].port) + bytes([services[name].is_healthy]) for name in sorted(services)
    ]
    return _list(entries) + bytes([is_draining])


def _member(member: MemberId) -> bytes:
    host, port = wire.split(member.address)
    ip = ipaddress.ip_address(host)
    return bytes([ip.version == 6]) + ip.packed + _number(port) + _number(member.incarnation)


def _number(value: int) -> bytes:
    if value <= 250:
        return bytes([value])
    marker, size = (b"\xfb", 2) if value < 1 << 16 else (b"\xfc", 4) if value < 1 << 32 else (b"\xfd", 8)
    return marker + value.to_bytes(size, "little")


def _numbers(values: Sequence[int]) -> bytes:
    return _list([_number(value) for value in values])


def _text(text: str) -> bytes:
    encoded = text.encode()
    return _number(len(encoded)) + encoded


def _pairs(pairs: Mapping[str, str]) -> bytes:
    # Python orders strings by code point, which is also the order of their UTF-8 bytes.
    return _list([_text(key) + _text(pairs[key]) for key in sorted(pairs)])


def _list(items: list[bytes]) -> bytes:
    return _number(len(items)) + b"".join(items)
