"""Keeps a member's leaderships, candidacies and shards until the program ends them, and tells which ends are failures.

Dropping a native handle ends its work. In Python that would depend on the garbage collector, so it must not happen.
"""

from __future__ import annotations

import sys

from . import _native
from ._errors import LeftError

PRUNE_FROM = 1_024
"""The number of handles from which those that the member has lost are forgotten."""


def _is_failure(error: object) -> bool:
    if isinstance(error, SystemExit):
        return error.code not in (None, 0)
    if sys.version_info >= (3, 11) and isinstance(error, BaseExceptionGroup):  # noqa: F821
        return any(_is_failure(it) for it in error.exceptions)
    # A module that is not imported has raised nothing.
    loaded = [sys.modules[name] for name in ("asyncio", "concurrent.futures") if name in sys.modules]
    requests_to_stop = (KeyboardInterrupt, GeneratorExit, LeftError, *(it.CancelledError for it in loaded))
    return not isinstance(error, requests_to_stop)


def failure_of(error: object) -> str | None:
    """Returns what has failed if a block ends with the exception `error`, or None if it ends on purpose.

    The text omits that of the exception, because all teams can read the history.
    """
    if error is None or not _is_failure(error):
        return None
    if isinstance(error, SystemExit) and isinstance(error.code, int):
        return f"the program has exited with status {error.code}"
    return f"the program has raised {type(error).__name__}"


class HeldWork:
    """The work of one member that the program has not ended. Any thread and any signal handler may use it."""

    def __init__(self) -> None:
        self._handles: set[_native._Work] = set()
        self._prune_at = PRUNE_FROM

    def keep(self, handle: _native._Work) -> None:
        self._handles.add(handle)
        # A program that never ends its lost work must not fill the memory.
        if len(self._handles) >= self._prune_at:
            self._handles.difference_update([it for it in self._handles.copy() if not it.is_held()])
            self._prune_at = max(PRUNE_FROM, 2 * len(self._handles))

    def forget(self, handle: _native._Work) -> None:
        self._handles.discard(handle)

    def end(self, handle: _native._Work, failure: str | None = None) -> None:
        handle.end(failure)
        self.forget(handle)

    def fail_after(self, error: object) -> None:
        """Ends the leaderships and candidacies as failed, if `error` is a failure. The program releases the shards."""
        if (failure := failure_of(error)) is not None:
            for handle in self._handles.copy():
                if not isinstance(handle, _native.Shard):
                    self.end(handle, failure)

    def count_shards(self) -> int:
        return sum(isinstance(it, _native.Shard) and it.is_held() for it in self._handles.copy())
