"""Exceptions of the client."""

from __future__ import annotations

import asyncio
import sys

if sys.version_info >= (3, 11):
    _Timeout = TimeoutError
else:

    class _Timeout(TimeoutError, asyncio.TimeoutError):
        """Matches both timeout errors, which are separate classes before Python 3.11."""


class DeadlineError(_Timeout):
    """The `timeout` of a call has passed. The message names the cause."""
