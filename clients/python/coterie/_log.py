"""Passes the records of the native threads to the `coterie` logger, on a thread of its own."""

from __future__ import annotations

import contextlib
import logging
import os
import threading
import traceback

from . import _native
from ._errors import ForkedError
from ._waiting import Call, wait

FLUSH_TIMEOUT = 1.0
"""Seconds that the interpreter's exit waits for the logger."""

logger = logging.getLogger("coterie")

_running: tuple[int, threading.Thread] | None = None
"""The thread, and the ID of the process that started it."""


def start() -> None:
    """Starts the thread, unless it runs. If two calls race, the reader of the first ends by itself."""
    global _running
    if _running is None or _running[0] != os.getpid():
        thread = threading.Thread(target=_forward, args=(_native.open_log(),), name="coterie-log", daemon=True)
        # A member can work without a log, if the process cannot start a thread or is exiting.
        with contextlib.suppress(RuntimeError):
            thread.start()
            _running = os.getpid(), thread


def stop() -> None:
    """Logs the queued records and ends the thread, which must not write while the interpreter finalizes."""
    global _running
    running, _running = _running, None
    if running is not None and running[0] == os.getpid():
        _native.close_log()
        running[1].join(FLUSH_TIMEOUT)


def _forward(reader: _native.Reader[_native._Records]) -> None:
    # Unlike a thread, a greenlet continues in a forked child.
    with contextlib.suppress(ForkedError):
        while (batch := wait(Call(reader.next()))) is not None:
            records, dropped = batch
            if dropped:
                records.append((logging.WARNING, f"dropped {dropped} log records, because the logger is too slow"))
            for level, text in records:
                try:
                    logger.log(level, "%s", text)
                except Exception:
                    # A faulty handler or filter must not silence the later records.
                    traceback.print_exc()
