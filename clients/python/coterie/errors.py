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


class UnsupportedError(RuntimeError):
    """The call needs the `cryptography` package, newer seeds or an argument of `join`. The message says which."""


class RejectedError(RuntimeError):
    """The seeds rejected a request. The message gives their reason."""


class LeftError(RuntimeError):
    """The member has left the cluster."""

    def __init__(self, message: str = "the member has left; call `join` to create a new one") -> None:
        super().__init__(message)


class ForkedError(RuntimeError):
    """A forked child used a member of its parent."""

    def __init__(self, parent: int) -> None:
        super().__init__(parent)

    def __str__(self) -> str:
        return (
            f"this member belongs to process {self.args[0]}, from which this process was forked; call `join` after the "
            "fork, for example in gunicorn's `post_worker_init` hook or with uWSGI's `--lazy-apps`"
        )
