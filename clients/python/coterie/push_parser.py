"""Parses the frames of all sessions of one member, and reuses the result when another seed sends the same.

Only equal content counts as the same. An epoch or a sequence number is not enough, because restored seeds reuse them.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import re
import time
import weakref
from collections import OrderedDict
from collections.abc import Callable

from . import wire
from .catalog import parse_advertisement
from .instance_changes import parse_changes
from .instances import Registration, parse_registration
from .pushes import parse_member
from .signing import parse_id
from .steps import Steps
from .view import MemberId

KEPT_BYTES_MAX = 4 << 20
"""The size of the frames whose results are kept."""

OVERHEAD_BYTES = 256
"""The bytes that a kept frame counts beside its payload."""

KEEP_TIME = 5.0
"""Seconds for which a result is kept. It covers the longest usual delay of another seed's push."""

_INSTANCES = re.compile(rb'{"type":"COTERIE_INSTANCES","members":\[({"\w+":)(.*)\],"more":(true|false)}', re.DOTALL)
"""The usual form of an `INSTANCES`. The groups are the start of each entry, the rest of the list, and `more`."""


class PushParser:
    def __init__(self) -> None:
        self._kept: OrderedDict[bytes, tuple[float, wire.Json]] = OrderedDict()
        """The time and the result of the latest pushes, by payload."""
        self._bytes = 0
        self._registrations: weakref.WeakValueDictionary[MemberId, Registration] = weakref.WeakValueDictionary()
        """The newest record of each member that is still in use."""
        self._by_digest: weakref.WeakValueDictionary[bytes, Registration] = weakref.WeakValueDictionary()
        """The records in use, by the digest of their JSON. Seeds can batch one record into different frames."""
        self._entry_parsers: dict[str, Callable[[wire.Json], object]] = {
            "COTERIE_ADMITTED": parse_member,
            "COTERIE_VIEW": parse_member,
            "COTERIE_CATALOG": parse_advertisement,
            "COTERIE_INSTANCES": self._parse_registration,
            "COTERIE_INSTANCE_CHANGES": parse_changes,
        }

    def parse(self, payload: bytes) -> Steps[wire.Json]:
        """Returns a frame's message, with parsed entries in `members`. Sessions share it, so it must not be changed."""
        self._evict()
        if (usual := _INSTANCES.fullmatch(payload)) is not None:
            with contextlib.suppress(json.JSONDecodeError):
                return (yield from self._parse_instances(*usual.groups()))
        if (kept := self._kept.get(payload)) is not None:
            return kept[1]
        message = wire.decode(payload)
        if (parse_entry := self._entry_parsers.get(str(message.get("type")))) is not None:
            entries = []
            for entry in message["members"]:
                yield
                entries.append(parse_entry(entry))
            message = {**message, "members": entries}
        # Only the messages that grow with the cluster have this field.
        if "more" in message:
            self._kept[payload] = time.monotonic(), message
            self._bytes += len(payload) + OVERHEAD_BYTES
            self._evict()
        return message

    def _parse_instances(self, start: bytes, rest: bytes, more: bytes) -> Steps[wire.Json]:
        """Decodes only the unknown entries. A split within an entry leaves invalid JSON, which raises an error."""
        records = []
        for piece in rest.split(b"," + start):
            yield
            digest = hashlib.sha256(text := start + piece).digest()
            if (record := self._by_digest.get(digest)) is None:
                record = self._by_digest[digest] = self._parse_registration(wire.decode(text))
            records.append(record)
        return {"type": "COTERIE_INSTANCES", "members": records, "more": more == b"true"}

    def _parse_registration(self, entry: wire.Json) -> Registration:
        member = parse_id(entry)
        known = self._registrations.get(member) or Registration()
        registration = parse_registration(entry, member, known)
        if registration.sequence >= known.sequence:
            self._registrations[member] = registration
        return registration

    def _evict(self) -> None:
        oldest = time.monotonic() - KEEP_TIME
        while self._kept and (self._bytes > KEPT_BYTES_MAX or next(iter(self._kept.values()))[0] < oldest):
            self._bytes -= len(self._kept.popitem(last=False)[0]) + OVERHEAD_BYTES
