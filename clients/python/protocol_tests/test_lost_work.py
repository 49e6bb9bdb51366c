"""The deadline for work that a member has lost."""

import unittest
from unittest import mock

import support  # noqa: F401 (it puts the package on the path)

from coterie.lost_work import LostWork


class LostWorkTest(unittest.TestCase):
    def setUp(self):
        self.now = 1
        for clock in ("coterie.lease.now", "coterie.lost_work.time"):
            patch = mock.patch(clock, side_effect=lambda: self.now, monotonic=lambda: self.now)
            patch.start()
            self.addCleanup(patch.stop)
        self.work = LostWork()
        for shard, until in [(1, 5), (2, 5), (2, 8), (3, 8)]:
            self.work.record_lease(until)
            self.work.on_lost(shard)

    def test_deadline_is_the_latest_of_the_work_that_has_not_stopped(self):
        for shard, deadline in [(3, 8), (2, 5), (1, float("inf"))]:
            self.work.on_stopped(shard)
            self.assertEqual(self.work.deadline(), deadline)
        self.assertFalse(self.work)

    def test_work_expires_at_its_deadline(self):
        for now, is_lost in [(5, True), (8, False)]:
            self.now = now
            self.work.record_lease(0)
            self.assertEqual(bool(self.work), is_lost)
