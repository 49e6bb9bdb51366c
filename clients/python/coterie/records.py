"""Sends a record that a member owns, until the seeds have committed its latest state.

One update is in flight at a time, and the changes made meanwhile share the next. `Resend` paces the updates.
The delays grow with the size of the record, and with each update that is replaced before any answer.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass

from . import wire
from .waiting import RESEND_DELAY, Resend

ANSWER_WAIT = 0.2
"""Seconds that a change waits at least for the answer to the update before it."""

BYTES_PER_DELAY = 12 << 10
"""The bytes of a record that lengthen its delays by their base value. The seeds need longer for a large record."""


@dataclass(frozen=True)
class RecordKind:
    """A kind of record. A member has at most one record of each kind."""

    name: str
    """The name on the wire."""
    variant: int
    """The number that stands for the kind in the signed bytes."""
    version: int
    """The first cluster version that has the kind."""


@dataclass(frozen=True)
class Record:
    """The complete state that a member wants the seeds to hold for it, or its difference from an earlier one."""

    kind: RecordKind
    items: list[wire.Json] | wire.Json | int
    signed: bytes
    """The items as the member signs them."""
    reasons: Mapping[str, str] | None = None
    """The reasons of its instances, by ID."""
    signed_with_reasons: bytes = b""


class RecordSender:
    """The progress of one kind of record."""

    def __init__(self) -> None:
        self._sequence = 0
        self._in_flight: Record | None = None
        self._replace_at = 0.0
        """When a change no longer waits for the answer to the update in flight."""
        self._confirmed = 0
        self._replaced = 0
        """The number of updates that were replaced in flight since the last commit."""
        self._is_changed = False
        self._resend = Resend()

    @property
    def next_sequence(self) -> int:
        """The sequence number of the first update that will contain a change made now."""
        return self._sequence + 1

    def mark_changed(self) -> None:
        self._is_changed = True

    def expedite(self) -> None:
        """Lets the next update go without waiting for the answer to the one before it."""
        if self._is_changed:
            self._in_flight = None

    def is_current(self, sequence: int) -> bool:
        """Returns whether the update with `sequence` has the record's latest state."""
        return sequence == self._sequence and not self._is_changed

    def confirm(self, sequence: int) -> bool:
        """Records that the update with `sequence` is committed. Returns False if the member has sent no such update."""
        if self._confirmed < sequence <= self._sequence:
            self._confirmed, self._replaced = sequence, 0
        if sequence == self._sequence:
            self._in_flight = None
        return sequence <= self._sequence

    def cancel(self) -> None:
        """Stops sending, because the seeds have dropped the record."""
        self._in_flight, self._is_changed, self._replaced = None, False, 0

    def on_history_read(self) -> None:
        """Makes an update due, because a restore of all seeds can discard updates without changing the view."""
        self._is_changed |= self._sequence > 0

    def due_at(self) -> float:
        """Returns when the next update is due, or infinity if the seeds have the current record."""
        if self._in_flight is None:
            return self._resend.allowed_at if self._is_changed else math.inf
        return self._replace_at if self._is_changed else self._resend.due_at

    def take(self, current: Callable[[], Record]) -> tuple[int, int, Record]:
        """Returns the attempt number, the sequence number and the record of the update that is due."""
        if self._in_flight is None or self._is_changed:
            self._replaced += self._in_flight is not None
            self._in_flight, self._is_changed = current(), False
            self._replace_at = time.monotonic() + min(ANSWER_WAIT * self._scale(self._in_flight), RESEND_DELAY[1])
            self._sequence += 1
            self._resend.start()
        self._resend.take(self._scale(self._in_flight))
        return self._replaced + self._resend.attempts, self._sequence, self._in_flight

    def _scale(self, record: Record) -> int:
        """Returns the factor for the delays. One late answer is no sign of an overload yet."""
        return (1 + len(record.signed) // BYTES_PER_DELAY) << min(max(0, self._replaced - 1), 16)
