"""Rebuilds a seed's view and catalog from the member's own and the missed changes, which saves their download.

The seed's digest shows whether the result is right. After a rollback of the seeds it may not be. The member then
fetches the whole admission, which `view_sync` checks.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass, replace
from typing import NamedTuple

from . import pushes, signing, wire
from .catalog import Catalog, CatalogUpdate, records_of
from .history import Roster
from .steps import Steps
from .view import MemberId, View


class Push(NamedTuple):
    """A `CHANGES` or `VIEW` message, and the whole records that belong to it."""

    message: wire.Json
    services: CatalogUpdate


@dataclass
class Resume:
    """The state that one seed's pushes have produced since the member's `FETCH`."""

    address: str
    roster: Roster
    view: View
    catalog: Catalog
    only_push: Push | None = None
    """The push that has produced this state, unless there were several."""
    _push_count: int = 0

    def on_push(self, message: wire.Json, update: CatalogUpdate) -> Steps[None]:
        """Ignores a push that does not apply. The digest then differs."""
        if (services := (yield from update.expand(self.catalog))) is None:
            return
        if message["type"] == "COTERIE_CHANGES":
            batch = yield from pushes.apply(self.roster, self.view, self.address, message)
            self.roster, self.view = batch.roster, batch.view
        else:
            members = {address: MemberId(address, run[0]) for address, run, _ in message["members"]}
            own = members.get(self.address)
            if own is None or (roster := (yield from pushes.build_roster(message, own, self.roster))) is None:
                return
            self.roster, self.view, self.catalog = roster, View(roster.epoch, members), Catalog()
        self.catalog = yield from services.apply(self.catalog)
        self._push_count += 1
        self.only_push = Push(message, services) if self._push_count == 1 else None

    def finish(self, message: wire.Json, run_id: int) -> Steps[Roster | None]:
        """Returns the seed's members, or None if the state does not match its `RESUMED`."""
        own = MemberId(self.address, wire.unsigned(message["incarnation"]))
        if own not in self.view or self.view.epoch != message["epoch"]:
            return None
        total = 0
        for address, details in (self.roster.details or {}).items():
            yield
            member = self.view.members[address]
            life = run_id if member == own else self.roster.others[address][1]
            state = signing.member_state(member, life, details, records_of(self.catalog, member))
            total += int.from_bytes(hashlib.sha256(state).digest()[:8], "big")
        matches = total % (1 << 64) == int(message["digest"], 16)
        return replace(self.roster, incarnation=own.incarnation) if matches else None
