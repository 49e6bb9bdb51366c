"""Runs workloads in a fixed proportion.

No workload gets far ahead of the slowest. A slow machine therefore does the same work in a longer time, and every
history is full at the same point of the run.
"""

import math
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass

# The planned seconds by which a workload may be ahead of the slowest.
LEAD_MAX = 3.0


@dataclass
class Workload:
    # Performs one operation. Each call gets a new number.
    operation: Callable[[int], None]
    per_second: float
    threads: int = 1
    started: int = 0
    succeeded: int = 0
    failed: int = 0

    @property
    def name(self) -> str:
        return self.operation.__name__

    @property
    def next_start(self) -> float:
        """The planned time of the next operation. A failed operation is replaced, so it does not count."""
        return (self.started - self.failed) / self.per_second


class Pacer:
    """Runs the workloads while its context is open."""

    def __init__(self, workloads: list[Workload]) -> None:
        self.workloads = workloads
        self._lock = threading.Lock()
        self._stop = threading.Event()
        self._origin = math.inf
        self._threads = [
            threading.Thread(target=self._run, args=(workload,))
            for workload in workloads
            for _ in range(workload.threads)
        ]

    def __enter__(self) -> "Pacer":
        self._origin = time.monotonic()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def slowest(self) -> Workload:
        return min(self.workloads, key=lambda workload: workload.next_start)

    def _planned_time(self) -> float:
        """Returns the position in the plan. Lost time is not made up, because that would raise the load."""
        now = time.monotonic()
        self._origin = max(self._origin, now - self.slowest().next_start - LEAD_MAX)
        return now - self._origin

    def _wait_for_turn(self, workload: Workload) -> int | None:
        """Returns the number of the next operation when it is due, or `None` after the stop."""
        delay = 0.0
        while not self._stop.wait(delay):
            with self._lock:
                delay = workload.next_start - self._planned_time()
                if delay <= 0:
                    workload.started += 1
                    return workload.started
            delay = max(delay, 0.01)
        return None

    def _run(self, workload: Workload) -> None:
        backoff = 0.0
        while (number := self._wait_for_turn(workload)) is not None:
            try:
                workload.operation(number)
            except Exception as error:
                print(f"{workload.name} {number} failed: {error!r}", flush=True)
                with self._lock:
                    workload.failed += 1
                backoff = min(2 * backoff + 0.1, 5)
                self._stop.wait(backoff)
            else:
                with self._lock:
                    workload.succeeded += 1
                backoff = 0
