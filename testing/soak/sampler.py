"""Measures the cluster of the long run."""

import heap
import raft_log
import usage
from churn import Churn
from full_cluster import LOG_FILE
from monitored_nodes import Node
from pacing import Outcomes
from samples import EVENT_CLASSES, IN_USE, Sample

SEED_TOTALS = {
    "members": "coterie_members",
    "instance bytes": 'coterie_capacity_used{resource="instance_bytes"}',
    "term": "coterie_term",
    "joined": "coterie_members_joined_total",
    "left": "coterie_members_left_total",
    "died": "coterie_members_died_total",
}

# A reading of all heaps takes much longer than the other measures, so it has its own interval, in seconds of work.
HEAP_INTERVAL = 3


class Sampler:
    def __init__(self, churn: Churn, outcomes: Outcomes) -> None:
        self._churn = churn
        self._cluster = churn.cluster
        self._outcomes = outcomes
        self._reported_failures = 0
        self._totals: dict[str, float] = {}
        self._next_heap_reading = 0.0
        self._first_index = 0.0

    def take(self, work: float, progress: float) -> Sample:
        seconds = self._outcomes.seconds()
        nodes = {node.name: self._measure(node) for node in self._cluster.all}
        if work > self._next_heap_reading:
            self._next_heap_reading = work + HEAP_INTERVAL
            for node in self._cluster.all:
                if (used := heap.memory_in_use(node.process.child.pid)) is not None:
                    nodes[node.name][IN_USE] = used
        # A backup holds the registry, as a snapshot does.
        self._record("snapshot bytes", self._churn.backup_bytes)
        self._record("broadcast bytes", self._churn.broadcast_bytes)
        self._record("rotations", min((nodes[node.name]["rotated"] for node in self._cluster.servers), default=0))
        self._record_dropped_events()
        for workload in self._outcomes.started.copy():
            self._record(workload, self._outcomes.succeeded[workload])
        failures = self._outcomes.failures[self._reported_failures :]
        self._reported_failures += len(failures)
        return Sample(seconds, work, progress, dict(self._totals), nodes, failures)

    def _record_dropped_events(self) -> None:
        """Records the full classes of events. Only a gap's text names its class, so a new wording fails the run."""
        if all(self._totals.get(name) for name in EVENT_CLASSES):
            return
        gaps = self._cluster.seeds[0].get("/v1/history?limit=1")["gaps"]
        for name in EVENT_CLASSES:
            self._record(name, int(any(f"{name.lower()} up to" in gap["text"] for gap in gaps)))

    def _record(self, name: str, value: float) -> None:
        self._totals[name] = max(self._totals.get(name, 0), value)

    def _measure(self, node: Node) -> dict[str, float]:
        pid = node.process.child.pid
        measures = {
            "memory": usage.private_memory(pid),
            "descriptors": usage.descriptors(pid),
            "threads": usage.threads(pid),
            "cpu seconds": usage.cpu_seconds(pid),
        }
        if node.role == "python":
            return measures
        metrics = node.metrics()
        data = usage.files(self._cluster.programs.directory / node.name / "data").values()
        logs = usage.files(self._cluster.programs.directory / node.name / "logs")
        measures |= {
            "series": len(metrics),
            # redb doubles the length of its sparse file, so only the allocated blocks show a trend.
            "disk": sum(file.st_blocks * 512 for file in data),
            "event log": sum(file.st_size for file in logs.values()),
            "rotated": int(f"{LOG_FILE}.1" in logs),
        }
        if node.role == "seed":
            measures["store"] = sum(file.st_size for file in data)
            measures["log entries"] = raft_log.entries(self._cluster.programs.directory / node.name / "data/log.redb")
            # A seed drops all empty groups at once. That cycle is longer than a window, so only its bound is checked.
            measures["group series"] = sum(name.startswith("coterie_shard_group_") for name in metrics)
            measures["series"] -= measures["group series"]
            for name, series in SEED_TOTALS.items():
                self._record(name, metrics.get(series, 0))
            # The indexes of a new cluster start at the time in microseconds.
            applied = metrics.get("coterie_applied", 0)
            self._first_index = self._first_index or applied
            self._record("entries", applied - self._first_index)
        else:
            measures["broadcast histories"] = 2 if node is self._cluster.reader else 1
            measures["removals"] = metrics.get("coterie_own_removals_total", 0)
        return measures
