"""Keeps the last complete catalog while the members rejoin seeds that have lost them.

A restored cluster starts without members, although their services still run. Seeds that were cut off from most members
have removed or marked them. The Rust twin is `peer/src/core/rejoin.rs`.
"""

from __future__ import annotations

import math
import time
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from .catalog import Catalog, records_of
from .cut_off import CutOff
from .history import Roster
from .view import Change, MemberId, View

PERIOD = 10.0
"""Seconds that the members get to rejoin, counted while this member has a quorum."""

QUIET_TIME = 3.0
"""Seconds for which each return of an awaited member extends the period. Without a former view, every join does."""

PERIOD_MAX = 60.0
"""The longest period in seconds, so that a busy cluster does not extend it for ever."""


@dataclass(frozen=True)
class _Awaited:
    member: MemberId
    run_id: int
    records: set[str]
    """The kinds of its records in the catalog."""
    was_available: bool


class RejoinHold:
    def __init__(self) -> None:
        self.catalog = Catalog()
        """The catalog that programs get."""
        self.is_holding = False
        self.cut_off = CutOff()
        self._is_cut_off = False
        """Whether the history continues, and the seeds have only failed to reach the members."""
        self._live = View(), Roster(0, 0, {}), Catalog()
        self._awaited: dict[str, _Awaited] | None = None
        """The members of the held view that have not departed, or None if this member had no view."""
        self._needs_new_run_ids = False
        self._started_at = 0.0
        self._joined_at = -math.inf
        self._fewest_missing = math.inf
        """The fewest awaited members that a view has lacked."""

    def on_rejoining(self) -> None:
        """Handles a seed's notice that members are still rejoining. It concerns only a member without a view."""
        if not self._live[0].members:
            self.is_holding = True

    def on_view(self, view: View, roster: Roster, catalog: Catalog, changes: Sequence[Change], own: str) -> None:
        former_view, former_roster, _ = self._live
        is_reset = view.resets != former_view.resets
        has_new_history = former_view.cluster is not None and (is_reset or view.cluster != former_view.cluster)
        if has_new_history and not self.is_holding:
            self._hold()
        if has_new_history:
            self.cut_off, self._is_cut_off, self._fewest_missing = CutOff(), False, math.inf
        elif former_view.members:
            self._check_cut_off(changes, own)
        if has_new_history or not former_view.members:
            self._started_at = time.monotonic()
        # Seeds that were restored from older copies list members that have not noticed that yet.
        self._needs_new_run_ids |= is_reset
        self._live = view, roster, catalog
        if not self.is_holding:
            self._release()
        elif self._awaited is not None:
            self._follow_awaited(self._awaited, changes)
        elif any(it.incarnation > former_roster.epoch for it in view.members.values()):
            self._joined_at = time.monotonic()

    def _follow_awaited(self, awaited: dict[str, _Awaited], changes: Sequence[Change]) -> None:
        """Ends the hold if all members are back, and extends the period if another one is."""
        for change in changes:
            if (member := awaited.get(change.member.address)) and self._has_departed(member, change):
                del awaited[change.member.address]
        if (missing := self._count_missing(awaited.values())) == 0:
            self._release()
        elif missing < self._fewest_missing:
            self._fewest_missing, self._joined_at = missing, time.monotonic()

    def _check_cut_off(self, changes: Sequence[Change], own: str) -> None:
        view = self._live[0]
        removed = view.members.keys() & {it.member.address for it in changes if it.what in ("died", "replaced")}
        if self.cut_off.record_push(own, view, removed) and not self.is_holding:
            self._hold()
            self._is_cut_off, self._started_at = True, time.monotonic()

    def _has_departed(self, awaited: _Awaited, change: Change) -> bool:
        if self._is_cut_off:
            return change.what == "left" or (change.what == "died" and change.member != awaited.member)
        # A restore reports the former members as left or forgotten. Only a later incarnation really departs like that.
        if change.what == "left" or change.certainty == "forgotten":
            return change.member != awaited.member
        return change.what == "died"

    def _hold(self) -> None:
        view, roster, catalog = self._live
        self.is_holding, self._fewest_missing = True, math.inf
        self._awaited = {
            address: _Awaited(
                it, roster.others.get(address, (0, 0))[1], _record_kinds(catalog, it), _is_available(catalog, it)
            )
            for address, it in view.members.items()
        }

    def _count_missing(self, awaited: Collection[_Awaited]) -> int:
        view, _, catalog = self._live
        # The first pushes of an outage may have depleted the held catalog, so a fuller one replaces it.
        available = (_is_available(catalog, it) for it in view.members.values())
        if self._is_cut_off and sum(available) > sum(it.was_available for it in awaited):
            return 0
        return sum(not self._has_returned(it) for it in awaited)

    def _has_returned(self, awaited: _Awaited) -> bool:
        view, roster, catalog = self._live
        member = view.members.get(awaited.member.address)
        if member is None or not awaited.records <= _record_kinds(catalog, member):
            return False
        # A marked member has its records, but none of its instances is available.
        if self._is_cut_off and awaited.was_available and not _is_available(catalog, member):
            return False
        return not (self._needs_new_run_ids and awaited.run_id and roster.others[member.address][1] == awaited.run_id)

    def _release(self) -> None:
        self.catalog, self._awaited = self._live[2], None
        self.is_holding = self._needs_new_run_ids = self._is_cut_off = False

    def poll(self, is_current: bool, scale: float) -> float:
        """Ends the hold after the period, and returns when to call it again. `scale` lengthens the period.

        `is_current` must be false while this member is not in the cluster or has no quorum.
        """
        now = time.monotonic()
        if not is_current:
            self._started_at = self._fewest_missing = math.inf
        if not self.is_holding or not is_current:
            return math.inf
        self._started_at = min(self._started_at, now)
        ends_at = max(self._started_at + PERIOD * scale, self._joined_at + QUIET_TIME)
        ends_at = min(ends_at, self._started_at + PERIOD_MAX * scale)
        if now < ends_at:
            return ends_at
        self._release()
        return math.inf


def _is_available(catalog: Catalog, member: MemberId) -> bool:
    return any(endpoint.is_available for endpoint in records_of(catalog, member).endpoints(member))


def _record_kinds(catalog: Catalog, member: MemberId) -> set[str]:
    """Returns the kinds of the member's records that are not empty. The seeds commit each kind separately."""
    records = records_of(catalog, member)
    kinds = {"advertisement"} if records.advertised.services or records.advertised.is_draining else set()
    return kinds | {"instances"} if records.registered.instances else kinds
