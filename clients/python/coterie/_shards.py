"""Lookups of the owners of shards: by hashing, and in the table of a shard group."""

from __future__ import annotations

from collections.abc import Mapping
from types import MappingProxyType

from . import _native
from ._options import check_tags
from ._values import MemberId, Program, ShardOwner, native_id
from ._view import View


def _key_bytes(key: str | bytes) -> bytes:
    return key.encode() if isinstance(key, str) else bytes(memoryview(key))


class Shards:
    """A division of keys into `count` numbered shards, and the tags that a member needs to own one.

    All users of a set of shards must use equal values. A member is identified by its `name` tag, or by its address if
    that tag is absent or empty. Among the matching members with one name, only the oldest owns shards.
    """

    def __init__(self, count: int, tags: Mapping[str, str] | None = None) -> None:
        self._count = count
        self._tags = check_tags({} if tags is None else tags)
        self._source = _native.Shards(count, self._tags)

    @property
    def count(self) -> int:
        """The number of shards."""
        return self._count

    @property
    def tags(self) -> Mapping[str, str]:
        """The tags that an owner must have."""
        return MappingProxyType(self._tags)

    def shard_of(self, key: str | bytes) -> int:
        """Returns the shard that contains `key`. A string counts as its UTF-8 bytes."""
        return self._source.shard_of(_key_bytes(key))

    def owner(self, view: View, key: str | bytes) -> MemberId | None:
        """Returns the owner of `key` in `view`, or None if no member matches the tags.

        Each call hashes every matching member. For many lookups, use `assign`.
        """
        owner = self._source.owner(view._source, _key_bytes(key))
        return None if owner is None else MemberId(*owner)

    def assign(self, view: View) -> Assignment:
        """Computes the owners of all shards in `view`."""
        return Assignment(self, view)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Shards) and (self._count, self._tags) == (other._count, other._tags)

    def __hash__(self) -> int:
        return hash((self._count, frozenset(self._tags.items())))

    def __repr__(self) -> str:
        return f"Shards({self._count}, {self._tags!r})"

    def __reduce__(self) -> tuple[type[Shards], tuple[int, dict[str, str]]]:
        return Shards, (self._count, self._tags)


class Assignment:
    """The owner of every shard in one view."""

    def __init__(self, shards: Shards, view: View) -> None:
        self.epoch = view.epoch
        self._shards = shards
        self._source = shards._source.assign(view._source)

    def owner(self, key: str | bytes) -> MemberId | None:
        """Returns the owner of `key`, or None if no member matches the tags."""
        return self.shard_owner(self._shards.shard_of(key))

    def shard_owner(self, shard: int) -> MemberId | None:
        """Returns the owner of `shard`, or None if no member matches the tags or there is no such shard."""
        owner = self._source.shard_owner(shard)
        return None if owner is None else MemberId(*owner)

    def shards_of(self, member: MemberId) -> list[int]:
        """Returns the shards that `member` owns, in ascending order."""
        return self._source.shards_of(native_id(member))


class ShardOwners:
    """The owners of all shards of a group at one epoch. They may lag behind the seeds.

    No shard has an owner while the group has no candidate, or while its candidates use another number of shards.
    """

    def __init__(self, shards: Shards, source: _native.ShardOwners | None) -> None:
        self.epoch = 0 if source is None else source.epoch
        """The index of the log entry that last changed the group. Members with the same epoch name the same owners."""
        self._shards = shards
        self._source = source

    def shard_of(self, key: str | bytes) -> int:
        """Returns the shard that contains `key`, as `Shards.shard_of` does for the same number of shards."""
        return self._shards.shard_of(key)

    def owner(self, key: str | bytes) -> ShardOwner | None:
        """Returns the owner of the shard that contains `key`, or None if it has none."""
        return self.shard_owner(self.shard_of(key))

    def shard_owner(self, shard: int) -> ShardOwner | None:
        """Returns the owner of `shard`, or None if it has none or there is no such shard."""
        owner = None if self._source is None else self._source.shard_owner(shard)
        return None if owner is None else ShardOwner(MemberId(*owner[0]), owner[1], owner[2])

    def program_of(self, shard: int) -> Program | None:
        """Returns the program that owns `shard`, or None if it has no owner or a member owns it by itself."""
        program = None if self._source is None else self._source.program_of(shard)
        return None if program is None else Program(*program)

    def shards_of(self, member: MemberId) -> list[int]:
        """Returns the shards that `member` owns, in ascending order."""
        return [] if self._source is None else self._source.shards_of(native_id(member))
