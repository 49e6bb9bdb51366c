"""Tests the sensitivity of the trend on recorded and on synthetic readings."""

import csv
import random
import unittest
from pathlib import Path

from samples import DAY_SECONDS, KIB, MIB
from trend import Trend

SECONDS = 1_200

# The KiB in use at each node in a real run. README.md describes its load. These nodes had `--leak`, at 50 MiB per day.
RECORD = Path(__file__).with_name("recorded_memory.csv")
LEAKING = ("seed-2", "peer-worker", "python")
HEALTHY = ("seed-1", "seed-3", "peer-host", "peer-reader")


def with_leak(readings: list[tuple[float, float]], rate: float) -> Trend:
    return Trend([(work, used + rate * MIB * work / DAY_SECONDS) for work, used in readings], SECONDS)


def recorded(node: str, added_leak: float = 0) -> Trend:
    rows = csv.DictReader(RECORD.read_text().splitlines())
    return with_leak([(float(row["work"]), int(row[node]) * KIB) for row in rows if row[node]], added_leak)


class RecordedTest(unittest.TestCase):
    def test_injected_leak_fails(self) -> None:
        for node in LEAKING:
            self.assertTrue(recorded(node).is_leak(), node)
            self.assertFalse(recorded(node, -50).is_leak(), node)

    def test_healthy_node_fails_only_with_a_leak(self) -> None:
        for node in HEALTHY:
            self.assertFalse(recorded(node).is_leak(), node)
            self.assertTrue(recorded(node, 30).is_leak(), node)

    def test_least_leak_is_the_lowest_that_fails(self) -> None:
        for node in HEALTHY:
            least = recorded(node).least_leak()
            self.assertEqual([recorded(node, rate).is_leak() for rate in (least - 1, least)], [False, True], node)


class SyntheticTest(unittest.TestCase):
    def test_noise_is_no_leak(self) -> None:
        rng = random.Random(0)
        for _ in range(100):
            readings = [(120.0 * window, rng.gauss(0, MIB / 4)) for window in range(1, 11)]
            self.assertFalse(with_leak(readings, 10).is_leak())

    def test_one_step_is_no_leak(self) -> None:
        for start in range(0, SECONDS, 60):
            readings = [(float(work), 4.0 * MIB * (work > start)) for work in range(4, SECONDS + 1, 4)]
            self.assertFalse(with_leak(readings, 10).is_leak(), start)
