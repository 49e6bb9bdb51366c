"""A call that waits lets other code run, and ends on Ctrl-C, on the kill of its greenlet and on a cancellation."""

import asyncio
import signal
import time

from nodes import DEADLINE
from support import ClusterTest, first, wait_until

import coterie
import coterie.aio


class EndTest(ClusterTest):
    # The lease is so long that no stall of the machine ends it.
    seed_options = ("--lease", "60s")

    def assert_all_calls_end(self, mode):
        worker = self.scenario(mode, "waiting_worker.py")
        outcomes = worker.read()
        self.assertIn("campaign", outcomes)
        self.assertEqual(outcomes, dict.fromkeys(outcomes, "ended"))
        self.assert_clean_exit(worker)

    def test_calls_release_the_gil_and_end_on_ctrl_c(self):
        self.assert_all_calls_end("signal")

    def test_calls_yield_to_the_greenlets_of_gevent(self):
        self.assert_all_calls_end("gevent")

    def test_calls_yield_to_the_greenlets_of_eventlet(self):
        self.assert_all_calls_end("eventlet")

    def test_calls_end_on_a_cancellation(self):
        self.assert_all_calls_end("asyncio")

    def test_interrupted_campaign_gives_up_its_place(self):
        leadership, other = self.join().election("interrupted").campaign(DEADLINE), self.remote()
        before = other.ask("member.set_tags({'role': 'next'})")
        other.send('error_of(member.election("interrupted").campaign)')
        wait_until(lambda: self.nodes.applied() > before, "the campaign")
        other.process.send_signal(signal.SIGINT)
        self.assertEqual(other.read(), "KeyboardInterrupt: ")
        leadership.resign()
        self.assertTrue(self.join().election("interrupted").campaign(DEADLINE).is_leader())


class RaceTest(ClusterTest):
    """A result arrives while the event loop is blocked. The loop then runs a few steps before the cancellation."""

    def race(self, story):
        async def run():
            async with await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE) as member:
                for steps in range(5):
                    await story(member, steps)

        asyncio.run(run())

    async def cancel(self, task, steps):
        """Returns the task's result, or None if the cancellation has won."""
        # Nothing shows when the member's thread has delivered the result. A late one only tests another order.
        time.sleep(0.05)
        for _ in range(steps):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task], timeout=DEADLINE)
        return None if task.cancelled() else task.result()

    def test_cancelled_campaign_keeps_no_leadership(self):
        election = self.watcher.election("race")

        async def story(member, steps):
            held = election.campaign(DEADLINE)
            wait_until(lambda: self.nodes.applied() >= held.token, "the first seed to follow")
            task = asyncio.ensure_future(member.election("race").campaign())
            await asyncio.to_thread(wait_until, lambda: self.nodes.applied() > held.token, "the campaign")
            held.resign()
            first(it for it in election.watch() if it and it.id == member.id())
            if leadership := await self.cancel(task, steps):
                await leadership.resign()
            await asyncio.to_thread(wait_until, lambda: election.leader() is None, "the resignation")

        self.race(story)

    def test_cancelled_read_loses_no_message(self):
        async def story(member, steps):
            reader, control = member.messages(), member.messages()
            task = asyncio.ensure_future(anext(reader))
            await asyncio.sleep(0.01)
            self.watcher.broadcast(f"after {steps} steps", DEADLINE)
            message = await self.cancel(task, steps) or await reader.next_or_missed(DEADLINE)
            self.assertEqual(message, await control.next_or_missed(DEADLINE))

        self.race(story)

    def test_cancelled_read_loses_no_shard(self):
        async def story(member, steps):
            with self.watcher.shard_group(f"race-{steps}", 1).join(DEADLINE) as first_candidacy:
                held = first_candidacy.next(DEADLINE)
                candidacy = await member.shard_group(f"race-{steps}", 1).join(DEADLINE)
                task = asyncio.ensure_future(candidacy.next())
                await asyncio.sleep(0.01)
            held.release()
            with self.watcher.shard_group(f"race-{steps}", 1).watch(DEADLINE) as watch:
                first(it for it in watch if it.shards_of(member.id()))
            async with await self.cancel(task, steps) or await candidacy.next(DEADLINE) as shard:
                self.assertTrue(shard.is_owner())
            await candidacy.withdraw(DEADLINE)

        self.race(story)

    def test_cancelled_join_leaves_no_member(self):
        async def story(_, steps):
            tags = {"race": str(steps)}
            task = asyncio.ensure_future(coterie.aio.join(seeds=self.nodes.seeds, tags=tags))
            await asyncio.sleep(0)
            own = first(it.member for it in self.changes if it.view.tags_of(it.member) == tags)
            if member := await self.cancel(task, steps):
                await member.leave()
            self.assertEqual((await asyncio.to_thread(self.end_of, own)).what, "left")

        self.race(story)
