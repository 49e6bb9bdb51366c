"""Keeps a member's background work running after an unexpected exception."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable

from .errors import ForkedError

RESTART_DELAY = 1.0
"""Seconds before failed work runs again, so that a lasting fault cannot occupy the event loop."""

_log = logging.getLogger("coterie")


def log_failure(address: str, what: str) -> None:
    """Logs the exception that is being handled, with its traceback."""
    _log.exception("%s: unexpected error in %s; the member continues", address, what)


async def keep_running(address: str, what: str, work: Callable[[], Awaitable[None]]) -> None:
    """Runs `work` until it returns, and restarts it after each exception. In a forked child it ends."""
    while True:
        try:
            return await work()
        except ForkedError:
            return
        except Exception:
            log_failure(address, what)
        await asyncio.sleep(RESTART_DELAY)
