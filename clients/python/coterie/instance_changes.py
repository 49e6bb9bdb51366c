"""Changes of single instances, which replace a member's whole record at version 6."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from . import wire
from .instances import Registration, ServiceInstance, is_same, parse_instance
from .view import MemberId


@dataclass(frozen=True)
class InstanceChanges:
    """The difference between two records of one member."""

    base: int
    """The sequence number of the earlier record."""
    changed: Mapping[str, ServiceInstance]
    """The added and the changed instances by ID, in ascending order."""
    removed: list[str]


def difference(earlier: Registration, current: Mapping[str, ServiceInstance]) -> InstanceChanges | None:
    """Returns None if no instance is unchanged, because the whole record is then shorter."""
    changed = {key: current[key] for key in sorted(current) if not is_same(current[key], earlier.instances.get(key))}
    removed = [key for key in earlier.instances if key not in current]
    return InstanceChanges(earlier.sequence, changed, removed) if len(changed) < len(current) else None


@dataclass(frozen=True)
class MemberChanges:
    """An entry of an `INSTANCE_CHANGES` message."""

    member: MemberId
    sequence: int
    changes: InstanceChanges

    def expand(self, known: Registration) -> Registration | None:
        """Returns the whole record, or None if the changes do not apply to `known`.

        They name every instance that has changed since the base, so they also apply to the records in between.
        """
        if not self.changes.base <= known.sequence <= self.sequence:
            return None
        instances = dict(known.instances)
        for key in self.changes.removed:
            instances.pop(key, None)
        instances.update(self.changes.changed)
        return Registration({key: instances[key] for key in sorted(instances)}, self.sequence, self.member)


def parse_changes(entry: wire.Json) -> MemberChanges:
    member, fields = MemberId(wire.at(entry), wire.unsigned(entry["incarnation"])), entry["changes"]
    changed = {it.id: it for it in map(parse_instance, fields["changed"])}
    changes = InstanceChanges(wire.unsigned(fields["base"]), changed, [wire.text(it) for it in fields["removed"]])
    return MemberChanges(member, wire.unsigned(entry["sequence"]), changes)
