"""Detects that the seeds have lost this member together with most of its view.

This member is alive, so the others probably are too. The Rust twin is `peer/src/core/cut_off.rs`.
"""

from __future__ import annotations

import time

from . import wire
from .view import View

WINDOW = 10.0
"""Seconds for which removals count together, because one outage can reach a member in several pushes."""


class CutOff:
    def __init__(self) -> None:
        self._removed: set[str] = set()
        self._until = 0.0
        self._marks = 0, 0, False
        """The epoch of a seed's last count, the number of marked members, and whether this member is one."""

    def on_marks(self, message: wire.Json) -> None:
        """Keeps a seed's count for the changes that follow it."""
        if (epoch := wire.unsigned(message["epoch"])) >= self._marks[0]:
            self._marks = epoch, wire.unsigned(message["members"]), bool(message["includes_receiver"])

    def record_push(self, own: str, view: View, removed: set[str]) -> bool:
        """Records a push that removes members of `view`. Returns whether this member and most others are then lost."""
        if not self._removed or time.monotonic() >= self._until:
            self._removed, self._until = set(), time.monotonic() + WINDOW
        self._removed |= removed - {own}
        _, marked, is_marked = self._marks if self._marks[0] > view.epoch else (0, 0, False)
        if not is_marked and own not in removed:
            return False
        others = len((view.members.keys() | self._removed) - {own})
        if is_cut_off := len(self._removed) + marked - is_marked > others // 2:
            self._removed.clear()
        return is_cut_off
