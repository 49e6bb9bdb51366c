"""Logs the requests that a member refuses, at a limited rate. The Rust twin is `common/src/access/denials.rs`."""

from __future__ import annotations

import asyncio
import logging

PERIOD = 10.0
"""Seconds to which the limits apply. The period starts with a denial."""

LINES_MAX = 50
HOST_LINES_MAX = 10

_log = logging.getLogger("coterie")


class DenialLog:
    def __init__(self) -> None:
        self._hosts: list[str] = []
        """The host of each line in this period."""
        self._omitted = 0

    def record(self, host: str, action: str, reason: str) -> None:
        if not self._hosts:
            asyncio.get_running_loop().call_later(PERIOD, self._end_period)
        if len(self._hosts) < LINES_MAX and self._hosts.count(host) < HOST_LINES_MAX:
            self._hosts.append(host)
            _log.warning("ACCESS_DENIED from=%s action=%s reason=%r", host, action, reason)
        else:
            self._omitted += 1

    def _end_period(self) -> None:
        if self._omitted:
            _log.warning("DENIALS_OMITTED lines=%d", self._omitted)
        self._hosts, self._omitted = [], 0
