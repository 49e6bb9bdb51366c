"""Failing and stopped work against real seeds."""

import collections
import contextlib
import threading

from nodes import DEADLINE
from support import ClusterTest, FaultTest, until, wait_until

UNCAUGHT = """
import sys, coterie
member = coterie.join(seeds=sys.argv[2:], timeout=30)
member.shard_group(sys.argv[1], 1).join(30)
raise OSError("the work failed")
"""


class BlockingTest(ClusterTest):
    # The lease is so long that no stall of the machine ends it.
    seed_options = ("--lease", "60s")

    def ask(self, *command):
        return self.nodes.ask(*command, "--config", str(self.nodes.config))

    def is_listed(self, group):
        """Returns whether the peer's seed lists a group, once it has no candidate."""

        def find():
            return [it for it in self.get("/v1/shard-groups")["groups"] if it["group"] == group]

        wait_until(lambda: not any(it["candidates"] for it in find()), "the end of the candidacy")
        return bool(find())

    def test_shards_of_a_failing_worker_move_and_return(self):
        is_broken, grants = threading.Event(), collections.Counter()

        def work(shard):
            with contextlib.suppress(OSError), shard:
                while not shard.release_requested(0.01):
                    if shard.id == sick.id() and is_broken.is_set():
                        grants[shard.index] += 1
                        raise OSError

        def take_shards(candidacy):
            for shard in candidacy:
                threading.Thread(target=work, args=(shard,)).start()

        sick, healthy = self.join(), self.join()
        for member in (sick, healthy):
            threading.Thread(target=take_shards, args=(member.shard_group("moving", 4).join(DEADLINE),)).start()
        with self.watcher.shard_group("moving", 4).watch(DEADLINE) as watch:
            wait_until(lambda: len(watch.current().shards_of(healthy.id())) == 2, "the balance")
            with self.assert_warns(r"SHARD_FAILING .*moving"):
                is_broken.set()
                wait_until(lambda: len(watch.current().shards_of(healthy.id())) == 4, "the move")
            is_broken.clear()
            wait_until(lambda: len(watch.current().shards_of(sick.id())) == 2, "the return")
        # Ten grants would need pauses of more than `DEADLINE` in total.
        self.assertEqual([5 <= count < 10 for count in grants.values()], [True, True])

    def claims(self, subject, cause):
        """Returns the claim of each entry in the history of `subject` that has this kind of cause."""
        events = self.get(f"/v1/history?{subject}")["events"]
        return list({it["epoch"]: it.get("claim") for it in events if it["cause"]["kind"] == cause}.values())

    def test_slow_exceptions_and_reports_move_the_shard(self):
        healthy, broken = (self.join().shard_group("slow", 2).join(DEADLINE) for _ in range(2))
        broken.next(DEADLINE).release()
        for attempt in range(5):
            with contextlib.suppress(TimeoutError), broken.next(DEADLINE) as shard:
                self.assertFalse(shard.release_requested(5.1))
                if attempt % 2:
                    raise TimeoutError
                shard.fail()
        with healthy.next(DEADLINE), healthy.next(DEADLINE):
            # The first release is that of the healthy worker, on request.
            expected = [None, *["its work has failed"] * 5]
            wait_until(lambda: self.claims("shard_group=slow", "released")[1:] == expected, "the claims")

    def test_reported_failure_ends_the_leadership(self):
        with self.join().election("reported").campaign(DEADLINE) as leadership:
            leadership.fail()
            self.assertFalse(leadership.is_leader())
        wait_until(lambda: self.claims("election=reported", "failed") == ["its work has failed"], "the failure")

    def test_group_stays_listed_only_after_an_error(self):
        for number, (error, is_failure) in enumerate([(OSError, True), (KeyboardInterrupt, False)]):
            with self.assertRaises(error), self.join().shard_group(f"candidacy-{number}", 1).join(DEADLINE):
                raise error
            self.assertEqual(self.is_listed(f"candidacy-{number}"), is_failure)
            with self.assertRaises(error), self.join() as member:
                own = member.id()
                member.shard_group(f"member-{number}", 1).join(DEADLINE)
                raise error
            self.assertEqual((self.end_of(own).what, self.is_listed(f"member-{number}")), ("left", is_failure))

    def test_uncaught_exception_is_reported_at_the_exit(self):
        status, errors = self.start("-c", UNCAUGHT, "uncaught", *self.nodes.seeds).finish()
        self.assertEqual((status, errors.splitlines()[-1]), (1, "OSError: the work failed"))
        self.assertTrue(self.is_listed("uncaught"))

    def test_election_stays_listed_only_after_an_error(self):
        for name, error in (("interrupted", KeyboardInterrupt), ("crashed", OSError)):
            with self.assertRaises(error), self.join() as member, member.election(name).campaign(DEADLINE):
                raise error
        wait_until(lambda: "crashed leader=none" in self.ask("elections"), "the stopped election")
        self.assertNotIn("interrupted", self.ask("elections"))


class AsyncioTest(FaultTest):
    async def test_accepted_candidacy_returns_after_another_shard_count(self):
        nodes = self.nodes(1)
        member, stray = await self.join(nodes.seeds), await self.join(nodes.seeds)
        candidacy = await member.shard_group("jobs", 1).join(DEADLINE)
        async with await member.shard_group("jobs", 1).watch(DEADLINE) as watch:
            await until(lambda: watch.current().shard_owner(0), "the grant")
            await member.set_draining(True, DEADLINE)
            await until(lambda: not watch.current().shard_owner(0), "the hand-over")
        other = await stray.shard_group("jobs", 2).join(DEADLINE)
        with self.assert_warns("has 2 shards, but this member expects 1"):
            await member.set_draining(False, DEADLINE)
        await other.withdraw(DEADLINE)
        async with await candidacy.next(DEADLINE) as shard:
            self.assertEqual(shard.id, member.id())
