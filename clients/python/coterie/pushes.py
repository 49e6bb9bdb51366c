"""Turns the views and changes that seeds push into member lists and views."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from typing import NamedTuple

from . import wire
from .history import Details, Roster
from .read_only import ReadOnlyDict
from .signing import parse_id
from .steps import Steps
from .view import Change, MemberId, View


class _Tags(ReadOnlyDict):
    """The tags of a member. Pickled views refer to this name."""


def _details(member: wire.Json) -> Details:
    return Details(_Tags(member["tags"]), wire.unsigned(member["updated"]), member["wire"] == "native")


def parse_member(entry: wire.Json) -> tuple[str, tuple[int, int], Details]:
    """Returns the address, the incarnation and run ID, and the details in an entry of an `ADMITTED` or a `VIEW`."""
    return wire.at(entry), (wire.unsigned(entry["incarnation"]), wire.unsigned(entry["life"])), _details(entry)


def build_roster(message: wire.Json, own: MemberId, held: Roster) -> Steps[Roster | None]:
    """Returns the parsed members of an `ADMITTED` or a `VIEW`, or None if `own` is not among them.

    The result shares equal details with `held`, which makes comparing the two fast.
    """
    others, details, known = {}, {}, held.details or {}
    for address, run, new in message["members"]:
        yield
        others[address], details[address] = run, known[address] if known.get(address) == new else new
    if own.address not in others or others.pop(own.address)[0] != own.incarnation:
        return None
    return Roster(int(message["epoch"]), own.incarnation, others, details)


def find_deaths(view: View, later: Roster, changes: Iterable[wire.Json]) -> dict[MemberId, str | None]:
    """Returns the certainty for each member of `view` that `later` lacks and that did not leave.

    A member that `changes` do not explain counts as dead, so that programs release its resources.
    """
    ended = {parse_id(change): change for change in changes if change["what"] in ("left", "died")}
    missing = {member: ended.get(member, {}) for at, member in view.members.items() if at not in later.others}
    return {member: end.get("certainty", "forgotten") for member, end in missing.items() if end.get("what") != "left"}


class Delta(NamedTuple):
    """The visible changes of one epoch."""

    epoch: int
    members: Mapping[str, tuple[MemberId | None, Mapping[str, str]]]
    """The member and its tags at each changed address."""
    is_complete: bool
    """Whether the changes show no gap before this epoch."""


def replay(view: View, deltas: Iterable[Delta]) -> Iterator[tuple[View, bool]]:
    """Yields the state after each delta, and whether it is complete. Each state is valid only until the next.

    These are not views of the cluster. A seed that has restarted rebuilds its changes from the latest state, which
    loses departed members and earlier tags.
    """
    members, tags = dict(view.members), dict(view.tags)
    for delta in deltas:
        for address, (member, new_tags) in delta.members.items():
            tags[address] = new_tags
            if member is None:
                members.pop(address, None)
            else:
                members[address] = member
        yield replace(view, epoch=delta.epoch, members=members, tags=tags), delta.is_complete


@dataclass(frozen=True)
class Batch:
    """The result of one `CHANGES` message."""

    roster: Roster
    view: View
    changes: list[Change]
    """The changes that a program can see. All have `view` as their view."""
    deltas: list[Delta]
    transient: dict[MemberId, int]
    """The run IDs of the members that joined and departed within the batch."""


def apply(roster: Roster, view: View, own_address: str, message: wire.Json) -> Steps[Batch]:
    """Applies the changes of `message` that are newer than `view`."""
    others, details = dict(roster.others), dict(roster.details or {})
    members, tags = dict(view.members), dict(view.tags)
    visible, deltas, run_ids = [], [], {}
    new = (change for change in message["changes"] if change["epoch"] > view.epoch)
    for epoch, changes in itertools.groupby(new, key=lambda change: int(change["epoch"])):
        is_complete, changed = True, {}
        for change in changes:
            yield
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
                changed[address] = members.get(address), tags.get(address, {})
        if changed or not is_complete:
            deltas.append(Delta(epoch, changed, is_complete))
    after = View(max(view.epoch, int(message["epoch"])), members, view.resets, tags, view.cluster)
    found = [Change(what, member, after, certainty=certainty) for what, member, certainty in visible]
    yield
    transient = {member: run_id for member, run_id in run_ids.items() if member not in after and member not in view}
    return Batch(Roster(after.epoch, roster.incarnation, others, details), after, found, deltas, transient)
