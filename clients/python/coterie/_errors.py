"""The exceptions of the package. The native module raises them too."""

import sys

if sys.version_info >= (3, 11):
    _Timeout = TimeoutError
else:
    import asyncio

    class _Timeout(TimeoutError, asyncio.TimeoutError):
        """Matches both timeout errors, which are separate classes before Python 3.11."""


class DeadlineError(_Timeout):
    """The `timeout` of a call has passed. The message names the cause."""

    __module__ = "coterie"


class UnsupportedError(RuntimeError):
    """The call needs newer seeds or `coterie upgrade`. The message says which."""

    __module__ = "coterie"


class RejectedError(RuntimeError):
    """The request exceeds a limit, or the seeds or the token do not allow it. The message gives the reason."""

    __module__ = "coterie"


class LeftError(RuntimeError):
    """The member has left the cluster."""

    __module__ = "coterie"

    def __init__(self, message: str = "the member has left; call `join` to create a new one") -> None:
        super().__init__(message)


class ForkedError(RuntimeError):
    """A forked child used a member of its parent."""

    __module__ = "coterie"

    def __init__(self, parent: int) -> None:
        super().__init__(parent)

    def __str__(self) -> str:
        return (
            f"this member belongs to process {self.args[0]}, from which this process was forked; call `join` after the "
            "fork, for example in gunicorn's `post_worker_init` hook or with uWSGI's `--lazy-apps`"
        )
