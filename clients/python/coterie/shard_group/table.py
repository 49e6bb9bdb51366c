"""The topic of a shard group: the owner of each shard."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import zip_longest
from typing import NamedTuple

from .. import wire
from ..records import RecordKind
from ..shards import Shards
from ..signing import parse_id
from ..steps import Steps
from ..topics import Topic, TopicState
from ..view import MemberId

KIND = RecordKind("shard_groups", variant=0, version=5)

GROUP_SHARDS_MAX = 16_384
"""The maximum number of shards in one group."""


class Grant(NamedTuple):
    """The ownership of one shard, by the candidacy `number` of `member`."""

    member: MemberId
    number: int
    token: int
    is_release_requested: bool


Table = tuple[Grant | None, ...]
"""The grant of each shard. A group that does not exist has no shards."""


def has_vacancy(table: Table) -> bool:
    """Returns whether shards lack an owner, and no candidate keeps one. Otherwise only a failing shard is free."""
    return all(grant is None or grant.is_release_requested for grant in table) and not (table and all(table))


def has_steady_owner(table: Table, failed_token: int) -> bool:
    """Returns whether a candidate has kept a shard since before the failed one got its first, with `failed_token`.

    None has if all workers fail, and the first one to recover should then not be left with all shards.
    """
    return any(it is not None and not it.is_release_requested and it.token < failed_token for it in table)


def group_topic(name: str) -> Topic[Table]:
    return Topic(KIND, name, _apply, _can_precede)


def _can_precede(state: TopicState[Table], later: Table) -> bool:
    """A token is the index of its grant, so `state` has every later owner whose token is within its epoch."""
    return all(
        old is not None and (old.member, old.number, old.token) == (new.member, new.number, new.token)
        for old, new in zip_longest(state.content, later)
        if new is not None and new.token <= state.epoch
    )


def _apply(table: Table | None, push: wire.Json) -> Steps[Table]:
    grants: list[Grant | None] = [None] * min(push["shards"], GROUP_SHARDS_MAX) if table is None else list(table)
    shards = range(len(grants))
    for owner in push["owned"]:
        member, number = parse_id(owner), int(owner["number"])
        for shard, token, is_release_requested in owner["grants"]:
            yield
            if shard in shards:
                grants[shard] = Grant(member, number, wire.unsigned(token), bool(is_release_requested))
    for shard in push["unowned"]:
        if shard in shards:
            grants[shard] = None
    return tuple(grants)


@dataclass(frozen=True)
class ShardOwner:
    """The member that owns a shard, its fencing token, and whether the seeds have asked it to release the shard."""

    id: MemberId
    token: int
    is_releasing: bool


class ShardOwners:
    """The owners of all shards of a group at one epoch. They may lag behind the seeds.

    No shard has an owner while the group has no candidate, or while its candidates use another number of shards.
    """

    def __init__(self, shards: Shards, state: TopicState[Table] | None) -> None:
        self.epoch = 0 if state is None else state.epoch
        """The index of the log entry that last changed the group. Members with the same epoch name the same owners."""
        self._shards = shards
        self._table = state.content if state is not None and len(state.content) == shards.count else ()

    def shard_of(self, key: str | bytes) -> int:
        """Returns the shard that contains `key`, as `Shards.shard_of` does for the same number of shards."""
        return self._shards.shard_of(key)

    def owner(self, key: str | bytes) -> ShardOwner | None:
        """Returns the owner of the shard that contains `key`, or None if it has none."""
        return self.shard_owner(self.shard_of(key))

    def shard_owner(self, shard: int) -> ShardOwner | None:
        """Returns the owner of `shard`, or None if it has none or there is no such shard."""
        grant = self._table[shard] if 0 <= shard < len(self._table) else None
        return None if grant is None else ShardOwner(grant.member, grant.token, grant.is_release_requested)

    def shards_of(self, member: MemberId) -> list[int]:
        """Returns the shards that `member` owns, in ascending order."""
        return [shard for shard, grant in enumerate(self._table) if grant is not None and grant.member == member]
