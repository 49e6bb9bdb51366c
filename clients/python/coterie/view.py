"""What a member knows of the others."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Generic, Iterable, Mapping, Optional, TypeVar

if TYPE_CHECKING:
    import typing_extensions

    # With this default, a plain `Message` has text. `typing` supports defaults only from Python 3.13 on.
    Content = typing_extensions.TypeVar("Content", default=str)
else:
    Content = TypeVar("Content")


@dataclass(frozen=True, order=True)
class MemberId:
    """Where a member listens, and which of the lives at that address it is."""

    address: str
    incarnation: int

    def __str__(self) -> str:
        return f"{self.address}#{self.incarnation}"


@dataclass(frozen=True)
class View:
    """All members at one epoch. Two members that know the same epoch know the same members."""

    epoch: int = 0
    members: Mapping[str, MemberId] = field(default_factory=dict)
    resets: int = field(default=0, compare=False)
    """How often this member found that the seeds had lost their history. Epochs and incarnations are comparable only
    between views with the same count."""
    tags: Mapping[str, Mapping[str, str]] = field(default_factory=dict, compare=False)
    """The tags of the members that have any, by address."""
    cluster: Optional[str] = field(default=None, compare=False)
    """The cluster ID, or None without `cryptography` and with older seeds."""

    @staticmethod
    def of(epoch: int, members: Iterable[MemberId], resets: int = 0) -> View:
        return View(epoch, {member.address: member for member in members}, resets)

    def tags_of(self, member: MemberId) -> Mapping[str, str]:
        """Returns the tags of a member. A member that is not in this view has none."""
        return self.tags.get(member.address, {}) if member in self else {}

    def with_tags(self, tags: Mapping[str, str]) -> list[MemberId]:
        """Returns the members that have all of these tags, oldest first."""
        matching = (member for member in self.members.values() if tags.items() <= self.tags_of(member).items())
        return sorted(matching, key=lambda member: member.incarnation)

    def __len__(self) -> int:
        return len(self.members)

    def __contains__(self, member: MemberId) -> bool:
        return self.members.get(member.address) == member

    def __str__(self) -> str:
        return f"epoch {self.epoch}: " + ", ".join(str(member) for member in sorted(self.members.values()))


@dataclass(frozen=True)
class Change:
    """One change of the view: `joined`, `left`, `died`, or `replaced` by another life at the same address.
    A reader that asks for them also gets `updated` when a member's tags change."""

    what: str
    member: MemberId
    view: View
    missed: int = 0
    certainty: Optional[str] = field(default=None, compare=False)
    """For a death that a seed pushed: `refused`, `other_life`, `silent` or `forgotten`."""

    def __str__(self) -> str:
        return f"epoch {self.view.epoch}: {self.member.address} {self.what}; {len(self.view)} members"


@dataclass(frozen=True)
class Message(Generic[Content]):
    """What a member said, and its number among what that life said; 0 if it does not number."""

    origin: str
    content: Content
    sequence: int = 0
    incarnation: int = 0
    missed: int = 0


@dataclass(frozen=True)
class Missed:
    """A notice that a reader may have missed broadcasts."""

    count: int
    """An estimate of their number. It is at least 1."""


def changes(before: View, after: View, dead: set[MemberId]) -> list[Change]:
    """What led from one view to the next. Of those that are gone, the `dead` died and the others left."""
    found = []
    for old in before.members.values():
        new: Optional[MemberId] = after.members.get(old.address)
        if new is None:
            found.append(Change("died" if old in dead else "left", old, after))
        elif new.incarnation != old.incarnation:
            found.append(Change("replaced", new, after))
        elif after.tags.get(old.address) != before.tags.get(old.address):
            found.append(Change("updated", new, after))
    found.extend(Change("joined", new, after) for new in after.members.values() if new.address not in before.members)
    return found
