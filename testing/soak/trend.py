"""Finds a slow leak in noisy readings of memory, with the Theil-Sen estimate and its lower confidence bound.

Each rate is in MiB per day of work. Noise lowers the bound, so it makes the check less sensitive and not less reliable.
"""

import bisect
import itertools
import math

from samples import DAY_SECONDS, MIB

# The rate that passes. The histories that no run fills add about 10.
RATE_MAX = 25
# At the default length, each window spans two changes of leader and at least one cycle of the Raft log.
WINDOWS = 10
# The search for the least leak ends here.
LEAK_MAX = 10_000


def level(values: list[float]) -> float:
    """Returns the lower quartile, which ignores peaks and a few dips."""
    return sorted(values)[len(values) // 4]


class Trend:
    def __init__(self, readings: list[tuple[float, float]], seconds: float) -> None:
        """Each reading has the seconds of work so far, above 0 and up to `seconds`, and the bytes in use."""
        self._window_days = seconds / WINDOWS / DAY_SECONDS
        self._windows: list[list[tuple[float, float]]] = [[] for _ in range(WINDOWS)]
        for work, used in readings:
            self._windows[math.ceil(work / seconds * WINDOWS) - 1].append((work / DAY_SECONDS, used / MIB))

    def fewest_readings(self) -> int:
        return min(map(len, self._windows))

    def _slopes(self, added_leak: float) -> list[float]:
        """Returns the slope between the levels of each two windows, in ascending order."""
        levels = [level([used + added_leak * days for days, used in window]) for window in self._windows]
        pairs = itertools.combinations(range(WINDOWS), 2)
        return sorted((levels[late] - levels[early]) / ((late - early) * self._window_days) for early, late in pairs)

    def estimate(self) -> float:
        slopes = self._slopes(0)
        return slopes[len(slopes) // 2]

    def lower_bound(self, added_leak: float = 0) -> float:
        """Returns the rate that five sixths of the slopes reach.

        If the levels have independent noise, it exceeds the true rate in about one run of 400.
        """
        slopes = self._slopes(added_leak)
        return slopes[len(slopes) // 6]

    def is_leak(self, added_leak: float = 0) -> bool:
        return self.lower_bound(added_leak) > RATE_MAX

    def least_leak(self) -> int:
        """Returns the lowest rate that fails if it is added to the readings."""
        return bisect.bisect_left(range(LEAK_MAX), True, key=self.is_leak)
