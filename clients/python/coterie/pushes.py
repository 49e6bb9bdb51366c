"""Turns the views and changes that seeds push into member lists and views."""

from __future__ import annotations

import itertools
from collections.abc import Iterable
from dataclasses import dataclass

from . import wire
from .history import Details, Roster
from .read_only import ReadOnlyDict
from .signing import parse_id
from .view import Change, MemberId, View


class _Tags(ReadOnlyDict):
    """The tags of a member. Pickled views refer to this name."""


def _details(member: wire.Json) -> Details:
    return Details(_Tags(member["tags"]), wire.unsigned(member["updated"]), member["wire"] == "native")


def parse_roster(message: wire.Json, own: MemberId) -> Roster | None:
    """Returns the members of an `ADMITTED` or a `VIEW`, or None if `own` is not among them."""
    members = {wire.at(member): member for member in message["members"]}
    if own.address not in members or parse_id(members[own.address]) != own:
        return None
    others = {
        at: (int(it["incarnation"]), wire.unsigned(it["life"])) for at, it in members.items() if at != own.address
    }
    return Roster(int(message["epoch"]), own.incarnation, others, {at: _details(it) for at, it in members.items()})


def find_deaths(view: View, later: Roster, changes: Iterable[wire.Json]) -> dict[MemberId, str | None]:
    """Returns the certainty for each member of `view` that `later` lacks and that did not leave.

    A member that `changes` do not explain counts as dead, so that programs release its resources.
    """
    ended = {parse_id(change): change for change in changes if change["what"] in ("left", "died")}
    missing = {member: ended.get(member, {}) for at, member in view.members.items() if at not in later.others}
    return {member: end.get("certainty", "forgotten") for member, end in missing.items() if end.get("what") != "left"}


@dataclass(frozen=True)
class Batch:
    """The result of one `CHANGES` message."""

    roster: Roster
    view: View
    changes: list[Change]
    """The changes that a program can see. All have `view` as their view."""
    steps: list[tuple[View, bool]]
    """The state after each epoch of the batch, and whether the changes show no gap before it.

    These are not views of the cluster. A seed that has restarted rebuilds its changes from the latest state, which
    loses departed members and earlier tags.
    """
    transient: dict[MemberId, int]
    """The run IDs of the members that joined and departed within the batch."""


def apply(roster: Roster, view: View, own_address: str, message: wire.Json) -> Batch:
    """Applies the changes of `message` that are newer than `view`."""
    others, details = dict(roster.others), dict(roster.details or {})
    members, tags = dict(view.members), dict(view.tags)
    visible, steps, run_ids = [], [], {}
    new = (change for change in message["changes"] if change["epoch"] > view.epoch)
    for epoch, changes in itertools.groupby(new, key=lambda change: int(change["epoch"])):
        is_complete = True
        for change in changes:
            what, member = change["what"], parse_id(change)
            address, former = member.address, members.get(member.address)
            if what in ("joined", "replaced"):
                is_complete &= change["updated"] <= member.incarnation
                what = what if former in (None, member) else "replaced"
            elif former != member:
                is_complete = False
                continue
            former_tags = tags.get(address, {})
            if what in ("left", "died"):
                del members[address], details[address]
                others.pop(address, None)
                tags.pop(address, None)
            elif what in ("joined", "replaced", "updated"):
                members[address], details[address] = member, _details(change)
                if address != own_address:
                    run_ids[member] = wire.unsigned(change["life"])
                    others[address] = (member.incarnation, run_ids[member])
                tags[address] = details[address].tags
                if not tags[address]:
                    del tags[address]
            else:
                continue
            # A change of services is also an update.
            if what != "updated" or former_tags != details[address].tags:
                visible.append((what, member, change.get("certainty")))
        steps.append((View(epoch, dict(members), view.resets, dict(tags), view.cluster), is_complete))
    after = View(max(view.epoch, int(message["epoch"])), members, view.resets, tags, view.cluster)
    found = [Change(what, member, after, certainty=certainty) for what, member, certainty in visible]
    transient = {member: run_id for member, run_id in run_ids.items() if member not in after and member not in view}
    return Batch(Roster(after.epoch, roster.incarnation, others, details), after, found, steps, transient)
