"""Ties members to their process: a forked child does not inherit them, and they leave when the interpreter exits."""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import contextlib
import os
import sys
from collections.abc import Callable, Coroutine
from typing import Any

from .errors import ForkedError

EXIT_TIMEOUT = 5.0
"""Seconds that the exit waits for a member whose event loop runs in another thread."""

_running: set[Lifetime] = set()
_inherited: list[Lifetime] = []
"""The parent's members. Their destructors would act on the poller that the child shares with the parent."""
_has_finalizer = False


class Lifetime:
    """Records which process and event loop a member belongs to."""

    def __init__(self, leave: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._pid = os.getpid()
        self._leave = leave
        self._loop: asyncio.AbstractEventLoop | None = None
        self.is_inherited = False
        """Whether this process is a forked child of the one that joined."""

    def check(self) -> None:
        """Raises `ForkedError` in a forked child."""
        if self.is_inherited:
            raise ForkedError(self._pid)

    def start(self) -> None:
        """Makes the member leave when the interpreter exits. Call it on the member's event loop."""
        self._loop = asyncio.get_running_loop()
        _running.add(self)
        _add_multiprocessing_finalizer()

    def end(self) -> None:
        _running.discard(self)

    def leave_at_exit(self) -> None:
        if self._loop is None or self._loop.is_closed():
            return
        if not self._loop.is_running():
            return self._loop.run_until_complete(self._leave())
        with contextlib.suppress(concurrent.futures.TimeoutError, concurrent.futures.CancelledError):
            asyncio.run_coroutine_threadsafe(self._leave(), self._loop).result(EXIT_TIMEOUT)


def _add_multiprocessing_finalizer() -> None:
    """A child of `multiprocessing` may end with `os._exit`, which skips `atexit` but not that module's finalizers."""
    global _has_finalizer
    multiprocessing = sys.modules.get("multiprocessing")
    if not _has_finalizer and multiprocessing is not None and multiprocessing.parent_process() is not None:
        from multiprocessing.util import Finalize

        Finalize(None, _leave_all, exitpriority=0)
        _has_finalizer = True


def _leave_all() -> None:
    for lifetime in list(_running):
        lifetime.leave_at_exit()


def _disown_all() -> None:
    global _has_finalizer
    _has_finalizer = False
    for lifetime in _running:
        lifetime.is_inherited = True
    _inherited.extend(_running)
    _running.clear()


atexit.register(_leave_all)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_disown_all)
