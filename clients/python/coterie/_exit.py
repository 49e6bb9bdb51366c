"""Keeps the members that the program has not left, and makes them leave when the interpreter exits."""

from __future__ import annotations

import atexit
import os
import sys
import threading
import time

from . import _log, _native
from ._waiting import Call, wait
from ._work import HeldWork

HAND_OVER_TIMEOUT = 5.0
"""Seconds that the exit waits for the release of shards. Only daemon threads can still release them."""

EXIT_TIMEOUT = 10.0
"""Seconds that the exit waits in all."""

_running: dict[_native.Member, HeldWork] = {}
"""Dropping a native member would stop it without a leave."""

_finalized_in: int | None = None
"""The ID of the process that has a finalizer of `multiprocessing`."""


def add(member: _native.Member, work: HeldWork) -> None:
    global _finalized_in
    _running[member] = work
    # A child of `multiprocessing` may end with `os._exit`, which skips `atexit` but not that module's finalizers.
    multiprocessing = sys.modules.get("multiprocessing")
    if _finalized_in != os.getpid() and multiprocessing is not None and multiprocessing.parent_process() is not None:
        from multiprocessing.util import Finalize

        Finalize(None, _leave_after_threads, exitpriority=0)
        _finalized_in = os.getpid()


def remove(member: _native.Member) -> None:
    _running.pop(member, None)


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
    started_at = time.monotonic()
    # An interactive interpreter outlasts its exceptions.
    uncaught = None if hasattr(sys, "ps1") else getattr(sys, "last_value", None)
    own = {member: work for member, work in _running.copy().items() if not member.is_inherited()}

    def has_left(member: _native.Member, timeout: float) -> bool:
        return wait(Call(member.leave(), started_at + timeout - time.monotonic(), lambda: False))

    try:
        # A leave continues in the background, so all members leave at the same time.
        for member, work in own.items():
            work.fail_after(uncaught)
            has_left(member, 0)
        for member, work in own.items():
            if has_left(member, HAND_OVER_TIMEOUT) or (not work.count_shards() and has_left(member, EXIT_TIMEOUT)):
                remove(member)
            elif shards := work.count_shards():
                text = "%s: the program exits without releasing %d shards, so the member cannot leave"
                _log.logger.warning(text, member.address(), shards)
    finally:
        # Work that the program has not ended may still run, so the interpreter's cleanup must not end it.
        _native.leak_handles()
        _log.stop()


atexit.register(_leave_all)
