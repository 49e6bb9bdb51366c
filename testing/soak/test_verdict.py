"""Tests the verdict on synthetic samples."""

import math
import random
import tempfile
import unittest
from collections.abc import Callable, Iterable
from pathlib import Path

from samples import DAY_SECONDS, IN_USE, KIB, MIB, Failure, Sample, load
from verdict import HISTORIES, exceeds_limit, judge

LEVELS: dict[str, float] = {
    IN_USE: 20 * MIB,
    "memory": 30 * MIB,
    "disk": 16 * MIB,
    "descriptors": 40,
    "threads": 6,
    "series": 900,
}


def steady_run() -> list[Sample]:
    totals = {name: 1e9 for history in HISTORIES for name in history.inputs}
    totals |= {"members": 10, "instance bytes": 50_000, "snapshot bytes": MIB, "term": 1, "election": 900}
    node = LEVELS | {"store": 0, "log entries": 0, "group series": 0, "event log": 0, "broadcast histories": 1}
    return [
        Sample(seconds, seconds, seconds / 900, dict(totals), {"seed": dict(node), "peer": dict(node)}, [])
        for seconds in range(0, 901, 3)
    ]


def failures(samples: list[Sample]) -> list[str]:
    return [failure.partition(":")[0] for failure in judge(samples).failures]


def failures_with(measure: str, *curves: Callable[[float], float], node: str = "seed") -> list[str]:
    """Judges a run in which functions of the time are added to one measure of a node."""
    samples = steady_run()
    for sample in samples:
        sample.nodes[node][measure] += sum(curve(sample.seconds) for curve in curves)
    return failures(samples)


def ramp(total: float) -> Callable[[float], float]:
    return lambda seconds: total * seconds / 900


def leak(mib_per_day: float) -> Callable[[float], float]:
    return lambda seconds: mib_per_day * MIB * seconds / DAY_SECONDS


def sawtooth(height: float, period: float) -> Callable[[float], float]:
    return lambda seconds: height * (seconds / period % 1)


def step(height: float, start: float) -> Callable[[float], float]:
    return lambda seconds: height * (seconds >= start)


class GrowthTest(unittest.TestCase):
    def test_leak_of_each_measure_fails(self) -> None:
        self.assertEqual(failures_with(IN_USE, ramp(5 * MIB)), ["seed memory in use still grows", "seed leaks"])
        leaks = {"memory": 25 * MIB, "disk": 20 * MIB, "descriptors": 30, "threads": 9, "series": 200}
        for measure, total in leaks.items():
            self.assertEqual(failures_with(measure, ramp(total)), [f"seed {measure} still grows"])

    def test_sawtooth_passes(self) -> None:
        for period in range(10, 100, 7):
            self.assertEqual(failures_with(IN_USE, sawtooth(8 * MIB, period)), [], period)

    def test_leak_under_sawtooth_fails(self) -> None:
        # The rule needs two cycles in a window.
        for period in range(10, 75, 7):
            found = failures_with(IN_USE, sawtooth(8 * MIB, period), ramp(10 * MIB))
            self.assertEqual(found, ["seed memory in use still grows", "seed leaks"], period)

    def test_resident_memory_may_warm_up(self) -> None:
        self.assertEqual(failures_with("memory", lambda seconds: 30 * MIB * min(1, seconds / 450)), [])
        self.assertEqual(failures_with("memory", lambda seconds: 30 * MIB * (1 - math.exp(-seconds / 150))), [])

    def test_single_step_passes(self) -> None:
        for start in range(450, 900, 75):
            self.assertEqual(failures_with(IN_USE, step(4 * MIB, start)), [])
            self.assertEqual(failures_with("disk", step(16 * MIB, start)), [])

    def test_return_from_a_dip_passes_unless_it_exceeds_the_earlier_level(self) -> None:
        dip = step(-2 * MIB, 450), step(MIB, 600), step(MIB, 750)
        self.assertEqual(failures_with(IN_USE, *dip), [])
        self.assertIn("seed memory in use still grows", failures_with(IN_USE, *dip, step(1.5 * MIB, 750)))
        self.assertIn("peer memory in use still grows", failures_with(IN_USE, *dip, node="peer"))

    def test_deep_dip_hides_no_growth(self) -> None:
        dip = step(-6 * MIB, 450), step(3 * MIB, 600), step(3 * MIB, 750)
        self.assertIn("seed memory in use still grows", failures_with(IN_USE, *dip))

    def test_large_late_step_fails(self) -> None:
        self.assertEqual(failures_with(IN_USE, step(10 * MIB, 760)), ["seed memory in use still grows"])

    def test_fragmentation_passes(self) -> None:
        self.assertEqual(failures_with("memory", step(1.5 * MIB, 600), step(1.5 * MIB, 750)), [])

    def test_store_that_returns_to_its_peak_passes(self) -> None:
        for period in range(100, 600, 50):
            self.assertEqual(failures_with("disk", sawtooth(14 * MIB, period)), [], period)

    def test_leak_under_the_cycle_of_a_store_fails(self) -> None:
        for period in (30, 50, 75, 150):
            found = failures_with("disk", sawtooth(14 * MIB, period), ramp(20 * MIB))
            self.assertEqual(found, ["seed disk still grows"], period)

    def test_store_may_rise_by_four_snapshots(self) -> None:
        for rise, expected in ((10 * MIB, []), (11 * MIB, ["seed disk still grows"])):
            samples = steady_run()
            for sample in samples:
                sample.totals["snapshot bytes"] = 2.5 * MIB
                sample.nodes["seed"]["disk"] += rise / 2 * ((sample.seconds > 600) + (sample.seconds > 750))
            self.assertEqual(failures(samples), expected)

    def test_leak_of_the_snapshot_fails(self) -> None:
        for total, expected in ((MIB / 2, []), (2 * MIB, ["the snapshot still grows"])):
            samples = steady_run()
            for sample in samples:
                sample.totals["snapshot bytes"] += ramp(total)(sample.seconds)
            self.assertEqual(failures(samples), expected)

    def test_early_peak_hides_no_leak_of_a_store(self) -> None:
        found = failures_with("disk", lambda seconds: 20 * MIB * (seconds < 60), ramp(20 * MIB))
        self.assertEqual(found, ["seed disk still grows"])

    def test_memory_in_use_needs_only_some_samples(self) -> None:
        too_few = ["seed memory in use has too few samples", "seed has too few samples for a trend"]
        for interval, expected in ((9, []), (12, too_few[1:]), (30, too_few)):
            samples = steady_run()
            for sample in samples:
                if sample.seconds % interval != 3:
                    del sample.nodes["seed"][IN_USE]
            self.assertEqual(failures(samples), expected)

    def test_bursts_pass(self) -> None:
        rng = random.Random(0)
        self.assertEqual(failures_with("descriptors", lambda seconds: seconds * (rng.random() < 0.5)), [])


class TrendTest(unittest.TestCase):
    def test_small_leak_fails(self) -> None:
        self.assertEqual(failures_with(IN_USE, leak(24)), [])
        self.assertEqual(failures_with(IN_USE, leak(26)), ["seed leaks"])

    def test_slow_machine_has_the_same_verdict(self) -> None:
        samples = steady_run()
        for sample in samples:
            sample.nodes["seed"][IN_USE] += leak(26)(sample.work)
            sample.seconds *= 4
        self.assertEqual(failures(samples), ["seed leaks"])


class LimitTest(unittest.TestCase):
    def test_one_sample_above_a_limit_fails(self) -> None:
        for node, measure, limit in (
            ("seed", "memory", 64 * MIB + 480 * KIB + 1_000_000),
            ("seed", "store", 74 * MIB),
            ("seed", "log entries", 8_000),
            ("seed", "group series", 1_792),
            ("peer", "memory", 52 * MIB + 40 * KIB + 500_000),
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

    def test_history_that_fills_late_fails(self) -> None:
        for name in ("died", "Events of all shard groups"):
            samples = steady_run()
            samples[1].totals[name] = 0
            self.assertEqual(failures(samples), ["not full before the steady phase"])

    def test_incomplete_run_fails(self) -> None:
        self.assertEqual(failures([]), ["there are no samples"])
        self.assertEqual(failures(steady_run()[:-1]), ["the run ended early"])
        self.assertEqual(failures(steady_run()[::10]), ["there are too few samples to judge growth"])


class FailureTest(unittest.TestCase):
    def judge_run(self, new_terms: Iterable[int], *times: tuple[float, float]) -> list[str]:
        """Judges a run whose samples show new terms at those seconds, and whose elections fail at those times."""
        samples, starts = steady_run(), list(new_terms)
        for sample in samples:
            sample.totals["term"] += sum(sample.seconds >= start for start in starts)
        samples[-1].failures = [Failure("election", start, end, "status 503") for start, end in times]
        return failures(samples)

    def test_failures_around_a_change_of_leader_pass(self) -> None:
        self.assertEqual(self.judge_run([300, 900], (290, 297), (299, 301), (303, 310), (899, 900)), [])

    def test_one_other_failure_fails(self) -> None:
        for new_terms, time in (([], 300), ([300], 296.9), ([300], 303.1), ([300, 312], 306), ([300], 0)):
            found = self.judge_run(new_terms, (time, time))
            self.assertEqual(found, ["election failed without a change of leader"], (new_terms, time))

    def test_constant_changes_of_leader_fail(self) -> None:
        self.assertEqual(self.judge_run(range(21, 900, 21)), [])
        self.assertEqual(self.judge_run(range(15, 900, 15)), ["the leader changes too often"])

    def test_long_election_counts_once(self) -> None:
        self.assertEqual(self.judge_run(range(300, 540, 3), (400, 400)), [])


class FileTest(unittest.TestCase):
    def load(self, lines: Iterable[str]) -> list[Sample]:
        with tempfile.TemporaryDirectory() as directory:
            path = Path(directory, "samples.jsonl")
            path.write_text("\n".join(lines))
            return load(path)

    def test_file_keeps_the_samples(self) -> None:
        samples = steady_run()
        samples[1].failures.append(Failure("election", 1, 2, "status 503"))
        self.assertEqual(self.load(sample.to_line() for sample in samples), samples)

    def test_other_content_is_an_error(self) -> None:
        line = steady_run()[0].to_line()
        for other in ('{"seconds": 0, "progress": 0, "totals": {}, "nodes": {}}', line[:-9], "[]"):
            with self.assertRaisesRegex(ValueError, "line 2 of .* is not a sample of this version"):
                self.load([line, other])
