"""A member's join token: reads its file again, and presents a new token so that it readmits the member's address.

The Rust twin is `peer/src/core/token/mod.rs`.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import os
import re
import threading
import time
from collections.abc import Callable
from pathlib import Path

from . import signing, wire
from .history import jitter
from .seed_list import decode_text
from .view import MemberId

Token = str | os.PathLike[str] | None
"""A token's text, or the path of its file."""

READ_INTERVAL = 2.0
"""Seconds between two reads of the file."""

RETRY = (1.0, 15.0)
"""The first and the longest delay, in seconds, before a token is presented again."""

UNANSWERED_MAX = 3
"""The number of presentations without an answer that cause a warning. A seed ignores a malformed token."""

FILE_BYTES_MAX = 64 << 10

_log = logging.getLogger("coterie")


def read_token(path: Path) -> str:
    """Returns the token in a file. The error omits the content, which may be a real token with a typo."""
    with path.open("rb") as file:
        data = file.read(FILE_BYTES_MAX + 1)
    with contextlib.suppress(UnicodeError):
        text = re.sub(r"\s", "", decode_text(data)).lower()
        # A token has at least a key and a signature.
        if len(data) <= FILE_BYTES_MAX and re.fullmatch("(?:[0-9a-f]{2}){96,}", text):
            return text
    raise ValueError(f"{path} holds no join token; write the output of `coterie token` to it")


class JoinToken:
    def __init__(self, token: Token) -> None:
        self.path = Path(token).absolute() if isinstance(token, os.PathLike) else None
        self.current = read_token(Path(token)) if isinstance(token, os.PathLike) else token
        self.due_at = math.inf
        """When `current` is presented next."""
        self._first = self._sent = self.current
        self._accepted = self.current
        """The last token that the seeds are known to have accepted."""
        self._falls_back = False
        self._invalid_reads = self._sequence = self._attempts = self._unanswered = 0
        self._warning = ""

    @property
    def has_problem(self) -> bool:
        """Whether the file is invalid, or its token has caused a warning."""
        return self._invalid_reads > 0 or bool(self._warning)

    def warn(self, text: str) -> None:
        """Logs a warning, unless it repeats the last one."""
        if text != self._warning:
            self._warning = text
            _log.warning("token file %s: %s", self.path, text)

    # ---- registrations ----

    def for_session(self) -> str | None:
        self._sent = self._accepted if self._falls_back else self.current
        return self._sent

    def on_rejected(self, token: str | None, reason: str) -> None:
        """Alternates between the file's token and the last accepted one while the seeds reject the registrations."""
        self._falls_back = token == self.current != self._accepted
        if self._falls_back:
            self.warn(f"the seeds reject the new token: {reason}; trying the last token that they accepted")

    def on_admitted(self) -> None:
        """Presents the file's token, because another may have admitted the member."""
        self._accepted, self._falls_back = self._sent, False
        self.repeat()

    # ---- the file ----

    async def watch(self, on_read: Callable[[], None]) -> None:
        """Reads the file periodically. A thread does that, because a file system can hang."""
        loop, results = asyncio.get_running_loop(), asyncio.Queue[str | Exception]()

        def read(path: Path) -> None:
            result: str | Exception
            try:
                result = read_token(path)
            except (OSError, ValueError) as error:
                result = error
            # The loop of a member that has left may be closed.
            with contextlib.suppress(RuntimeError):
                loop.call_soon_threadsafe(results.put_nowait, result)

        while self.path is not None:
            await asyncio.sleep(READ_INTERVAL)
            try:
                threading.Thread(target=read, args=(self.path,), name="coterie-token", daemon=True).start()
            except RuntimeError:
                # The process cannot start another thread.
                read(self.path)
            self._on_read(await results.get())
            on_read()

    def _on_read(self, result: str | Exception) -> None:
        self._invalid_reads = 0 if isinstance(result, str | FileNotFoundError) else self._invalid_reads + 1
        # A single invalid read may have seen a half-written file.
        if self._invalid_reads == 2:
            _log.warning("this member keeps its last token: %s", result)
        if isinstance(result, str) and result != self.current:
            self.current, self._falls_back, self._warning = result, False, ""
            self.repeat()

    # ---- renewals ----

    def repeat(self) -> None:
        """Makes the presentation due, unless the token has never changed."""
        if self._sequence or self.current != self._first:
            self._sequence += 1
            self.due_at, self._attempts, self._unanswered = 0.0, 0, 0

    def poll(self, own: MemberId, send: Callable[[signing.Request, int], None]) -> None:
        if self.current is not None and time.monotonic() >= self.due_at:
            delay = min(RETRY[0] * 2 ** min(self._attempts, 16), RETRY[1])
            self.due_at = time.monotonic() + jitter(delay / 2, delay)
            self._attempts += 1
            if self._unanswered == UNANSWERED_MAX:
                self.warn("no seed answers the new token; check that the file is complete, and `coterie status`")
            self._unanswered += 1
            send(signing.renew_token(own, self._sequence, self.current), self._attempts)

    def on_answer(self, message: wire.Json) -> None:
        """A rejected token is presented again, because the seeds may not know its signer's new key yet."""
        if message["sequence"] != self._sequence or self.due_at == math.inf:
            return
        self._unanswered = 0
        if message.get("reason") is None:
            self._accepted, self.due_at, self._warning = self.current, math.inf, ""
            return _log.info("token file %s: the seeds have recorded the new token", self.path)
        self._sequence += 1
        if message["reason"] in ("not_allowed", "limit", "bad_request"):
            self.warn(f"the seeds reject the new token: {message['detail']}")
