"""The workers' store. It fences their writes, and records when each unit had work.

It listens on a Unix socket, which no network fault reaches. Only Coterie's answers can therefore stop a worker.
"""

import json
import socket
import time
from pathlib import Path

from .record import Span

# Writes that are further apart start a new span.
SPAN_BREAK_SECONDS = 1
DATAGRAM_BYTES_MAX = 1024


class Store:
    def __init__(self, path: Path, spans: list[Span]) -> None:
        self._socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._socket.bind(str(path))
        self._spans = spans
        self._latest: dict[tuple[str, str, int, bool], Span] = {}
        self._fences: dict[str, int] = {}

    def serve(self) -> None:
        while True:
            self.write(*json.loads(self._socket.recv(DATAGRAM_BYTES_MAX)))

    def write(self, unit: str, host: str, token: int, is_productive: bool) -> None:
        if token < self._fences.get(unit, 0):
            return
        self._fences[unit] = token
        now, key = round(time.monotonic(), 2), (unit, host, token, is_productive)
        span = self._latest.get(key)
        if span and now - span.end < SPAN_BREAK_SECONDS:
            span.end = now
        else:
            self._latest[key] = Span(unit, host, token, now, now, is_productive)
            self._spans.append(self._latest[key])
