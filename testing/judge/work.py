"""The application that every worker runs: steps of work, and an instance of the service.

A fault changes its behaviour by creating one of the files below in the worker's directory.
"""

import json
import os
import socket
import threading
import time
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

from .layout import IPS, SERVICE_PORT, shard_unit

# All work produces nothing, and fails after the number of seconds in this file.
FAIL_FILE = "fail-after"
# The work on POISON_UNIT fails at once.
POISON_FILE = "poison"
# The program exits after the number of seconds in this file.
CRASH_FILE = "crash-after"
# The health check fails.
UNHEALTHY_FILE = "unhealthy"

POISON_UNIT = shard_unit(3)
STEP_SECONDS = 0.3
STORE_SOCKET = "../store.sock"


class WorkFailed(Exception):
    pass


def read_seconds(file: str) -> float | None:
    try:
        return float(Path(file).read_text())
    except (FileNotFoundError, ValueError):
        return None


class Instance(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        is_failing = self.path == "/healthz" and Path(UNHEALTHY_FILE).exists()
        self.send_response(HTTPStatus.INTERNAL_SERVER_ERROR if is_failing else HTTPStatus.OK)
        self.send_header("Content-Length", "0")
        self.end_headers()

    def log_message(self, format: str, *args: object) -> None:
        pass


class Application:
    def __init__(self, host: str) -> None:
        self._host = host
        self._store = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        self._store.connect(STORE_SOCKET)
        server = ThreadingHTTPServer((IPS[host], SERVICE_PORT), Instance, bind_and_activate=False)
        # The server's own bind looks up its host name, and no name server is reachable.
        server.socket = socket.create_server((IPS[host], SERVICE_PORT))
        threading.Thread(target=server.serve_forever, daemon=True).start()

    def step(self, unit: str, token: int, held_since: float) -> None:
        """Writes to the store once. Raises `WorkFailed` if a fault demands that."""
        fail_after = 0 if unit == POISON_UNIT and Path(POISON_FILE).exists() else read_seconds(FAIL_FILE)
        self._write(unit, token, fail_after is None)
        if fail_after is not None and time.monotonic() - held_since >= fail_after:
            raise WorkFailed(f"the work on {unit} has failed")

    def hand_over(self, unit: str, token: int) -> None:
        """Records that the work ends in order, and not by a loss."""
        self._write(unit, token, False)

    def _write(self, unit: str, token: int, is_productive: bool) -> None:
        self._store.send(json.dumps([unit, self._host, token, is_productive]).encode())

    def run(self) -> None:
        """Blocks until a fault crashes the program."""
        started = time.monotonic()
        while (seconds := read_seconds(CRASH_FILE)) is None or time.monotonic() - started < seconds:
            time.sleep(STEP_SECONDS)
        os._exit(1)
