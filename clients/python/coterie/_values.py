"""Small immutable values that a member returns."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Generic, Literal, NoReturn, TypeVar

if TYPE_CHECKING:
    import typing_extensions

    # With this default, a plain `Message` has text. `typing` supports defaults only from Python 3.13 on.
    Content = typing_extensions.TypeVar("Content", default=str)
else:
    Content = TypeVar("Content")


@dataclass(frozen=True, order=True)
class MemberId:
    """A member's address, and the incarnation that tells it from other members at that address."""

    address: str
    incarnation: int

    def __str__(self) -> str:
        return f"{self.address}#{self.incarnation}"


def native_id(member: MemberId) -> tuple[str, int]:
    """Returns the form that the native module takes. None, as `id()` returns it during a rejoin, names no member."""
    return ("", 0) if member is None else (member.address, member.incarnation)


@dataclass(frozen=True)
class Leader:
    """The member that leads an election, and its fencing token."""

    id: MemberId
    token: int


@dataclass(frozen=True)
class Program:
    """A program that leads or owns shards through the socket of its peer."""

    name: str
    address: str | None
    """Where the program accepts requests, as `HOST:PORT`, if it has declared that."""


@dataclass(frozen=True)
class Message(Generic[Content]):
    """A broadcast of another member."""

    origin: str
    """The sender's address."""
    content: Content
    sequence: int = 0
    """The number of the message among those of the sender's incarnation, or 0 if the sender does not number them."""
    incarnation: int = 0
    missed: int = 0
    """The estimated number of messages that the reader has lost since its previous item."""


@dataclass(frozen=True)
class Missed:
    """A notice that a reader may have missed broadcasts."""

    count: int
    """An estimate of their number. It is at least 1."""


@dataclass(frozen=True)
class ShardEvent:
    """A change in the shards that this member owns. The events of one shard alternate, and start with `gained`."""

    what: Literal["gained", "lost"]
    shard: int
    token: int
    """The fencing token with which the shard was gained: the epoch of a view in which this member owned it."""


@dataclass(frozen=True)
class ShardOwner:
    """The member that owns a shard, its fencing token, and whether the seeds have asked it to release the shard."""

    id: MemberId
    token: int
    is_releasing: bool


class ReadOnlyDict(dict[str, str]):
    """A `dict` that rejects changes. A mapping proxy would keep programs from pickling or copying its owner."""

    def _reject(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("tags and metadata are read-only; copy them with `dict`")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _reject

    def __reduce__(self) -> tuple[type[ReadOnlyDict], tuple[dict[str, str]]]:
        return type(self), (dict(self),)
