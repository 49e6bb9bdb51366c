"""Ties members to their process: a forked child does not inherit them, and they leave when the interpreter exits.

A server that forks in C, such as uWSGI, runs no hook of `os.register_at_fork`. Every use of a member therefore compares
the process ID too.
"""

from __future__ import annotations

import asyncio
import atexit
import concurrent.futures
import contextlib
import os
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any

from . import sockets
from .errors import ForkedError

EXIT_TIMEOUT = 5.0
"""Seconds that the exit waits for a member whose event loop runs in another thread."""


class Process:
    """The client's state in one process. A forked child gets a new instance."""

    def __init__(self, parent: Process | None = None) -> None:
        self.pid = os.getpid()
        self.running: set[Lifetime] = set()
        self.has_finalizer = False
        self._parent = parent
        """Keeps the parent's members alive. Their destructors would act on the poller that both processes share."""

    @property
    def is_current(self) -> bool:
        return self is current()


_current = Process()
_fork_locks: dict[int, threading.RLock] = {}
"""A lock for each process ID, because a child may inherit its parent's lock while that is held."""


def current() -> Process:
    """Returns the state of this process. The first call after a fork in C disowns the parent's members."""
    pid = os.getpid()
    if _current.pid != pid:
        with _fork_locks.setdefault(pid, threading.RLock()):
            if _current.pid != pid:
                _on_fork()
    return _current


def _on_fork() -> None:
    global _current
    try:
        sockets.close_inherited()
    finally:
        _current = Process(_current)


class Lifetime:
    """Records which process and event loop a member belongs to."""

    def __init__(self, leave: Callable[[], Coroutine[Any, Any, None]]) -> None:
        self._process = current()
        self._leave = leave
        self._loop: asyncio.AbstractEventLoop | None = None

    @property
    def is_inherited(self) -> bool:
        """Whether this process is a forked child of the one that joined."""
        return not self._process.is_current

    def check(self) -> None:
        """Raises `ForkedError` in a forked child."""
        if self.is_inherited:
            raise ForkedError(self._process.pid)

    def start(self) -> None:
        """Makes the member leave when the interpreter exits. Call it on the member's event loop."""
        self._loop = asyncio.get_running_loop()
        self._process.running.add(self)
        _add_multiprocessing_finalizer()

    def end(self) -> None:
        self._process.running.discard(self)

    def leave_at_exit(self) -> None:
        if self._loop is None or self._loop.is_closed():
            return
        if not self._loop.is_running():
            return self._loop.run_until_complete(self._leave())
        with contextlib.suppress(concurrent.futures.TimeoutError, concurrent.futures.CancelledError):
            asyncio.run_coroutine_threadsafe(self._leave(), self._loop).result(EXIT_TIMEOUT)


def _add_multiprocessing_finalizer() -> None:
    """A child of `multiprocessing` may end with `os._exit`, which skips `atexit` but not that module's finalizers."""
    process, multiprocessing = current(), sys.modules.get("multiprocessing")
    if not process.has_finalizer and multiprocessing is not None and multiprocessing.parent_process() is not None:
        from multiprocessing.util import Finalize

        Finalize(None, _leave_after_threads, exitpriority=0)
        process.has_finalizer = True


def _other_threads() -> list[threading.Thread]:
    """Returns the threads for which the exit waits, except the main one and the caller."""
    excluded = (threading.main_thread(), threading.current_thread())
    return [it for it in threading.enumerate() if it.is_alive() and not it.daemon and it not in excluded]


def _leave_after_threads() -> None:
    """`multiprocessing` may run its finalizers before it waits for the threads, which may still use a member."""

    def wait_and_leave() -> None:
        while threads := _other_threads():
            threads[0].join()
        _leave_all()

    if _other_threads():
        threading.Thread(target=wait_and_leave, name="coterie-exit", daemon=False).start()
    else:
        _leave_all()


def _leave_all() -> None:
    for lifetime in list(current().running):
        lifetime.leave_at_exit()


atexit.register(_leave_all)
if hasattr(os, "register_at_fork"):
    # `current` runs before the hook of `sockets`, whose lock may still be the one from before a fork in C.
    os.register_at_fork(before=current, after_in_child=_on_fork)
