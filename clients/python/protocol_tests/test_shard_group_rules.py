"""The rules of a candidacy that depend on time or on the order of messages, against scripted seeds."""

import asyncio
import logging
import time
import unittest

import test_member  # noqa: F401 (makes the client importable)

# isort: split
from model_seeds import seed_address
from scripted_shard_seeds import ShardSeeds
from test_conformance import OWN_ADDRESS
from test_simulated import simulated

import coterie
import coterie.aio


async def settle():
    await asyncio.sleep(0.01)


class ScriptedTest(unittest.TestCase):
    def setUp(self):
        self.seeds = ShardSeeds()
        silence = logging.NullHandler()
        logging.getLogger("coterie").addHandler(silence)
        self.addCleanup(logging.getLogger("coterie").removeHandler, silence)

    def play(self, *steps):
        for step in steps:
            verb, *words = step.split()
            self.seeds.run(verb, words, dict(word.split("=") for word in words if "=" in word))

    async def start(self, lease="", seeds="1", **options):
        self.play(f"log a seeds={seeds} {lease}", f"start {seeds} a")
        self.member = await coterie.aio.join(OWN_ADDRESS, seeds=map(seed_address, seeds.split(",")), **options)
        self.group = self.member.shard_group("jobs", self.seeds.shards)
        return self.member

    async def own(self, *indices):
        """Joins the group, and returns the shards once they are granted."""
        self.candidacy = await self.group.join(5)
        self.seeds.grant(indices)
        return [await self.candidacy.next(5) for _ in indices]

    async def assert_no_shard(self):
        with self.assertRaisesRegex(coterie.DeadlineError, "no further shard of jobs"):
            await self.candidacy.next(5)

    def numbers(self):
        return [item["number"] for item in self.seeds.record()]


class RulesTest(ScriptedTest):
    # ---- grants and releases ----

    @simulated
    async def test_release_is_listed_with_its_token_until_the_shard_has_moved(self):
        async with await self.start():
            (shard,) = await self.own(2)
            self.assertEqual((shard.index, shard.token, shard.id), (2, 101, self.member.id()))
            self.assertFalse(await shard.release_requested(5))
            self.seeds.request(2)
            self.assertTrue(await shard.release_requested(5))
            self.assertEqual((await shard.lost(5), self.seeds.record()[0]["released"]), (None, []))
            shard.release()
            self.assertEqual((shard.is_owner(), await shard.lost()), (False, "released"))
            await settle()
            self.assertEqual(self.seeds.record()[0]["released"], [[2, 101]])
            self.seeds.grant([2])
            async with await self.candidacy.next(5) as again:
                shard.release()
                self.assertIsNone(await again.lost(5))
            await settle()
            self.assertEqual(self.seeds.record()[0]["released"], [[2, again.token]])

    @simulated
    async def test_grant_that_must_move_again_starts_no_work(self):
        async with await self.start():
            self.candidacy = await self.group.join(5)
            self.seeds.grant([0], is_requested=True)
            self.seeds.grant([1])
            await settle()
            self.seeds.request(1)
            await settle()
            await self.assert_no_shard()
            self.assertEqual(self.seeds.record()[0]["released"], [[0, 101], [1, 102]])

    @simulated
    async def test_withdrawal_waits_for_releases_and_passes_late_grant_on(self):
        async with await self.start():
            (shard,) = await self.own(0)
            with self.assertRaisesRegex(coterie.DeadlineError, "has not released 1 of its shards"):
                await self.candidacy.withdraw(1)
            self.assertTrue(shard.is_release_requested() and shard.is_owner())
            self.seeds.grant([1])
            await self.assert_no_shard()
            self.assertEqual([self.seeds.record()[0][key] for key in ("withdrawing", "released")], [True, [[1, 102]]])
            self.seeds.answers = False
            shard.release()
            with self.assertRaisesRegex(coterie.DeadlineError, "the seeds have not committed it"):
                await self.candidacy.withdraw(1)
            self.seeds.answers = True
            await self.candidacy.withdraw(5)
            self.assertEqual((self.seeds.record(), self.seeds.requests[-1]), ([], ("UNSUBSCRIBE", "jobs")))
            self.assertEqual([shard async for shard in self.candidacy], [])

    @simulated
    async def test_update_has_at_most_1024_releases(self):
        self.seeds.shards = 2_500
        async with await self.start():
            for shard in await self.own(*range(2_500)):
                shard.release()
            sizes = []
            while self.seeds.owners:
                await asyncio.sleep(1)
                sizes.append(len(released := self.seeds.record()[0]["released"]))
                self.seeds.free(shard for shard, _ in released)
            self.assertEqual(sizes, [1_024, 1_024, 452])

    async def release_three_without_answers(self, requested):
        """Releases three of the `requested` shards, 10 ms apart. Returns each update's time, number and releases."""
        shards = await self.own(*range(requested))
        for shard in shards:
            self.seeds.request(shard.index)
        await settle()
        self.seeds.answers, self.seeds.updates = False, []
        for shard in shards[:3]:
            shard.release()
            await settle()
        await asyncio.sleep(1)
        start = self.seeds.updates[0][0]
        sent = [(round(at - start, 2), number, len(it[0]["released"])) for at, number, it in self.seeds.updates]
        shards[-1].release()
        return sent

    @simulated
    async def test_changes_share_the_update_after_an_unanswered_one(self):
        async with await self.start():
            sent = await self.release_three_without_answers(requested=4)
            self.assertEqual(sent, [(0, 2, 1), (0.2, 3, 3), (0.4, 3, 3), (0.8, 3, 3)])

    @simulated
    async def test_last_requested_release_does_not_wait_for_the_answer(self):
        async with await self.start():
            sent = await self.release_three_without_answers(requested=3)
            self.assertEqual(sent, [(0, 2, 1), (0.02, 3, 3), (0.22, 3, 3), (0.62, 3, 3)])

    @simulated
    async def test_endless_releases_are_paced(self):
        self.seeds.shards = 1_000
        async with await self.start():
            await self.own()
            end = time.monotonic() + 1
            while time.monotonic() < end:
                # Each shard is released only once, so that none is paused.
                self.seeds.grant([len(self.seeds.owners)])
                (await self.candidacy.next(5)).release()
                await asyncio.sleep(0.002)
            self.assertIn(len(self.seeds.updates), range(60, 68))

    @simulated
    async def test_hanging_release_is_logged_once(self):
        async with await self.start():
            (shard,) = await self.own(3)
            self.seeds.request(3)
            with self.assertNoLogs("coterie", "WARNING"):
                await asyncio.sleep(29)
            with self.assertLogs("coterie", "WARNING") as logs:
                await asyncio.sleep(60)
            self.assertEqual(["kept shard 3 of jobs for over 30 s" in line for line in logs.output], [True])
            shard.release()

    # ---- leases ----

    @simulated
    async def test_candidacy_is_submitted_only_with_a_lease(self):
        self.seeds.grants_leases = False
        async with await self.start("lease"):
            with self.assertRaisesRegex(coterie.DeadlineError, "this member has no lease"):
                await self.group.join(5)
            self.assertEqual(self.seeds.updates, [])
            self.seeds.grants_leases = True
            await self.group.join(5)
            self.assertEqual((self.member.is_active(), self.numbers()), (True, [1]))

    @simulated
    async def test_grant_from_before_a_lapse_starts_no_work(self):
        async with await self.start("lease"):
            (shard,) = await self.own(0)
            self.seeds.grants_leases = False
            await settle()
            until = self.member.active_until()
            self.assertEqual(await shard.lost(5), "lease_lapsed")
            self.assertAlmostEqual(time.monotonic(), until, places=2)
            await settle()
            self.assertEqual(self.numbers(), [])
            self.seeds.grants_leases = True
            await asyncio.sleep(1)
            self.seeds.grant([1], number=1)
            await self.assert_no_shard()
            self.assertEqual((self.numbers(), shard.is_owner()), ([2], False))

    @simulated
    async def test_ownership_ends_with_the_lease_while_the_loop_is_stalled(self):
        async with await self.start("lease"):
            (shard,) = await self.own(0)
            asyncio.get_running_loop()._selector.now += 1
            self.assertEqual((shard.is_owner(), shard.is_release_requested()), (False, True))

    async def lose_early(self):
        """Loses a shard while the published lease lasts. Returns the shard and the end of that lease."""
        (shard,) = await self.own(0)
        await settle()
        self.seeds.updates.clear()
        self.seeds.free([0])
        self.assertEqual(await shard.lost(5), "removed")
        return shard, self.member.active_until()

    @simulated
    async def test_no_update_follows_a_loss_before_the_published_deadline(self):
        async with await self.start("lease"):
            _, until = await self.lose_early()
            await asyncio.sleep(5)
            self.assertAlmostEqual(self.seeds.updates[0][0], until, places=2)
            self.assertEqual(self.numbers(), [2])

    @simulated
    async def test_release_of_a_lost_shard_allows_the_update(self):
        async with await self.start("lease"):
            shard, _ = await self.lose_early()
            await settle()
            self.assertEqual(self.seeds.updates, [])
            shard.release()
            await settle()
            self.assertEqual(self.numbers(), [2])

    @simulated
    async def test_leave_waits_for_the_deadline_of_a_lost_shard(self):
        await self.start("lease")
        _, until = await self.lose_early()
        await self.member.leave()
        self.assertAlmostEqual(time.monotonic(), until, places=2)
        self.assertIn(("LEAVE", None), self.seeds.requests)

    # ---- the seeds' answers ----

    @simulated
    async def test_ended_number_is_replaced_and_later_rejection_ends_the_iteration(self):
        async with await self.start():
            first, second = await self.own(0, 1)
            self.seeds.refused = [{"number": 1, "reason": "ended"}]
            first.release()
            self.assertEqual(await second.lost(5), "lease_lapsed")
            await settle()
            self.assertEqual(self.numbers(), [2])
            self.seeds.refused = [{"number": 3, "reason": "not_allowed", "detail": "beyond the scope"}]
            self.play("commit a die=6001")
            with self.assertRaisesRegex(coterie.RejectedError, "beyond the scope"):
                await self.candidacy.next(5)

    @simulated
    async def test_seeds_of_version_4_get_no_new_message(self):
        self.seeds.version = 4
        async with await self.start():
            for call in (self.group.join, self.group.watch):
                with self.assertRaisesRegex(coterie.UnsupportedError, "shard groups need seeds .* version 5"):
                    await call(5)
            self.assertEqual((self.seeds.requests, self.seeds.updates), ([], []))

    @simulated
    async def test_candidacies_and_watched_groups_are_limited(self):
        async with await self.start() as member:
            for _ in range(32):
                await self.group.join(5)
            with self.assertRaisesRegex(coterie.RejectedError, "maximum of 32 candidacies"):
                await self.group.join(5)
            watches = [await member.shard_group(f"group-{number}", 4).watch(5) for number in range(224)]
            watches.append(await member.shard_group("group-0", 4).watch(5))
            with self.assertRaisesRegex(coterie.RejectedError, "maximum of 224"):
                await self.group.watch(5)
            del watches[1]
            await settle()
            self.assertEqual(self.seeds.requests[-1], ("UNSUBSCRIBE", "group-1"))
            await self.group.watch(5)

    # ---- drains and leaves ----

    @simulated
    async def test_drain_hands_over_and_candidacy_returns_after_it(self):
        async with await self.start() as member:
            (shard,) = await self.own(0)
            await member.set_draining(True)
            self.assertTrue(shard.is_release_requested() and shard.is_owner())
            with self.assertRaisesRegex(coterie.DeadlineError, "this member is draining"):
                await self.group.join(5)
            await member.set_draining(False)
            self.assertTrue(self.seeds.record()[0]["withdrawing"])
            shard.release()
            await settle()
            self.assertEqual((self.numbers(), self.seeds.record()[0]["withdrawing"]), ([2], False))

    @simulated
    async def test_leave_keeps_the_lease_until_the_release(self):
        await self.start("lease")
        (shard,) = await self.own(0)
        leaving = asyncio.create_task(self.member.leave())
        self.assertTrue(await shard.release_requested(5))
        self.assertEqual((await shard.lost(29), leaving.done()), (None, False))
        with self.assertRaises(coterie.LeftError):
            await self.group.join()
        shard.release()
        await asyncio.wait_for(leaving, 0.1)
        self.assertIn(("LEAVE", None), self.seeds.requests)
        self.assertIsNone(await self.candidacy.next())

    async def assert_exit_without_leave(self, shard):
        self.assertEqual((await shard.lost(0), self.member.is_active(), self.member.id()), ("left", False, None))
        self.assertNotIn(("LEAVE", None), self.seeds.requests)
        self.assertEqual((self.numbers(), self.seeds.record()[0]["released"]), ([1], []))

    @simulated
    async def test_leave_that_times_out_exits_without_leaving(self):
        await self.start("lease", hand_over_timeout=3)
        (shard,), started_at = await self.own(0), time.monotonic()
        with self.assertLogs("coterie", "WARNING"):
            await self.member.leave()
        self.assertEqual(round(time.monotonic() - started_at), 3)
        await self.assert_exit_without_leave(shard)

    @simulated
    async def test_cancelled_leave_exits_without_leaving(self):
        await self.start("lease")
        (shard,) = await self.own(0)
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(self.member.leave(), 1)
        await self.assert_exit_without_leave(shard)

    # ---- sessions and histories ----

    @simulated
    async def test_each_session_has_its_own_copy(self):
        async with await self.start(seeds="1,2"), await self.group.watch(5) as watch:
            await asyncio.sleep(2)
            fast, slow = self.seeds.sessions

            def push(session, previous, epoch, shard):
                owner = {"ip": "127.0.0.1", "port": 7, "incarnation": 1, "number": 1}
                session.push_topic(previous=previous, epoch=epoch, owned=[{**owner, "grants": [[shard, epoch, False]]}])

            async def owned():
                await settle()
                return watch.current().epoch, watch.current().shards_of(coterie.MemberId("127.0.0.1:7", 1))

            push(fast, 100, 102, 0)
            push(slow, 100, 101, 1)
            self.assertEqual(await owned(), (102, [0]))
            push(slow, 102, 104, 2)
            self.assertEqual(await owned(), (102, [0]))
            push(slow, 101, 103, 3)
            self.assertEqual(await owned(), (103, [1, 3]))

    @simulated
    async def test_shard_outlasts_a_restart_of_the_seeds(self):
        async with await self.start():
            (shard,) = await self.own(0)
            self.play("start 1 a")
            self.assertIsNone(await shard.lost(10))
            # The seeds might have been restored from a copy without the record.
            self.assertEqual([(number, it[0]["number"]) for _, number, it in self.seeds.updates], [(1, 1), (2, 1)])
            shard.release()

    async def assert_restore_is_found(self, epoch):
        async with await self.start(), await self.group.watch(5) as watch:
            (shard,) = await self.own(0)
            self.seeds.epoch, self.seeds.owners = epoch, {}
            self.play("start 1 a")
            self.assertEqual(await shard.lost(10), "cluster_changed")
            await asyncio.sleep(1)
            owners = watch.current()
            self.assertEqual((owners.epoch, owners.shard_owner(0), self.numbers()), (epoch, None, [2]))

    @simulated
    async def test_history_check_finds_older_topic_behind_equal_view(self):
        await self.assert_restore_is_found(50)

    @simulated
    async def test_history_check_finds_other_topic_at_equal_epoch(self):
        await self.assert_restore_is_found(101)

    async def assert_candidacy_starts_again(self, steps, reason):
        async with await self.start():
            (shard,) = await self.own(0)
            self.seeds.epoch = 10
            self.play(*steps)
            self.assertEqual(await shard.lost(30), reason)
            await asyncio.sleep(5)
            await self.assert_no_shard()
            self.seeds.grant([1])
            async with await self.candidacy.next(5) as again:
                self.assertEqual((again.index, again.id, self.numbers()), (1, self.member.id(), [2]))

    @simulated
    async def test_candidacy_starts_again_after_removal(self):
        await self.assert_candidacy_starts_again(["commit a die=6001"], "removed")

    @simulated
    async def test_candidacy_starts_again_after_recovery(self):
        await self.assert_candidacy_starts_again(["recover a b seeds=1", "start 1 b"], "cluster_changed")

    @simulated
    async def test_candidacy_starts_again_after_restore(self):
        await self.assert_candidacy_starts_again(["restore a b seeds=1", "start 1 b"], "cluster_changed")
