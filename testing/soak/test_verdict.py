"""Tests the verdict on synthetic samples."""

import math
import random
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path

from samples import KIB, MIB, Sample, load
from verdict import HISTORIES, exceeds_limit, judge

LEVELS: dict[str, float] = {"memory": 20 * MIB, "disk": 16 * MIB, "descriptors": 40, "threads": 6, "series": 900}


def steady_run() -> list[Sample]:
    totals = {name: 1e9 for history in HISTORIES for name in history.inputs}
    totals |= {"members": 10, "instance bytes": 50_000, "snapshot bytes": MIB}
    node = LEVELS | {"store": 0, "group series": 0, "event log": 0, "broadcast histories": 1}
    return [
        Sample(seconds, seconds / 900, dict(totals), {"seed": dict(node), "peer": dict(node)})
        for seconds in range(0, 901, 3)
    ]


def failures(samples: list[Sample]) -> list[str]:
    return [failure.partition(":")[0] for failure in judge(samples).failures]


def failures_with(measure: str, *curves: Callable[[float], float]) -> list[str]:
    """Judges a run in which functions of the time are added to one measure of the seed."""
    samples = steady_run()
    for sample in samples:
        sample.nodes["seed"][measure] += sum(curve(sample.seconds) for curve in curves)
    return failures(samples)


def ramp(total: float) -> Callable[[float], float]:
    return lambda seconds: total * seconds / 900


def sawtooth(height: float, period: float) -> Callable[[float], float]:
    return lambda seconds: height * (seconds / period % 1)


def step(height: float, start: float) -> Callable[[float], float]:
    return lambda seconds: height * (seconds >= start)


class GrowthTest(unittest.TestCase):
    def test_leak_of_each_measure_fails(self) -> None:
        leaks = {"memory": 5 * MIB, "disk": 20 * MIB, "descriptors": 30, "threads": 9, "series": 200}
        for measure, total in leaks.items():
            self.assertEqual(failures_with(measure, ramp(total)), [f"seed {measure} still grows"])

    def test_sawtooth_passes(self) -> None:
        for period in range(10, 100, 7):
            self.assertEqual(failures_with("memory", sawtooth(8 * MIB, period)), [], period)

    def test_leak_under_sawtooth_fails(self) -> None:
        # The rule needs two cycles in a window.
        for period in range(10, 75, 7):
            found = failures_with("memory", sawtooth(8 * MIB, period), ramp(10 * MIB))
            self.assertEqual(found, ["seed memory still grows"], period)

    def test_warm_up_passes(self) -> None:
        self.assertEqual(failures_with("memory", lambda seconds: 30 * MIB * min(1, seconds / 450)), [])
        self.assertEqual(failures_with("memory", lambda seconds: 30 * MIB * (1 - math.exp(-seconds / 150))), [])

    def test_single_step_passes(self) -> None:
        for start in range(450, 900, 75):
            self.assertEqual(failures_with("memory", step(4 * MIB, start)), [])
            self.assertEqual(failures_with("disk", step(16 * MIB, start)), [])

    def test_large_late_step_fails(self) -> None:
        self.assertEqual(failures_with("memory", step(10 * MIB, 760)), ["seed memory still grows"])

    def test_bursts_pass(self) -> None:
        rng = random.Random(0)
        self.assertEqual(failures_with("descriptors", lambda seconds: seconds * (rng.random() < 0.5)), [])


class LimitTest(unittest.TestCase):
    def test_one_sample_above_a_limit_fails(self) -> None:
        for node, measure, limit in (
            ("seed", "memory", 64 * MIB + 480 * KIB + 1_000_000),
            ("seed", "store", 74 * MIB),
            ("seed", "group series", 1_536),
            ("peer", "memory", 44 * MIB + 40 * KIB + 500_000),
            ("peer", "event log", 130 * MIB),
        ):
            samples = steady_run()
            samples[5].nodes[node][measure] = limit
            self.assertFalse(exceeds_limit(samples[5]))
            self.assertEqual(failures(samples), [])
            samples[5].nodes[node][measure] += 1
            self.assertTrue(exceeds_limit(samples[5]))
            self.assertEqual(failures(samples), [f"{node} {measure} exceeds its limit"])


class CoverageTest(unittest.TestCase):
    def test_too_few_wraps_fail(self) -> None:
        samples = steady_run()
        samples[-1].totals["died"] = 2_900
        self.assertEqual(judge(samples).failures, ["too few wraps: Evidence of deaths: 2.90 of 3"])

    def test_incomplete_run_fails(self) -> None:
        self.assertEqual(failures([]), ["there are no samples"])
        self.assertEqual(failures(steady_run()[:-1]), ["the run ended early"])
        self.assertEqual(failures(steady_run()[::10]), ["there are too few samples to judge growth"])

    def test_failing_workload_fails(self) -> None:
        samples = steady_run()
        samples[-1].totals |= {"election": 900, "failed election": 200, "backup": 60, "failed backup": 2}
        self.assertEqual(failures(samples), ["election failed too often"])

    def test_file_keeps_the_samples(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "samples.jsonl")
            path.write_text("\n".join(sample.to_line() for sample in steady_run()))
            self.assertEqual(load(path), steady_run())
