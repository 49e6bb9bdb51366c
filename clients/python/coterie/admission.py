"""Decides which session obtains the member's admission, so that only one seed sends the view."""

from __future__ import annotations

import time

from .push_session import PushSession

FIRST_PATIENCE = 2.0
"""Seconds without an answer after which the member registers at a second seed. They double for each further seed."""

CANCEL_BYTES = 16 << 10
"""The size of an admission from which a second copy costs more than a new connection."""


def waits_for_others(session: PushSession, sessions: list[PushSession]) -> bool:
    """Returns whether another session will probably vouch for `session`, which saves it a registration."""
    bound = {it: it.bound_at for it in sessions if it.bound_at is not None}
    patience = FIRST_PATIENCE * 2 ** max(0, sum(it.trusted_at is None for it in bound) - 1)
    for other, bound_at in bound.items():
        # The backlog includes the frame that is being handled.
        is_busy = other.downloaded() or len(other.backlog) > 1
        if is_busy or (other.is_settled and session.lacks_quorum):
            return True
        if other.trusted_at is not None:
            asked_at = max(other.trusted_at, session.opened_at)
        else:
            asked_at = bound_at if other.check is None else other.check.sent_at
        is_worse = other.lacks_quorum and session.lacks_quorum is False
        if not is_worse and time.monotonic() < max(asked_at, other.transferred_at) + patience:
            return True
    return False


def cancel_second_downloads(sessions: list[PushSession]) -> None:
    """Closes the other sessions that await an admission, once one receives it. They reconnect and wait for that one."""
    waiting = [it for it in sessions if it.bound_at is not None and it.incarnation is None]
    if len(waiting) > 1 and (first := max(waiting, key=PushSession.downloaded)).downloaded() >= CANCEL_BYTES:
        for session in waiting:
            if session is not first and not session.awaits_offer:
                session.close()
