"""The view and its changes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING

from . import _native
from ._values import MemberId, ReadOnlyDict, native_id


@dataclass(frozen=True)
class View:
    """All members at one epoch. Two members that know the same epoch know the same members.

    A member's view builds `members` and `tags` when the program first reads them. Its methods need neither.
    """

    epoch: int = 0
    members: Mapping[str, MemberId] = field(default_factory=dict)
    """The members, by address."""
    resets: int = field(default=0, compare=False)
    """How often this member found that the seeds had lost their history. Epochs and incarnations are comparable only
    between views with the same count."""
    tags: Mapping[str, Mapping[str, str]] = field(default_factory=dict, compare=False)
    """The tags of the members that have any, by address."""
    cluster: str | None = field(default=None, compare=False)
    """The cluster ID."""

    @staticmethod
    def of(epoch: int, members: Iterable[MemberId], resets: int = 0) -> View:
        """Returns a view without tags."""
        return View(epoch, {member.address: member for member in members}, resets)

    def tags_of(self, member: MemberId) -> Mapping[str, str]:
        """Returns the tags of a member. A member that is not in this view has none."""
        return ReadOnlyDict(self._source.tags_of(native_id(member)) or {})

    def with_tags(self, tags: Mapping[str, str]) -> list[MemberId]:
        """Returns the members that have all of these tags, oldest first."""
        return [MemberId(*member) for member in self._source.with_tags(dict(tags))]

    def __len__(self) -> int:
        return len(self._source)

    def __contains__(self, member: MemberId) -> bool:
        return self._source.tags_of(native_id(member)) is not None

    def __str__(self) -> str:
        return f"epoch {self.epoch}: " + ", ".join(str(member) for member in sorted(self.members.values()))

    def __reduce__(self) -> tuple[type[View], tuple[object, ...]]:
        return View, (self.epoch, self.members, self.resets, self.tags, self.cluster)

    @cached_property
    def _source(self) -> _native.View:
        members = [(native_id(it), dict(self.tags.get(it.address, {}))) for it in self.members.values()]
        return _native.View(self.epoch, members)

    if not TYPE_CHECKING:

        def __getattr__(self, name: str) -> object:
            if name == "members":
                value = {member[0]: MemberId(*member) for member in self._source.members()}
            elif name == "tags":
                value = {address: ReadOnlyDict(tags) for address, tags in self._source.tags().items()}
            else:
                raise AttributeError(f"'View' object has no attribute {name!r}")
            return vars(self).setdefault(name, value)


def view_of(source: _native.View, last: View | None) -> View:
    """Wraps `source`. It returns `last` if that is the same view, so that no view is converted twice."""
    if last is not None and source.is_same(last._source):
        return last
    view = View.__new__(View)
    vars(view).update(_source=source, epoch=source.epoch, resets=source.resets, cluster=source.cluster)
    return view


@dataclass(frozen=True)
class Change:
    """One change of the view."""

    what: str
    """`joined`, `left`, `died`, or `replaced` by another member at the same address. A reader that asks for them also
    gets `updated` when a member's tags change."""
    member: MemberId
    view: View
    """The view after the change. Changes that arrive together share one."""
    missed: int = 0
    """The estimated number of changes that were skipped before this one."""
    certainty: str | None = field(default=None, compare=False)
    """For a death: `refused`, `other_life`, `silent` or `forgotten`."""

    def __str__(self) -> str:
        return f"epoch {self.view.epoch}: {self.member.address} {self.what}; {len(self.view)} members"
