"""Shard ownership by rendezvous hashing, with the same results as the Rust library.

Each member has a score for each shard, and the highest score owns the shard. docs/reference/shard-hash.md specifies the
hash, which never changes. This module does no I/O.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from hashlib import sha256
from types import MappingProxyType
from typing import Literal

from .steps import Steps, finish
from .view import MemberId, View

SHARDS_MAX = 65_536

_MASK = 2**64 - 1


def _hash(data: bytes) -> int:
    return int.from_bytes(sha256(data).digest()[:8], "big")


def _shard_hash(shard: int) -> int:
    return _hash(b"shard:%d" % shard)


def _score(shard_hash: int, member_hash: int) -> int:
    mixed = (member_hash ^ shard_hash) * 0xBF58476D1CE4E5B9 & _MASK
    return (mixed ^ mixed >> 32) * 0x94D049BB133111EB & _MASK


def _best(contenders: Mapping[int, MemberId], shard: int) -> MemberId | None:
    shard_hash = _shard_hash(shard)
    winner = max(contenders, key=lambda member_hash: _score(shard_hash, member_hash), default=None)
    return None if winner is None else contenders[winner]


class Shards:
    """A division of keys into `count` numbered shards, and the tags that a member needs to own one.

    All users of a set of shards must use equal values. A member is identified by its `name` tag, or by its address if
    that tag is absent or empty. Among the matching members with one name, only the oldest owns shards.
    """

    def __init__(self, count: int, tags: Mapping[str, str] | None = None) -> None:
        if isinstance(count, bool) or not isinstance(count, int) or not 1 <= count <= SHARDS_MAX:
            raise ValueError(f"the number of shards must be between 1 and {SHARDS_MAX}, but is {count!r}")
        self._count = count
        self._tags = dict(tags or {})
        if not all(isinstance(text, str) for pair in self._tags.items() for text in pair):
            raise TypeError(f"the keys and values of tags must be strings, but the tags are {self._tags!r}")

    @property
    def count(self) -> int:
        """The number of shards."""
        return self._count

    @property
    def tags(self) -> Mapping[str, str]:
        """The tags that an owner must have."""
        return MappingProxyType(self._tags)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Shards) and (self._count, self._tags) == (other._count, other._tags)

    def __hash__(self) -> int:
        return hash((self._count, frozenset(self._tags.items())))

    def __repr__(self) -> str:
        return f"Shards({self._count}, {self._tags!r})"

    def shard_of(self, key: str | bytes) -> int:
        """Returns the shard that contains `key`. A string counts as its UTF-8 bytes."""
        return _hash(b"key:" + (key.encode() if isinstance(key, str) else key)) % self._count

    def owner(self, view: View, key: str | bytes) -> MemberId | None:
        """Returns the owner of `key` in `view`, or None if no member matches the tags.

        Each call hashes every matching member. For many lookups, use `assign`.
        """
        return self.assign(view).owner(key)

    def assign(self, view: View) -> Assignment:
        """Returns the owners of the shards in `view`."""
        return Assignment(self, view)

    def _find_contenders(self, view: View, oldest: dict[int, MemberId]) -> Steps[None]:
        """Fills `oldest` with the oldest matching member for each hash of a member's key."""
        for address, member in view.members.items():
            yield
            tags = view.tags.get(address, {})
            if any(tags.get(key) != value for key, value in self._tags.items()):
                continue
            name = tags.get("name")
            member_hash = _hash((f"name:{name}" if name else f"address:{address}").encode())
            if member.incarnation < oldest.setdefault(member_hash, member).incarnation:
                oldest[member_hash] = member


class Assignment:
    """The owner of every shard in one view. It computes an owner at the first lookup, and keeps it."""

    def __init__(self, shards: Shards, view: View) -> None:
        self.epoch = view.epoch
        self._shards = shards
        self._contenders: dict[int, MemberId] = {}
        finish(shards._find_contenders(view, self._contenders))
        self._owners: dict[int, MemberId | None] = {}

    def owner(self, key: str | bytes) -> MemberId | None:
        """Returns the owner of `key`, or None if no member matches the tags."""
        return self.shard_owner(self._shards.shard_of(key))

    def shard_owner(self, shard: int) -> MemberId | None:
        """Returns the owner of `shard`, or None if no member matches the tags or there is no such shard."""
        if not 0 <= shard < self._shards.count:
            return None
        if shard not in self._owners:
            self._owners[shard] = _best(self._contenders, shard)
        return self._owners[shard]

    def shards_of(self, member: MemberId) -> list[int]:
        """Returns the shards that `member` owns, in ascending order."""
        own = _OwnShards(self._shards.count)
        finish(own.update(self._contenders, member))
        return sorted(own.owned)


class _OwnShards:
    """The shards that one member owns in successive views.

    One rival with a higher score proves that the member does not own a shard, and the search for it ends after a few
    members. An update examines only the owned shards and those whose rival has departed.
    """

    def __init__(self, count: int) -> None:
        self.owned: set[int] = set()
        self.holder: tuple[MemberId, int] | None = None
        """The member and the hash of its key, if it can own shards."""
        self._count = count
        self._shard_hashes: list[int] = []
        self._rivals: dict[int, list[int]] = {}
        """The shards that the member does not own, by the hash of a rival. Every contender has an entry."""

    def update(self, contenders: Mapping[int, MemberId], own: MemberId | None) -> Steps[None]:
        for shard in range(len(self._shard_hashes), self._count):
            yield
            self._shard_hashes.append(_shard_hash(shard))
        holder = next(((member, key) for key, member in contenders.items() if member == own), None)
        is_new = holder != self.holder
        self.holder = holder
        if is_new:
            self.owned, self._rivals = set(), {}
        if holder is None:
            return
        added = [key for key in contenders if key not in self._rivals]
        vacated = [shard for key in self._rivals.keys() - contenders.keys() for shard in self._rivals.pop(key)]
        self._rivals.update((key, []) for key in added)
        if added:
            yield from self._contest(list(self.owned), holder[1], added)
        yield from self._contest(list(range(self._count)) if is_new else vacated, holder[1], list(contenders))

    def _contest(self, shards: list[int], own_hash: int, rivals: list[int]) -> Steps[None]:
        for shard in shards:
            yield
            shard_hash = self._shard_hashes[shard]
            own_score = _score(shard_hash, own_hash)
            rival = next((key for key in rivals if _score(shard_hash, key) > own_score), None)
            if rival is None:
                self.owned.add(shard)
            else:
                self.owned.discard(shard)
                self._rivals[rival].append(shard)


@dataclass(frozen=True)
class ShardEvent:
    """A change in the shards that this member owns. The events of one shard alternate, and start with `gained`."""

    what: Literal["gained", "lost"]
    shard: int
    token: int
    """The fencing token with which the shard was gained: the epoch of a view in which this member owned it."""


class ShardTracker:
    """Derives one reader's shard events from a member's views. It is not thread-safe.

    Every event reflects the newest view, and pending losses come before pending gains. A slow reader gets no event for
    a shard that was gained and lost between two reads. If a shard may have had another owner since the reader gained
    it, the reader loses it and gains it again with a new token.
    """

    def __init__(self, shards: Shards) -> None:
        self._shards = shards
        self._own = _OwnShards(shards.count)
        self._view = View()
        self._held: dict[int, int] = {}
        """The token of each shard that the reader has gained and need not give up."""
        self._rejected: set[int] = set()
        # Both queues are in descending order, and are read from the end.
        self._losses: list[tuple[int, int]] = []
        self._gains: list[int] = []

    def update(self, view: View, own: MemberId | None, is_complete: bool = True) -> None:
        """Takes the member's next view. `own` is None while it is not a member.

        `is_complete` must be false if the member may have skipped a view since the previous call.
        """
        finish(self.update_in_steps(view, own, is_complete))

    def update_in_steps(self, view: View, own: MemberId | None, is_complete: bool) -> Steps[None]:
        """Does the work of `update`. It must end before the next update or `next_event`."""
        before, holder = self._view, self._own.holder
        contenders: dict[int, MemberId] = {}
        yield from self._shards._find_contenders(view, contenders)
        yield from self._own.update(contenders, own)
        self._view = view
        # The tokens of another history say nothing about this one.
        is_same = (view.cluster, view.resets, self._own.holder) == (before.cluster, before.resets, holder)
        self._lose(
            [
                shard
                for shard, token in self._held.items()
                if not is_same
                or shard not in self._own.owned
                or (token < view.epoch and (not is_complete or shard in self._rejected))
            ]
        )

    def lose_all(self) -> None:
        """Handles the end of the membership. An unfinished update must not continue."""
        self._own = _OwnShards(self._shards.count)
        self._lose(list(self._held))

    def renew(self, shard: int) -> None:
        """Asks for a higher token for `shard`, because a resource has rejected the current one.

        The reader loses the shard as soon as the view is newer than the token, and gains it again if it is still the
        owner. The call does nothing if the reader does not hold the shard.
        """
        if shard in self._held:
            self._rejected.add(shard)
            if self._held[shard] < self._view.epoch:
                self._lose([shard])

    def next_event(self) -> ShardEvent | None:
        """Returns the next event, or None if there is none now."""
        if self._losses:
            return ShardEvent("lost", *self._losses.pop())
        if self._gains:
            shard = self._gains.pop()
            self._held[shard] = self._view.epoch
            return ShardEvent("gained", shard, self._view.epoch)
        return None

    def _lose(self, shards: list[int]) -> None:
        """Queues the loss of `shards`, and recomputes the gains."""
        self._rejected.difference_update(shards)
        self._losses.extend((shard, self._held.pop(shard)) for shard in shards)
        self._losses.sort(reverse=True)
        self._gains = sorted(self._own.owned - self._held.keys(), reverse=True)
