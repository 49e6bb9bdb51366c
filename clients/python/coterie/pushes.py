"""Turns the views and changes that seeds push into member lists and views."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NoReturn

from . import wire
from .history import Details, Roster
from .signing import parse_id
from .view import Change, MemberId, View


class _Tags(dict[str, str]):
    """Read-only tags. A mapping proxy would keep programs from pickling or copying a view."""

    def _reject(self, *_: object, **__: object) -> NoReturn:
        raise TypeError("the tags in a view are read-only; copy them with `dict`")

    __setitem__ = __delitem__ = __ior__ = clear = pop = popitem = setdefault = update = _reject

    def __reduce__(self) -> tuple[type[_Tags], tuple[dict[str, str]]]:
        return _Tags, (dict(self),)


def _details(member: wire.Json) -> Details:
    return Details(_Tags(member["tags"]), int(member["updated"]), member["wire"] == "native")


def parse_roster(message: wire.Json, own: MemberId) -> Roster | None:
    """Returns the members of an `ADMITTED` or a `VIEW`, or None if `own` is not among them."""
    members = {wire.at(member): member for member in message["members"]}
    if own.address not in members or parse_id(members[own.address]) != own:
        return None
    others = {at: (int(it["incarnation"]), int(it["life"])) for at, it in members.items() if at != own.address}
    return Roster(int(message["epoch"]), own.incarnation, others, {at: _details(it) for at, it in members.items()})


def parse_deaths(message: wire.Json) -> set[MemberId]:
    """Returns the members that a `VIEW` lists as dead."""
    return {parse_id(ended) for ended in message.get("ended", ()) if ended["what"] == "died"}


def removes(change: wire.Json, member: MemberId) -> bool:
    if change["what"] == "replaced":
        return MemberId(wire.at(change), change["replaces"]) == member
    return change["what"] in ("left", "died") and parse_id(change) == member


def apply(
    roster: Roster, view: View, own_address: str, epoch: int, changes: Iterable[wire.Json]
) -> tuple[Roster, View, list[Change]]:
    """Returns the member list and the view after the changes of one epoch, and those changes that a program can see."""
    others, details = dict(roster.others), dict(roster.details or {})
    members, tags = dict(view.members), dict(view.tags)
    visible = []
    for change in changes:
        what, member = change["what"], parse_id(change)
        address = member.address
        if what in ("left", "died") and members.get(address) == member:
            del members[address], others[address], details[address]
            tags.pop(address, None)
        elif what in ("joined", "replaced", "updated"):
            members[address], details[address] = member, _details(change)
            if address != own_address:
                others[address] = (member.incarnation, int(change["life"]))
            former_tags = tags.pop(address, {})
            if details[address].tags:
                tags[address] = details[address].tags
            # A change of services is also an update.
            if what == "updated" and former_tags == details[address].tags:
                continue
        else:
            continue
        visible.append((what, member, change.get("certainty")))
    after = View(epoch, members, view.resets, tags, view.cluster)
    found = [Change(what, member, after, certainty=certainty) for what, member, certainty in visible]
    return Roster(epoch, roster.incarnation, others, details), after, found
