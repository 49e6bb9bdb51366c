"""Tells a failure from an end on purpose, and keeps the failures until the seeds have them.

If the last candidate of a shard group or an election has failed, the seeds show an outage.
"""

from __future__ import annotations

import asyncio
import concurrent.futures
import sys

from .errors import LeftError

VERSION = 6
"""The first cluster version at which a member reports failures."""

NUMBERS_MAX = 32
"""The maximum number of failed candidacies, or of failed campaigns, in one update."""

REPORT_TIMEOUT = 1.0
"""Seconds that a leave waits for the commit of the failures. They are a part of the leave's own timeout."""

WORK_FAILED = "its work has failed"
"""The claim about a shard or a leadership whose work has failed. The seeds compare it with `Claims::WORK_FAILED`."""

_REQUESTS_TO_STOP = (
    KeyboardInterrupt,
    GeneratorExit,
    asyncio.CancelledError,
    concurrent.futures.CancelledError,
    LeftError,
)


def is_failure(error: object) -> bool:
    """Returns whether a block that ends with the exception `error`, or with None, has failed."""
    if isinstance(error, SystemExit):
        return error.code not in (None, 0)
    if sys.version_info >= (3, 11) and isinstance(error, BaseExceptionGroup):  # noqa: F821
        return any(is_failure(it) for it in error.exceptions)
    return error is not None and not isinstance(error, _REQUESTS_TO_STOP)


def describe(error: object) -> str:
    """Returns the claim about a failure. It omits the exception's text, because all teams can read the history."""
    if isinstance(error, SystemExit) and isinstance(error.code, int):
        return f"the program has exited with status {error.code}"
    return f"the program has raised {type(error).__name__}"


def uncaught_exception() -> object:
    """Returns the exception that is ending the interpreter, if any. An interactive one outlasts its exceptions."""
    return None if hasattr(sys, "ps1") else getattr(sys, "last_value", None)


class FailedNumbers:
    """The candidacies or campaigns that have ended by a failure. Each update lists them until one is confirmed."""

    def __init__(self) -> None:
        self._omitted_from: dict[int, int] = {}
        """The sequence number of the first update that omits each number."""

    def __bool__(self) -> bool:
        return bool(self._omitted_from)

    def numbers(self) -> list[int]:
        return sorted(self._omitted_from)

    def add(self, number: int, omitted_from: int) -> None:
        # The earliest numbers stay, because the seeds have confirmed no update since they ended.
        if len(self._omitted_from) < NUMBERS_MAX:
            self._omitted_from[number] = omitted_from

    def confirm(self, sequence: int) -> None:
        self._omitted_from = {number: first for number, first in self._omitted_from.items() if first > sequence}

    def clear(self) -> None:
        self._omitted_from.clear()
