"""Fills a record: the work at the store, the answers of the service, and the list of problems."""

import itertools
import socket
import time
from pathlib import Path

from .cluster import COMMIT_SECONDS, Cluster
from .connections import REQUEST_ERRORS, request
from .hosts import Host
from .layout import GATEWAY, SERVICE, UNITS, WORKERS
from .record import Problem, Record, Sample
from .store import Store
from .verdicts import INTERRUPTION_SECONDS, STEADY_SECONDS, idle_seconds, longest_break
from .waiting import POLL_SECONDS, repeat

SAMPLE_PAUSE_SECONDS = 1
SERVICE_PAUSE_SECONDS = 0.5
# A client gives up on one instance and reaches another within INTERRUPTION_SECONDS.
SERVICE_TIMEOUT_SECONDS = 1.5


def answers(instance: dict[str, object]) -> bool:
    try:
        address = (str(instance["host"]), int(str(instance["port"])))
        request(socket.create_connection(address, SERVICE_TIMEOUT_SECONDS), "GET", "/")
    except REQUEST_ERRORS:
        return False
    return True


class Observer:
    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.record = Record(started_at=time.monotonic(), effects=cluster.effects)
        self._cluster = cluster
        self._store = Store(directory / "store.sock", self.record.spans)
        self._commit_numbers = itertools.count()
        self._last_answering: object = None
        repeat(self._store.serve, 0)
        repeat(self._use_service, SERVICE_PAUSE_SECONDS)

    def start_sampling(self) -> None:
        self.record.started_at = time.monotonic()
        repeat(lambda: self.record.samples.append(self.sample([self._cluster.gateway])), SAMPLE_PAUSE_SECONDS)
        repeat(self._measure_stall, 0)

    def _measure_stall(self) -> None:
        due = time.monotonic() + POLL_SECONDS
        time.sleep(POLL_SECONDS)
        self.record.stall_seconds = max(self.record.stall_seconds, time.monotonic() - due)

    def sample(self, hosts: list[Host]) -> Sample:
        """Returns the problems that the nodes of these hosts list."""
        lists = [self._cluster.call(it, "GET", "/v1/problems") or {"problems": []} for it in hosts]
        at = round(time.monotonic(), 2)
        return Sample(at, [Problem(it["kind"], it["severity"], it["names"]) for one in lists for it in one["problems"]])

    def _instances(self) -> list[dict[str, object]]:
        answer = self._cluster.call(self._cluster.gateway, "GET", f"/v1/services/{SERVICE}?available=true")
        return list(answer["instances"]) if answer else []

    def _use_service(self) -> None:
        """Acts as a client. The catalog only supplies addresses: the service has work if a request succeeds."""
        for instance in sorted(self._instances(), key=lambda it: it["host"] != self._last_answering):
            if answers(instance):
                self._last_answering = instance["host"]
                self._store.write(SERVICE, GATEWAY, 0, True)
                return

    def try_commit(self) -> bool:
        """Returns whether the seeds commit a change of the gateway's tags."""
        change = {"probe": str(next(self._commit_numbers))}
        return self._cluster.call(self._cluster.gateway, "PATCH", "/v1/tags", change, COMMIT_SECONDS) is not None

    def is_running(self, unit: str) -> bool:
        now = time.monotonic()
        is_steady = longest_break(self.record.spans, unit, now - STEADY_SECONDS, now) < INTERRUPTION_SECONDS
        return is_steady and idle_seconds(self.record, unit, now) < 1

    def is_all_well(self) -> bool:
        """Returns whether all work runs, every worker has a part of it, and every node is ready."""
        now = time.monotonic()
        working = {it.host for it in self.record.spans if it.is_productive and now - it.end < 1}
        return (
            all(map(self.is_running, UNITS))
            and working.issuperset(WORKERS)
            and all(map(self._cluster.is_ready, self._cluster.hosts.values()))
            and sum(map(answers, self._instances())) == len(WORKERS)
        )
