"""Shard groups against real seeds."""

import asyncio
import concurrent.futures
import threading
import time

from nodes import DEADLINE
from readme import programs
from support import ClusterTest, FaultTest, first, until, wait_until, within_deadline

import coterie
import coterie.aio


def take(candidacy, count):
    return [candidacy.next(DEADLINE) for _ in range(count)]


class BlockingTest(ClusterTest):
    # The lease is so long that no stall of the machine ends it.
    seed_options = ("--lease", "60s")

    def group(self, member, shards=4):
        return member.shard_group(self._testMethodName[:63], shards)

    def test_shards_move_only_after_their_release(self):
        one, other = self.join(), self.join()
        watch = self.group(self.watcher).watch(DEADLINE)
        self.assertIsNone(next(watch).owner("key"))
        shards = take(self.group(one).join(DEADLINE), 4)
        self.assertTrue(one.is_active())
        second = self.group(other).join(DEADLINE)
        wait_until(lambda: sum(shard.is_release_requested() for shard in shards) == 2, "two requests")
        with self.assertRaises(coterie.DeadlineError):
            second.next(0)
        for old in [shard for shard in shards if shard.is_release_requested()]:
            releasing = coterie.ShardOwner(one.id(), old.token, True)
            first(it for it in self.group(self.watcher).watch(DEADLINE) if it.shard_owner(old.index) == releasing)
            self.assertEqual((old.release_requested(), old.lost(0.01)), (True, None))
            old.release()
            shards.append(new := second.next(DEADLINE))
            self.assertEqual((new.index, new.id, old.lost()), (old.index, other.id(), "released"))
            self.assertGreater(new.token, old.token)
        owners = first(it for it in watch if len(it.shards_of(other.id())) == 2)
        owned = {shard.index: coterie.ShardOwner(shard.id, shard.token, False) for shard in shards}
        self.assertEqual({index: owners.shard_owner(index) for index in range(4)}, owned)
        self.assertEqual(owners.owner("user:42"), owned[coterie.Shards(4).shard_of("user:42")])
        self.assertEqual([owners.shard_owner(index) for index in (-1, 4)], [None, None])
        watch.close()
        self.assertEqual((list(watch), watch.current().shards_of(one.id())), ([], []))
        for shard in shards:
            shard.release()

    def test_leave_waits_for_work_that_still_uses_the_member(self):
        member = self.join()
        own, candidacy = member.id(), self.group(member, 1).join(DEADLINE)

        def work(shard):
            with shard:
                self.assertTrue(shard.release_requested(DEADLINE))
                member.set_tags({"checkpoint": "7"}, DEADLINE)
                return shard.is_owner()

        with concurrent.futures.ThreadPoolExecutor() as pool:
            working = pool.submit(work, candidacy.next(DEADLINE))
            rest = pool.submit(list, candidacy)
            member.leave()
            self.assertEqual((working.result(DEADLINE), rest.result(DEADLINE)), (True, []))
        self.assertEqual(self.end_of(own).what, "left")
        with self.assertRaises(coterie.LeftError):
            candidacy.withdraw()

    def test_withdrawal_and_drain_move_shards_between_candidacies(self):
        member = self.join()
        group = self.group(member, 1)
        with group.join(DEADLINE) as candidacy:
            shard, second = candidacy.next(DEADLINE), group.join(DEADLINE)
        with shard:
            self.assertTrue(shard.release_requested(DEADLINE))
        candidacy.withdraw(DEADLINE)
        with second.next(DEADLINE) as moved:
            member.set_draining(True, DEADLINE)
            self.assertTrue(moved.is_release_requested())
        member.set_draining(False, DEADLINE)
        with second.next(DEADLINE) as returned:
            self.assertTrue(shard.token < moved.token < returned.token)

    def test_largest_group_is_taken_and_released(self):
        candidacy = self.group(self.join(), 16_384).join(DEADLINE)
        shards = take(candidacy, 16_384)
        for shard in shards:
            shard.release()
        again = take(candidacy, 16_384)
        self.assertEqual(sorted(shard.index for shard in again), list(range(16_384)))
        self.assertGreater(min(shard.token for shard in again), shards[0].token)
        for shard in again:
            shard.release()

    def test_invalid_and_conflicting_groups_give_clear_errors(self):
        member = self.join()
        for shards in (0, 16_385, True, "4"):
            with self.assertRaisesRegex(ValueError, "between 1 and 16384 shards|invalid number of shards"):
                member.shard_group("jobs", shards)
        with self.assertRaisesRegex(ValueError, 'invalid shard group name "a b"'):
            member.shard_group("a b", 4)
        with self.assertRaisesRegex(ValueError, "invalid hand_over_timeout -1"):
            self.join(hand_over_timeout=-1)
        with self.group(member).join(DEADLINE).next(DEADLINE):
            for call in (self.group(member, 8).join, self.group(member, 8).watch):
                with self.assertRaisesRegex(coterie.RejectedError, "has 4 shards, but this member expects 8"):
                    call(DEADLINE)

    def test_readme_programs_hand_over_when_they_end(self):
        threads, tasks = programs("Shard groups")[:2]
        working, stop = set(), threading.Event()

        def process_one(index, _token):
            working.add(index)
            stop.wait(DEADLINE)
            # Otherwise 256 threads would compete with the member for the interpreter.
            time.sleep(0.05)

        member = self.join()
        own, names = member.id(), {"threading": threading, "member": member, "process_one": process_one}
        with concurrent.futures.ThreadPoolExecutor() as pool:
            program = pool.submit(exec, threads, names)
            wait_until(lambda: len(working) == 256, "work on all shards")
            stop.set()
            member.leave()
            program.result(DEADLINE)
        self.assertEqual(self.end_of(own).what, "left")

        async def process_one_async(index, _token):
            working.discard(index)
            await asyncio.sleep(0.05)

        async def run_tasks():
            """Returns without a leave, so that `asyncio.run` cancels the work."""
            member = await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE)
            exec(tasks, names := {"asyncio": asyncio, "process_one": process_one_async})
            names["task"] = asyncio.create_task(names["run"](member))
            await until(lambda: not working, "work on all shards")
            return member.id()

        self.assertEqual(self.end_of(asyncio.run(run_tasks())).what, "left")

    def test_readme_task_raises_the_error_of_its_work(self):
        tasks = programs("Shard groups")[1]

        async def process_one(_index, _token):
            raise RuntimeError("the work failed")

        async def run_task():
            member = await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE)
            shard = await (await self.group(member, 1).join(DEADLINE)).next(DEADLINE)
            exec(tasks, names := {"asyncio": asyncio, "process_one": process_one})
            with self.assertRaisesRegex(RuntimeError, "the work failed"):
                await names["work"](shard)
            self.assertFalse(shard.is_owner())

        asyncio.run(run_task())


class AsyncioTest(FaultTest):
    async def own_shard(self, nodes, **options):
        """Returns a new member, its candidacy and the only shard."""
        member = await self.join(nodes.seeds, hand_over_timeout=0, **options)
        candidacy = await member.shard_group("jobs", 1).join(DEADLINE)
        return member, candidacy, await candidacy.next(DEADLINE)

    async def assert_granted_again(self, candidacy, lost):
        async with await candidacy.next(DEADLINE) as shard:
            self.assertGreater(shard.token, lost.token)

    async def test_owner_that_never_releases_is_recorded_dead_in_secure_cluster(self):
        nodes = self.nodes(1, is_secure=True)
        member, _, shard = await self.own_shard(nodes, token=nodes.token)
        other = await self.join(nodes.seeds, token=nodes.token)
        changes, candidacy = other.changes(), await other.shard_group("jobs", 1).join(DEADLINE)
        with self.assert_warns("without leaving the cluster"):
            await member.leave()
        self.assertEqual(await shard.lost(), "left")
        self.assertEqual((await within_deadline(anext(changes))).what, "died")
        await self.assert_granted_again(candidacy, shard)

    async def test_tokens_rise_across_a_recovery_and_a_restore(self):
        nodes = self.nodes(1)
        member, candidacy, shard = await self.own_shard(nodes)
        recovery = ("--force-new-cluster", member.view().cluster[:4])
        with self.assert_warns("CLUSTER_CHANGED"):
            seed = nodes.restart(nodes.running[0], *recovery)
            self.assertIn(await shard.lost(DEADLINE), ("cluster_changed", "lease_lapsed"))
            recovered = await candidacy.next(DEADLINE)
            self.assertEqual((recovered.id, recovered.token > shard.token), (shard.id, True))
            await asyncio.to_thread(nodes.ask, "backup", "save", "cluster.backup")
            await asyncio.to_thread(nodes.restore, seed)
            nodes.restart(seed, without=recovery)
            self.assertIn(await recovered.lost(DEADLINE), ("cluster_changed", "lease_lapsed"))
            await self.assert_granted_again(candidacy, recovered)
