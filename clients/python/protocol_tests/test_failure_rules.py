"""Failing shards, stopped work and refused candidacies, against scripted seeds."""

import asyncio
import contextlib
import itertools
import sys
import time
import unittest
from unittest import mock

import test_member  # noqa: F401 (makes the client importable)

# isort: split
import test_shard_group_rules as rules
from test_shard_group_rules import settle
from test_simulated import simulated

import coterie
from coterie.failures import is_failure
from coterie.pauses import Pauses

LEAVE = ("LEAVE", None)


class PausesTest(unittest.TestCase):
    def setUp(self):
        self.pauses = Pauses("%s has failed")
        patch = mock.patch("coterie.pauses._log")
        self.log = patch.start()
        self.addCleanup(patch.stop)

    def fail_at(self, start, duration=0, work=7):
        """Returns whether the work is paused after it has failed."""
        self.pauses.poll(start)
        self.pauses.on_started(work, start)
        self.pauses.on_stopped(work, duration)
        self.pauses.count_end(work, start + duration)
        return work in self.pauses.paused

    def test_fifth_end_starts_a_pause_that_doubles_to_a_minute(self):
        now, lengths = 0, []
        for _ in range(2_000):
            lengths.append(self.pauses.due_at - now if self.fail_at(now) else 0)
            now += lengths[-1]
        self.assertEqual((lengths[:11], set(lengths[11:])), ([0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60], {60}))

    def test_steady_work_or_a_gap_restarts_the_count(self):
        cases = [(4, 0, 4.9, True), (4, 0, 5, False), (4, 4.9, 4.9, True), (4, 5, 0, False)]
        cases += [(5, 1, 5, False), (5, 600.9, 0, True), (5, 601, 0, False)]
        for ends, start, duration, is_paused in cases:
            self.pauses = Pauses("%s has failed")
            for _ in range(ends):
                self.fail_at(0)
            self.assertEqual(self.fail_at(start, duration), is_paused, (ends, start, duration))

    def slow_pauses(self, seconds, gap=0):
        """Returns the pause after each failure. Each attempt takes `seconds`, and follows the pause and `gap`."""
        pauses, now, lengths = Pauses("%s has failed"), 0, []
        for _ in range(50):
            pauses.count_slow_failure(7, now, now + seconds)
            lengths.append(pauses.due_at - now - seconds if pauses.paused else 0)
            now += seconds + lengths[-1] + gap
            pauses.poll(now)
        return lengths

    def test_pause_after_slow_failures_doubles_from_the_attempt_to_ten_minutes(self):
        self.assertEqual(self.slow_pauses(6)[:13], [0, 0, 0, 0, 6, 12, 24, 48, 96, 192, 384, 600, 600])
        self.assertEqual([self.slow_pauses(299)[-1], self.slow_pauses(6, 293)[-1]], [600, 600])

    def test_failures_five_minutes_apart_cause_no_pause(self):
        for seconds, gap in [(300, 0), (6, 294), (3_600, 0), (6, 3_600)]:
            self.assertEqual(set(self.slow_pauses(seconds, gap)), {0})

    def test_many_pauses_share_one_end_and_one_warning(self):
        for work, _ in itertools.product(range(1, 1_001), range(5)):
            self.fail_at(work / 1_000, work=work)
        self.assertEqual((self.pauses.poll(1.999), len(self.pauses.poll(2))), ([], 1_000))
        self.assertEqual(self.log.warning.call_count, 1)
        self.fail_at(61)
        self.assertEqual(self.log.warning.call_count, 2)

    def test_work_that_ran_at_the_last_end_overlaps_it(self):
        self.fail_at(1, duration=1)
        cases = [(7, 1.9), (7, 2), (8, 0)]
        self.assertEqual([self.pauses.overlaps_last_end(*it) for it in cases], [True, False, False])

    def test_expired_counts_are_freed(self):
        self.fail_at(0, work=1)
        self.fail_at(1, work=2)
        self.pauses.remove_expired(10)
        self.assertEqual(list(self.pauses._counts), [2])


class ExceptionsTest(unittest.TestCase):
    def test_only_errors_are_failures(self):
        failures = [OSError(), SystemExit(1), SystemExit("text")]
        others = [None, KeyboardInterrupt(), SystemExit(), SystemExit(0), asyncio.CancelledError(), coterie.LeftError()]
        if sys.version_info >= (3, 11):
            failures.append(BaseExceptionGroup("", [KeyboardInterrupt(), OSError()]))  # noqa: F821
            others.append(BaseExceptionGroup("", [KeyboardInterrupt()]))  # noqa: F821
        self.assertEqual([it for it in failures + others if is_failure(it)], failures)


class FailureTest(rules.ScriptedTest):
    def setUp(self):
        super().setUp()
        self.seeds.version = self.seeds.cluster_version = 6

    async def release(self, times, held_for=0, error=OSError):
        """Takes shard 2 and releases it without a request, by `error` unless that is None."""
        for _ in range(times):
            self.seeds.grant([2])
            with contextlib.suppress(OSError):
                async with await self.candidacy.next(0.1):
                    await asyncio.sleep(held_for)
                    if error is not None:
                        raise error
            await asyncio.sleep(0.03)

    async def campaign(self):
        return await self.member.election("jobs").campaign(5)


class FailingShardTest(FailureTest):
    @simulated
    async def test_fifth_quick_release_declines_the_shard_until_its_pause_ends(self):
        async with await self.start():
            await self.own()
            with self.assertNoLogs("coterie", "WARNING"):
                await self.release(4)
            self.assertEqual(set(self.seeds.failures), {None})
            with self.assertLogs("coterie", "WARNING") as logs:
                for pause in (1, 2, 4):
                    self.seeds.failures.clear()
                    await self.release(1)
                    self.assertEqual(self.seeds.record()[0]["released"], [[2, self.seeds.epoch]])
                    self.seeds.free([2])
                    await asyncio.sleep(pause + 1)
                    self.assertEqual(self.seeds.failures, [([[1, [2]]], []), None])
                    start, end = (at for at, _, _ in self.seeds.updates[-2:])
                    self.assertTrue(pause <= end - start < pause + 1 and end % 1 < 0.01, (start, end))
            self.assertEqual(["shard 2 of jobs" in line for line in logs.output], [True])

    @simulated
    async def test_slow_or_requested_releases_cause_no_pause(self):
        async with await self.start():
            await self.own()
            await self.release(10, held_for=5, error=None)
            for _ in range(10):
                self.seeds.grant([2])
                async with await self.candidacy.next(0.1) as shard:
                    self.seeds.request(2)
                    await shard.release_requested(5)
                await settle()
            for _ in range(3):
                await asyncio.sleep(5)
                await self.release(4)
            self.assertEqual(set(self.seeds.failures), {None})

    @simulated
    async def test_older_cluster_gets_plain_updates_and_the_shard_is_held_back(self):
        self.seeds.cluster_version = 5
        async with await self.start():
            await self.own()
            await self.release(5)
            updates, released_at = len(self.seeds.updates), self.seeds.updates[-1][0]
            self.seeds.grant([2, 3])
            async with await self.candidacy.next(0.1) as other, await self.candidacy.next(5) as paused:
                self.assertEqual((other.index, paused.index, paused.token), (3, 2, self.seeds.epoch))
                self.assertTrue(1 <= time.monotonic() - released_at < 2.01)
                self.assertEqual(len(self.seeds.updates), updates)

    @simulated
    async def test_shard_that_is_held_back_moves_at_once_on_request(self):
        async with await self.start():
            await self.own()
            await self.release(5)
            self.seeds.grant([2])
            await settle()
            token = self.seeds.epoch
            self.seeds.request(2)
            await asyncio.sleep(0.1)
            self.assertEqual(self.seeds.record()[0]["released"], [[2, token]])
            await self.assert_no_shard()

    @simulated
    async def test_withdrawal_with_a_declined_shard_is_a_failure(self):
        async with await self.start():
            await self.own()
            await self.release(5)
            self.seeds.grant([2])
            await settle()
            await self.candidacy.withdraw(0.1)
            self.assertEqual((self.numbers(), self.seeds.failures[-1]), ([], ([], [1])))

    @simulated
    async def test_new_number_keeps_the_pause_and_declines_again_as_the_owner(self):
        async with await self.start():
            await self.own()
            await self.release(5)
            for pause in (1, 2, 4):
                await asyncio.sleep(pause + 1)
                await self.release(1)
            self.play("commit a die=6001")
            await asyncio.sleep(2)
            self.seeds.failures.clear()
            self.seeds.grant([2])
            await self.assert_no_shard()
            self.assertEqual(self.seeds.failures, [([[2, [2]]], [])])
            (await self.candidacy.next(5)).release()

    @simulated
    async def test_update_lists_a_bounded_number_of_declined_shards(self):
        async with await self.start():
            await self.own()
            with mock.patch("coterie.shard_group.candidacies.DECLINED_SHARDS_MAX", 3):
                for _ in range(5):
                    self.seeds.grant(range(4))
                    for _ in range(4):
                        (await self.candidacy.next(0.1)).release()
                    await settle()
            self.assertEqual(self.seeds.failures[-1], ([[1, [0, 1, 2]]], []))

    @simulated
    async def test_failures_in_flight_never_reach_an_older_seed(self):
        async with await self.start():
            await self.own()
            self.seeds.answers = False
            with contextlib.suppress(OSError):
                async with self.candidacy:
                    raise OSError
            await settle()
            self.assertEqual(self.seeds.failures[-1], ([], [1]))
            self.seeds.version = 5
            self.play("start 1 a")
            await asyncio.sleep(5)
            self.assertIsNone(self.seeds.failures[-1])


class StoppedWorkTest(FailureTest):
    @simulated
    async def test_failed_candidacy_is_listed_until_an_update_is_confirmed(self):
        async with await self.start():
            (shard,) = await self.own(0)
            with self.assertRaises(OSError):
                async with self.candidacy:
                    raise OSError
            await settle()
            self.assertEqual((self.numbers(), self.seeds.failures[-1]), ([1], None))
            self.seeds.answers = False
            shard.release()
            joining = asyncio.create_task(self.group.join(5))
            await asyncio.sleep(1)
            self.assertEqual((self.numbers(), self.seeds.failures[-1]), ([2], ([], [1])))
            self.seeds.answers = True
            await (await joining).withdraw(5)
            self.assertIsNone(self.seeds.failures[-1])

    @simulated
    async def test_failed_leadership_is_listed_until_an_update_is_confirmed(self):
        async with await self.start():
            with self.assertRaises(OSError):
                async with await self.campaign():
                    self.seeds.answers = False
                    raise OSError
            leading = asyncio.create_task(self.campaign())
            await settle()
            self.seeds.answers = True
            await (await leading).resign()
            self.assertEqual(self.seeds.campaigns, [([1], None), ([], [1]), ([3], [1]), ([3], [1]), ([], None)])

    @simulated
    async def test_ends_on_purpose_report_nothing(self):
        with self.assertRaises(SystemExit):
            async with await self.start() as member:
                for error in (KeyboardInterrupt, asyncio.CancelledError):
                    with self.assertRaises(error):
                        async with await self.group.join(5), await self.campaign():
                            raise error
                await self.own()
                await member.set_draining(True)
                await member.set_draining(False)
                await self.campaign()
                raise SystemExit(0)
        self.assertEqual({*self.seeds.failures, *(failed for _, failed in self.seeds.campaigns)}, {None})

    async def fail_member(self, answers=True):
        """Ends a member with a candidacy and a leadership by an error. Returns the seconds that the leave takes."""
        with self.assertRaises(OSError):
            async with await self.start():
                await self.own()
                await self.campaign()
                self.seeds.answers, failed_at = answers, time.monotonic()
                raise OSError
        self.assertIn(LEAVE, self.seeds.requests)
        return round(time.monotonic() - failed_at, 1)

    @simulated
    async def test_error_that_ends_the_member_is_reported_before_the_leave(self):
        self.assertEqual(await self.fail_member(), 0)
        self.assertEqual((self.seeds.failures[-1], self.seeds.campaigns[-1]), (([], [1]), ([], [1])))

    @simulated
    async def test_leave_waits_one_second_for_the_commit_of_failures(self):
        with self.assertLogs("coterie", "WARNING") as logs:
            self.assertEqual(await self.fail_member(answers=False), 1)
        self.assertEqual(["did not commit the failure" in line for line in logs.output], [True])

    @simulated
    async def test_leave_from_an_older_cluster_sends_and_awaits_nothing(self):
        self.seeds.cluster_version = 5
        with self.assertNoLogs("coterie", "WARNING"):
            self.assertEqual(await self.fail_member(answers=False), 0)
        self.assertEqual((self.seeds.failures, self.seeds.campaigns), ([None], [([1], None)]))

    @simulated
    async def test_handled_error_is_reported_although_the_leave_follows_at_once(self):
        async with await self.start():
            with contextlib.suppress(OSError):
                async with await self.group.join(5):
                    raise OSError
        self.assertEqual(self.seeds.failures[-1], ([], [1]))

    @simulated
    async def test_error_after_a_withdrawal_does_not_fail_that_candidacy(self):
        with self.assertRaises(OSError):
            async with await self.start():
                await self.group.join(5)
                async with await self.group.join(5):
                    pass
                raise OSError
        self.assertEqual(self.seeds.failures[-1], ([], [1]))

    @simulated
    async def test_lost_lease_is_a_failure(self):
        async with await self.start("lease"):
            (shard,) = await self.own(0)
            async with shard, await self.campaign():
                self.seeds.grants_leases = False
                await shard.lost(5)
            await settle()
            self.assertEqual((self.seeds.failures[-1], self.seeds.campaigns[-1]), (([], [1]), ([], [1])))

    @simulated
    async def test_failing_leader_of_a_vacant_election_is_paced(self):
        async with await self.start():
            led_at = []
            for fails in [False] * 6 + [True] * 7 + [False, True, True]:
                with contextlib.suppress(OSError):
                    async with await self.member.election("jobs").campaign(10):
                        led_at.append(time.monotonic())
                        if fails:
                            raise OSError
            gaps = [later - earlier for earlier, later in itertools.pairwise(led_at)]
            self.assertEqual([int(gap / 0.25) for gap in gaps], [0] * 10 + [1, 1, 1, 0, 0])

    @simulated
    async def test_failing_worker_of_a_vacant_group_is_paced(self):
        async with await self.start():
            joined_at = []
            for fails in [False] * 6 + [True] * 7:
                with contextlib.suppress(OSError):
                    async with await self.group.join(10) as candidacy:
                        joined_at.append(time.monotonic())
                        await settle()
                        self.seeds.grant([2])
                        async with await candidacy.next(1):
                            if fails:
                                raise OSError
                self.seeds.free([2])
                await settle()
            gaps = [later - earlier for earlier, later in itertools.pairwise(joined_at)]
            self.assertEqual([int(gap / 0.25) for gap in gaps], [0] * 10 + [1, 1])
            self.seeds.grant(range(self.seeds.shards), number=99)
            with self.assertRaisesRegex(coterie.DeadlineError, "they keep failing"):
                await self.group.join(1)

    @simulated
    async def test_worker_that_fails_before_its_first_grant_is_paused_too(self):
        async with await self.start():
            for _ in range(5):
                with contextlib.suppress(OSError):
                    async with await self.group.join(1):
                        raise OSError
                await settle()
            self.seeds.grant(range(self.seeds.shards), number=99)
            with self.assertRaisesRegex(coterie.DeadlineError, "they keep failing"):
                await self.group.join(0.5)


class RefusalTest(FailureTest):
    def refuse(self, reason):
        self.seeds.refused = [{"number": it, "reason": reason, "detail": "has 16 shards"} for it in range(100)]

    async def assert_retries(self, reason):
        async with await self.start():
            await self.own()
            for _ in range(2):
                self.refuse(reason)
                self.seeds.updates.clear()
                with self.assertLogs("coterie", "WARNING") as logs:
                    self.play("commit a die=6001")
                    await asyncio.sleep(20)
                self.assertEqual(sum("keeps retrying" in it and "has 16 shards" in it for it in logs.output), 1)
                delays = [round(later[0] - earlier[0], 2) for earlier, later in itertools.pairwise(self.seeds.updates)]
                self.assertEqual(delays, [0.25, 0.5, 1, 2, 4, 5, 5])
                self.assertEqual(len({items[0]["number"] for _, _, items in self.seeds.updates}), 8)
                self.seeds.refused = []
                await asyncio.sleep(5)
                await self.release(1)

    @simulated
    async def test_accepted_candidacy_retries_after_a_refused_shard_count(self):
        await self.assert_retries("superseded")

    @simulated
    async def test_accepted_candidacy_retries_after_a_limit(self):
        await self.assert_retries("limit")

    @simulated
    async def test_first_refusal_is_final(self):
        async with await self.start():
            self.refuse("superseded")
            with self.assertRaisesRegex(coterie.RejectedError, "has 16 shards"):
                await self.group.join(5)
            await asyncio.sleep(10)
            self.assertEqual(self.numbers(), [])

    @simulated
    async def test_withdrawal_ends_the_retries(self):
        async with await self.start():
            await self.own()
            self.refuse("superseded")
            self.play("commit a die=6001")
            await asyncio.sleep(3)
            await self.candidacy.withdraw(1)
            self.seeds.updates.clear()
            await asyncio.sleep(10)
            self.assertEqual((self.seeds.updates, await self.candidacy.next(0)), ([], None))
