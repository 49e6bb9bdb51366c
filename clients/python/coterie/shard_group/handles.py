"""The parts of the API that do not wait. Any thread may call them."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING

from ..failures import is_failure
from .candidacy import HeldShard, OwnCandidacy

if TYPE_CHECKING:
    from ..features import Features


class MemberLink:
    """Connects a handle to its member. Create it on the member's event loop."""

    def __init__(self, member: Features) -> None:
        self.extension = member._extension
        self.lifetime = member._lifetime
        self._loop = asyncio.get_running_loop()

    def post(self, change: Callable[[], None]) -> None:
        """Makes a change on the event loop, without waiting. Changes that follow each other share one update."""

        def run() -> None:
            change()
            self.extension.poll_soon()

        if not self.lifetime.is_inherited:
            # A closed loop has no member.
            with contextlib.suppress(RuntimeError):
                self._loop.call_soon_threadsafe(run)

    def release(self, shard: HeldShard, has_failed: bool = False) -> None:
        shard.end("released")
        self.post(lambda: self.extension.candidacies.release(shard, has_failed))

    def withdraw(self, candidacy: OwnCandidacy, error: object) -> None:
        """Withdraws at the end of a `with` block. `error` is the exception that leaves the block, or None."""
        # A leave may end the candidacy before the event loop makes the change.
        candidacy.record_outcome(is_failure(error))
        self.post(lambda: setattr(candidacy, "is_ending", True))

    def take(self, candidacy: OwnCandidacy) -> HeldShard | None:
        """Returns a granted shard, if there is one. It skips those that are lost or must move again."""
        self.lifetime.check()
        while (shard := candidacy.take_offer()) is not None:
            if shard.is_owned() and not shard.is_release_requested:
                return shard
            self.release(shard)
        return None


class ShardHandle:
    def __init__(self, link: MemberLink, held: HeldShard) -> None:
        self._link = link
        self._held = held
        self.index = held.index
        """The index of the shard, from 0."""
        self.token = held.token
        """The fencing token, which is higher than that of every earlier owner of this shard."""
        self.id = held.member
        """The ID under which this member owns the shard."""

    def __repr__(self) -> str:
        return f"Shard(index={self.index}, token={self.token})"

    def is_owner(self) -> bool:
        """Returns whether this member still owns the shard. A false result is final.

        With leases, the call compares the lease with the clock, and is never true for one shard on two members at once.
        It is not a fence, because the process may pause right after the check. Use the token.
        """
        self._link.lifetime.check()
        return self._held.is_owned()

    def is_release_requested(self) -> bool:
        """Returns whether to start no further work on the shard, and release it. That is also the case after a loss."""
        return not self.is_owner() or self._held.is_release_requested

    def release(self) -> None:
        """Gives the shard to its next owner, without waiting. Stop the work first. A repeated call does nothing.

        A shard that is released without a request is granted again, possibly to this member. After five such releases
        in a row, each within 5 seconds, its work counts as failing, and this candidacy pauses the shard.
        """
        self._link.lifetime.check()
        self._link.release(self._held)

    def fail(self) -> None:
        """Like `release`, and reports that the work has failed. An exception that leaves the `with` block does so too.

        After five failures in a row, each within 5 minutes of the one before, another candidate gets the shard for a
        growing pause.
        """
        self._link.lifetime.check()
        self._link.release(self._held, has_failed=True)
