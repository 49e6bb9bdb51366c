"""Tests the checks and the verdicts of the lease benchmark."""

import unittest

from lease import compare
from lease_hosts import Act, acts, check_exclusive, count_losses


class ActsTest(unittest.TestCase):
    def test_long_token_is_exact_and_incomplete_line_is_ignored(self) -> None:
        output = "waiting\nacts 9007199254740993 1.5 2.0\nacts 9007199254740993 1.7 2"
        self.assertEqual(acts(output), [Act(9007199254740993, 1.5, 2.0)])

    def test_successor_must_wait_for_the_last_deadline(self) -> None:
        former = [Act(1, 0.0, 0.5), Act(1, 0.1, 0.6)]
        check_exclusive([Act(2, 0.6, 1.1), *former])
        with self.assertRaisesRegex(AssertionError, "overlap"):
            check_exclusive([Act(2, 0.55, 1.1), *former])

    def test_each_kind_of_loss_counts_once(self) -> None:
        first = Act(1, 0.0, 1.0)
        for later, losses in (
            ([Act(1, 0.9, 1.9)], 0),
            ([Act(2, 0.9, 1.9)], 1),
            ([Act(1, 1.1, 2.1)], 1),
            ([Act(2, 1.1, 2.1)], 1),
            ([Act(1, 1.6, 2.6)], 1),
            ([], 1),
        ):
            self.assertEqual(count_losses([first, *later], 1.5), losses, later)


class CompareTest(unittest.TestCase):
    def test_medians_decide(self) -> None:
        result = compare("ms", [400, 500, 9000], "etcd", [1000], 0.5)
        self.assertTrue(result.is_met)
        self.assertRegex(result.lines[0], r"median +500.0 +maximum +9000.0")
        self.assertFalse(compare("ms", [501], "etcd", [1000], 0.5).is_met)

    def test_unmeasurable_reference_misses(self) -> None:
        self.assertFalse(compare("ms/s", [0], "0.5.0", [0], 0.75).is_met)
