"""The rules by which grants make a member active, on a clock that the test sets."""

import json
import unittest
from unittest import mock

import test_member

from coterie.lease import Lease, covered_pause, lease_for

OWN = 7


class LeaseTest(unittest.TestCase):
    def setUp(self):
        self.lease, self.now = Lease(), 10.5
        patch = mock.patch("coterie.lease.now", lambda: self.now)
        patch.start()
        self.addCleanup(patch.stop)

    def grant(self, seed, sent_at, voters=("abc",), address=None, **fields):
        message = {"nonce": sent_at * 1e6, "ms": 1000, "granted": OWN, "seed": seed, "voters": voters, **fields}
        self.lease.record(address or seed, message, OWN)
        self.lease.update()
        return round(self.lease.until, 6)

    def test_lease_ends_with_grant_that_completes_majority(self):
        self.assertEqual([self.grant("a", 10.0), self.grant("b", 10.1), self.grant("c", 10.2)], [0, 10.95, 11.05])
        self.now = 11.04
        self.assertGreater(self.lease.remaining(), 0)
        self.now = 11.06
        self.assertEqual(self.lease.remaining(), 0)

    def test_one_seed_counts_once(self):
        self.grant("a", 10.0)
        self.assertEqual(self.grant("a", 10.1, address="alias"), 0)
        self.assertEqual(self.grant("b", 10.1, address="alias"), 0)

    def test_every_named_set_needs_a_majority(self):
        self.grant("a", 10.0)
        self.assertEqual(self.grant("b", 10.0, ("abc", "abcde")), 0)
        self.assertEqual(self.grant("d", 10.0, ("abcde",)), 10.95)

    def test_added_voter_does_not_shorten_a_running_lease(self):
        self.assertEqual([self.grant("a", 10.0, ("a",)), self.grant("a", 10.1, ("ab",))], [10.95, 10.95])
        self.lease.discard("a")
        self.lease.update()
        self.assertEqual(self.lease.until, 0)

    def test_margins_match_the_shared_cases(self):
        cases = json.loads((test_member.ROOT / "common/tests/lease_margins.json").read_text())
        for case in cases["covered_pause_ms"]:
            self.assertEqual(covered_pause(case["lease"] / 1000), case["pause"] / 1000)
        for case in cases["needed_lease_ms"]:
            self.assertEqual(lease_for(case["pause"] / 1000), case["lease"] and case["lease"] / 1000)

    def test_invalid_grants_are_ignored(self):
        for sent_at, fields in [(10, {"granted": None}), (10, {"granted": 6}), (11, {}), (10, {"ms": 60_001})]:
            self.assertEqual(self.grant("a", sent_at, ("a",), **fields), 0)
        self.assertEqual(self.grant("a", 10, ("a",)), 10.95)
