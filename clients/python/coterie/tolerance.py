"""States a member's pause tolerance, and explains a removal that it did not prevent.

The Rust twin is `peer/src/core/tolerance.rs`.
"""

from __future__ import annotations

import math
from collections.abc import Callable

from . import lease, signing
from .detector import PROBE_TIMEOUT
from .options import PAUSE_TOLERANCE_MAX
from .records import Record, RecordKind
from .view import MemberId
from .waiting import Resend

KIND = RecordKind("pause_tolerance", variant=4, version=7)

REMOVAL_KNOWN_WITHIN = 10.0
"""Seconds after a pause within which a member reconnects and learns of its removal."""


class ToleranceSender:
    """The value never changes, so a repeat has the same sequence number and costs no entry."""

    def __init__(self, seconds: float) -> None:
        self._milliseconds = math.ceil(seconds * 1000)
        self._sent_as: MemberId | None = None
        self._resend = Resend()

    def poll_update(self, own: MemberId, send: Callable[[signing.Request, int], None]) -> float:
        """Sends the update if it is due, and returns when to call it again."""
        if own != self._sent_as:
            self._sent_as = own
            self._resend.start()
        if self._resend.take():
            record = Record(KIND, self._milliseconds, signing.pause_tolerance(self._milliseconds))
            # An answer names no member. The incarnation tells it from the answer to an earlier one.
            send(signing.set_record(own, own.incarnation, record), self._resend.attempts)
        return self._resend.due_at

    def on_committed(self, sequence: int) -> None:
        if self._sent_as is not None and self._sent_as.incarnation == sequence:
            self._resend.stop()

    def repeat(self) -> None:
        """Makes the update due again, because the seeds may have lost it."""
        self._sent_as = None


class OwnPause:
    """The longest recent time in which the member's event loop did not run."""

    def __init__(self) -> None:
        self._ran_at, self._due_at = 0.0, math.inf
        self._ended_at, self._at_least, self._at_most = -math.inf, 0.0, 0.0

    def on_run(self, next_run_in: float) -> None:
        """Records that the loop runs now, and that a timer will make it run again."""
        now = lease.now()
        late = max(0.0, now - self._due_at)
        if late > self._at_least or now - self._ended_at > REMOVAL_KNOWN_WITHIN:
            self._ended_at, self._at_least, self._at_most = now, late, now - self._ran_at
        self._ran_at, self._due_at = now, now + next_run_in

    def explain_removal(self, lease_time: float, tolerance: float) -> str | None:
        """Returns the warning for a removal that the member has just learned of, if a pause explains it."""
        self.on_run(math.inf)
        at_least, self._at_least = self._at_least, 0.0
        covered = lease.covered_pause(lease_time) if lease_time else tolerance
        # A timer is always a little late, and the time until it was due may have been idle.
        if at_least <= PROBE_TIMEOUT / 4 or self._at_most <= max(PROBE_TIMEOUT, covered):
            return None
        if not lease_time and self._at_most < PAUSE_TOLERANCE_MAX:
            remedy = f"`pause_tolerance={int(self._at_most) + 1}` covers such a pause"
        elif not lease_time:
            remedy = f"`pause_tolerance` covers at most {PAUSE_TOLERANCE_MAX} s"
        elif needed := lease.lease_for(self._at_most):
            remedy = f"--lease {needed}s on the seeds covers such a pause"
        else:
            remedy = "no --lease covers such a pause"
        return f"was removed while it was paused for about {(at_least + self._at_most) / 2:.1f} s; {remedy}"
