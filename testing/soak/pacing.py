"""Runs workloads in a fixed proportion.

No workload gets far ahead of the slowest. A slow machine therefore does the same work in a longer time, and every
history is full at the same point of the run.
"""

import math
import threading
import time
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass

from samples import Failure

# The planned seconds by which a workload may be ahead of the slowest.
LEAD_MAX = 3.0


@dataclass
class Workload:
    # Performs one operation. Each call gets a new number.
    operation: Callable[[int], None]
    per_second: float
    threads: int = 1
    # Whether the rate counts real seconds, so that the workload does not slow down with the others.
    follows_clock: bool = False
    # The operations that have succeeded or are running. A failed operation is replaced, so it does not count.
    counted: int = 0

    @property
    def name(self) -> str:
        return self.operation.__name__

    @property
    def next_start(self) -> float:
        """The planned time of the next operation."""
        return self.counted / self.per_second


class Outcomes:
    """The operations of all phases of a run, by the name of their workload."""

    def __init__(self) -> None:
        self.started: Counter[str] = Counter()
        self.succeeded: Counter[str] = Counter()
        self.failures: list[Failure] = []
        self._origin = time.monotonic()

    def seconds(self) -> float:
        """Returns the time since the start of the load."""
        return time.monotonic() - self._origin


class Pacer:
    """Runs the workloads while its context is open."""

    def __init__(self, workloads: list[Workload], outcomes: Outcomes) -> None:
        self.workloads = workloads
        self._outcomes = outcomes
        self._lock = threading.Lock()
        self._stop = threading.Event()
        self._start = self._origin = math.inf
        self._threads = [
            threading.Thread(target=self._run, args=(workload,))
            for workload in workloads
            for _ in range(workload.threads)
        ]

    def __enter__(self) -> "Pacer":
        self._start = self._origin = time.monotonic()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def slowest(self) -> Workload:
        return min((it for it in self.workloads if not it.follows_clock), key=lambda workload: workload.next_start)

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
                position = time.monotonic() - self._start if workload.follows_clock else self._planned_time()
                delay = workload.next_start - position
                if delay <= 0:
                    workload.counted += 1
                    self._outcomes.started[workload.name] += 1
                    return self._outcomes.started[workload.name]
            delay = max(delay, 0.01)
        return None

    def _run(self, workload: Workload) -> None:
        backoff = 0.0
        while (number := self._wait_for_turn(workload)) is not None:
            start = self._outcomes.seconds()
            try:
                workload.operation(number)
            except Exception as error:
                failure = Failure(workload.name, start, self._outcomes.seconds(), repr(error))
                print(f"{failure.end:4.0f} s {workload.name} {number} failed: {failure.error}", flush=True)
                with self._lock:
                    workload.counted -= 1
                    self._outcomes.failures.append(failure)
                backoff = min(2 * backoff + 0.1, 5)
                self._stop.wait(backoff)
            else:
                with self._lock:
                    self._outcomes.succeeded[workload.name] += 1
                backoff = 0
