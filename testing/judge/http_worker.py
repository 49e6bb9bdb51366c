"""A worker that campaigns and owns shards through the HTTP API of its host's peer, as any-language.md describes."""

import json
import os
import socket
import sys
import threading
import time
from pathlib import Path
from typing import Any

from .connections import REQUEST_ERRORS, request, send
from .layout import ELECTION, GROUP, HTTP_PORT, HTTP_WORKER, LEASE_SECONDS, SHARD_COUNT, shard_unit
from .work import STEP_SECONDS, Application, WorkFailed

SECRET_FILE = "program.secret"
# The keys with which a release reports that the work has failed.
FAILURE_REPORT = {"failed": True}
RETRY_SECONDS = 1


class Peer:
    """The local peer: over TCP with a secret on one host, and over its Unix socket on the others."""

    def __init__(self, host: str) -> None:
        self.uses_tcp = host == HTTP_WORKER

    def connect(self) -> socket.socket:
        if self.uses_tcp:
            return socket.create_connection(("127.0.0.1", HTTP_PORT), LEASE_SECONDS)
        connection = socket.socket(socket.AF_UNIX)
        connection.settimeout(LEASE_SECONDS)
        connection.connect("peer.sock")
        return connection

    def secret(self) -> str | None:
        return Path(SECRET_FILE).read_text().strip() if self.uses_tcp else None

    def call(self, method: str, path: str, body: object = None) -> Any:
        return request(self.connect(), method, path, body, self.secret())


class Candidate:
    """One stream of events, and the work on all that it holds."""

    def __init__(self, peer: Peer, application: Application) -> None:
        self._peer = peer
        self._application = application
        self._stream = peer.connect()
        self._path = ""
        self._deadline = 0.0
        # By unit: its `leading` line, and when that has arrived.
        self._held: dict[str, tuple[dict[str, Any], float]] = {}
        # A release must wait for the step in progress.
        self._lock = threading.Lock()
        self._has_ended = threading.Event()

    def run(self, path: str) -> None:
        with self._stream, send(self._stream, "POST", path, secret=self._peer.secret()) as lines:
            worker = threading.Thread(target=self._work, daemon=True)
            worker.start()
            try:
                is_lost = any(self._handle_line(json.loads(line)) for line in lines)
            finally:
                self._has_ended.set()
                worker.join()
            if is_lost:
                self._peer.call("DELETE", self._path)

    def _handle_line(self, line: dict[str, Any]) -> bool:
        """Returns whether the candidate is lost."""
        unit = shard_unit(line["shard"]) if "shard" in line else ELECTION
        match line["event"]:
            case "waiting":
                self._path = f"/v1/candidates/{line['candidate']}"
            case "heartbeat":
                before = time.monotonic()
                self._deadline = before + self._peer.call("POST", f"{self._path}/renew")["valid_ms"] / 1000
            case "leading":
                with self._lock:
                    self._held[unit] = (line, time.monotonic())
            case "release":
                with self._lock:
                    if unit in self._held and self._held[unit][0]["token"] == line["token"]:
                        del self._held[unit]
                        self._application.hand_over(unit, line["token"])
                        self._peer.call("POST", f"{self._path}/release", line)
        return bool(line["event"] == "lost")

    def _work(self) -> None:
        try:
            while not self._has_ended.wait(STEP_SECONDS):
                with self._lock:
                    for unit in list(self._held):
                        self._step(unit)
        except (WorkFailed, *REQUEST_ERRORS) as error:
            print(error, file=sys.stderr)
            # The peer counts a stream that closes without `DELETE` as a failure.
            self._stream.shutdown(socket.SHUT_RDWR)

    def _step(self, unit: str) -> None:
        line, held_since = self._held[unit]
        try:
            if time.monotonic() < self._deadline:
                self._application.step(unit, line["token"], held_since)
        except WorkFailed:
            if unit == ELECTION:
                raise
            del self._held[unit]
            self._peer.call("POST", f"{self._path}/release", line | FAILURE_REPORT)


def campaign(peer: Peer, application: Application, path: str) -> None:
    while True:
        try:
            Candidate(peer, application).run(path)
        except REQUEST_ERRORS as error:
            print(error, file=sys.stderr)
        time.sleep(RETRY_SECONDS)


def main(host: str) -> None:
    peer, application = Peer(host), Application(host)
    query = f"ttl={LEASE_SECONDS}s" + ("" if peer.uses_tcp else f"&ends_with_pid={os.getpid()}")
    for path in (
        f"/v1/elections/{ELECTION}/candidates?{query}",
        f"/v1/shard-groups/{GROUP}/candidates?shards={SHARD_COUNT}&{query}",
    ):
        threading.Thread(target=campaign, args=(peer, application, path), daemon=True).start()
    application.run()


if __name__ == "__main__":
    main(sys.argv[1])
