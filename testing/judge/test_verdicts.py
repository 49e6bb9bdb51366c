"""Tests that each verdict fails on the records that it should, and only on those."""

import unittest
from collections.abc import Iterable
from pathlib import Path

from .layout import UNITS
from .record import Problem, Record, Sample, Span, Stop
from .verdicts import judge

END = 1000
BLOCKED = Problem("shards_blocked", "outage", ["jobs"])
NO_TOLERANCE = Problem("no_fault_tolerance", "warning", [])


def samples(times: Iterable[int], *problems: Problem) -> list[Sample]:
    return [Sample(it, list(problems)) for it in times]


def healthy() -> Record:
    spans = [Span(it, "worker-1", 1, 0, END) for it in UNITS]
    return Record(spans, samples(range(END)), well_at=200, final_samples=samples(range(200, 205)))


def with_break(start: int, end: int, unit: str = "jobs/2") -> Record:
    record = healthy()
    next(it for it in record.spans if it.unit == unit).end = start
    record.spans.append(Span(unit, "worker-2", 2, end, END))
    return record


def listing(record: Record, problem: Problem, times: Iterable[int]) -> Record:
    for at in times:
        record.samples[at].problems.append(problem)
    return record


def stopping(record: Record, is_allowed: bool, has_commits: bool = True) -> Record:
    record.stops.append(Stop("seed-2", is_allowed, "", 100, 115, has_commits))
    return record


def lingering(problem: Problem, seconds: int) -> Record:
    record = healthy()
    record.final_samples = samples(range(200, 201 + seconds), problem)
    return record


class Case(unittest.TestCase):
    def assert_misses(self, record: Record, *parts: str) -> None:
        misses = judge(record).misses
        self.assertEqual(len(misses), len(parts), misses)
        for part, miss in zip(parts, misses, strict=True):
            self.assertIn(part, miss)


class Losses(Case):
    def test_short_loss_needs_no_problem(self) -> None:
        self.assert_misses(with_break(10, 39))

    def test_unlisted_loss_is_a_miss(self) -> None:
        for unit, subject in (("jobs/2", "jobs"), ("scheduler", "scheduler"), ("web", "web")):
            self.assert_misses(with_break(10, 60, unit), f"{subject} had no work for 30 s, and 20 of 20")

    def test_loss_listed_after_30_seconds_passes(self) -> None:
        self.assert_misses(listing(with_break(10, 60), BLOCKED, range(40, 60)))

    def test_outage_of_the_seeds_covers_all_work(self) -> None:
        self.assert_misses(listing(with_break(10, 60), Problem("no_leases", "outage", []), range(40, 60)))

    def test_flapping_problem_is_a_miss(self) -> None:
        self.assert_misses(listing(with_break(10, 60), BLOCKED, range(40, 60, 2)), "10 of 20")

    def test_note_or_other_subject_does_not_count(self) -> None:
        for problem in (Problem("drain", "note", ["jobs"]), Problem("election_blocked", "outage", ["scheduler"])):
            self.assert_misses(listing(with_break(10, 60), problem, range(END)), "jobs had no work")

    def test_failing_holder_is_not_work(self) -> None:
        record = with_break(10, 60)
        record.spans.append(Span("jobs/2", "worker-1", 1, 10, 60, is_productive=False))
        self.assert_misses(record, "jobs had no work")


class Stops(Case):
    def test_spare_seed_passes(self) -> None:
        verdict = judge(stopping(healthy(), is_allowed=True))
        self.assertEqual((verdict.misses, verdict.needless_cautions), ([], []))

    def test_yes_before_a_loss_is_a_miss(self) -> None:
        record = listing(with_break(109, 120), NO_TOLERANCE, range(100))
        self.assert_misses(stopping(record, is_allowed=True), "its stop ended jobs/2")

    def test_forced_move_is_a_loss_despite_a_quick_successor(self) -> None:
        record = listing(with_break(109, 109), NO_TOLERANCE, range(100))
        self.assert_misses(stopping(record, is_allowed=True), "its stop ended jobs/2")

    def test_hand_over_is_not_a_loss(self) -> None:
        record = with_break(109, 109)
        record.spans.append(Span("jobs/2", "worker-1", 1, 109, 109, is_productive=False))
        self.assert_misses(stopping(record, is_allowed=True))

    def test_yes_before_the_end_of_commits_is_a_miss(self) -> None:
        record = listing(healthy(), NO_TOLERANCE, range(100))
        self.assert_misses(stopping(record, is_allowed=True, has_commits=False), "its stop ended commits")

    def test_no_without_a_loss_is_only_counted(self) -> None:
        verdict = judge(stopping(healthy(), is_allowed=False))
        self.assertEqual((verdict.misses, verdict.needless_cautions), ([], ["seed-2"]))

    def test_needed_seed_must_be_listed_before_its_stop(self) -> None:
        early, late = (listing(with_break(109, 120), NO_TOLERANCE, it) for it in (range(100), range(101, 120)))
        self.assert_misses(stopping(early, is_allowed=False))
        self.assert_misses(stopping(late, is_allowed=False), "seed-2 was not spare")

    def test_earlier_loss_is_not_blamed_on_the_stop(self) -> None:
        self.assert_misses(stopping(with_break(98, 120), is_allowed=True))

    def test_erratic_worker_is_not_blamed_on_the_stop(self) -> None:
        record = with_break(109, 120)
        record.erratic_hosts = ["worker-1"]
        self.assert_misses(stopping(record, is_allowed=True))


class Recovery(Case):
    def test_overdue_problem_is_a_miss(self) -> None:
        for problem, seconds in (
            (BLOCKED, 130),
            (NO_TOLERANCE, 130),
            (Problem("members_lost", "warning", []), 15),
            (Problem("member_restarting", "warning", []), 600),
        ):
            self.assert_misses(lingering(problem, seconds))
            self.assert_misses(lingering(problem, seconds + 1), f"{problem.kind} remains {seconds} s")

    def test_warning_that_was_not_awaited_is_unchecked(self) -> None:
        self.assertEqual(judge(lingering(Problem("joins_failing", "warning", []), 5)).unchecked, ["joins_failing"])

    def test_note_may_remain(self) -> None:
        self.assert_misses(lingering(Problem("past_outage", "note", []), 700))

    def test_missing_recovery_is_a_miss(self) -> None:
        record = healthy()
        record.well_at = None
        self.assert_misses(record, "have not recovered")

    def test_control_allows_warnings_but_no_outage(self) -> None:
        record = listing(healthy(), NO_TOLERANCE, range(10))
        record.is_control = True
        self.assert_misses(record)
        self.assert_misses(listing(record, BLOCKED, [5]), "routine work raised shards_blocked")


class Recorded(Case):
    """Records of real trials, of a program whose list missed slow failures and missing grants."""

    def load(self, name: str) -> Record:
        return Record.load(Path(__file__).with_name("recorded") / f"{name}.json")

    def test_slow_failures_are_missed(self) -> None:
        self.assert_misses(self.load("work-fails-slowly"), "jobs had no work")

    def test_firewall_leaves_only_its_own_seed_spare(self) -> None:
        misses = (f"{seed} was {it} spare" for seed in ("seed-1", "seed-3") for it in ("called", "not"))
        self.assert_misses(self.load("firewall-one-seed"), *misses)

    def test_lost_leases_pass_only_with_their_list(self) -> None:
        record = self.load("two-seeds-no-lease")
        self.assert_misses(record)
        for sample in record.samples:
            sample.problems.clear()
        self.assert_misses(record, "scheduler had no work", "jobs had no work")
