"""Every wait of the client ends when the other side is silent."""

import asyncio
import signal
import threading

from nodes import DEADLINE
from support import FaultTest, until, wait_until

import coterie


class SilenceTest(FaultTest):
    async def test_view_age_grows_only_while_seeds_are_silent(self):
        nodes = self.nodes(1)
        member, (seed,) = await self.join(nodes.seeds), nodes.running
        with self.assert_warns(f"no seed with a quorum .*{nodes.seeds[0]}"):
            seed.send_signal(signal.SIGSTOP)
            await until(lambda: member.view_age() > 3, "a stale view")
        seed.send_signal(signal.SIGCONT)
        await until(lambda: member.view_age() < 1, "a current view")

    def test_error_names_problem_of_each_seed(self):
        nodes = self.nodes(3)
        coterie.join(seeds=nodes.seeds, timeout=DEADLINE).leave()
        nodes.kill(nodes.running[0])
        nodes.running[1].send_signal(signal.SIGSTOP)
        with self.assertRaises(coterie.DeadlineError) as raised:
            coterie.join(seeds=nodes.seeds, timeout=8)
        refusing, silent, _ = nodes.seeds
        is_silent = f"{silent} (timed out: it )?accepts connections but does not answer"
        for text in ("failed to join within 8s", f"{refusing} refused", is_silent):
            self.assertRegex(str(raised.exception), text)
        self.assertIsInstance(raised.exception, TimeoutError)
        self.assertIsInstance(raised.exception, asyncio.TimeoutError)


class TimeoutTest(FaultTest):
    def test_member_warns_unless_it_has_the_timeouts_of_the_seeds(self):
        for name, value, text in (("failure_timeout", 4, "4s"), ("network", "wan", "wan")):
            seeds = self.nodes(1, seed_options=(f"--{name.replace('_', '-')}", text)).seeds
            matching, other = self.remote(seeds=seeds, **{name: value}), self.remote(seeds=seeds)
            wait_until(lambda it=other: "session timeout" in str(it.ask("lines")), "the warning")
            self.assertNotIn("session timeout", str(matching.ask("lines")))

    async def test_invalid_timeouts_are_rejected(self):
        seeds = self.nodes(1).seeds
        for name, value in (("network", "fast"), ("failure_timeout", 61), ("failure_timeout", "4s")):
            with self.assertRaisesRegex(ValueError, f"invalid {name}"):
                await self.join(seeds, **{name: value})


class BlockingApiTest(FaultTest):
    async def in_thread(self, work):
        """Returns the result of `work`, which runs in a daemon thread so that a hang cannot block the exit."""
        results = []
        thread = threading.Thread(target=lambda: results.append(work()), daemon=True)
        thread.start()
        await until(lambda: not thread.is_alive(), "a blocking call")
        self.assertTrue(results, "the call raised an error")
        return results[0]

    async def test_iterators_end_when_member_leaves(self):
        member = await asyncio.to_thread(coterie.join, seeds=self.nodes(1).seeds, timeout=DEADLINE)
        self.addCleanup(member.leave)
        waiting, late = member.changes(), member.messages()
        reading = asyncio.create_task(self.in_thread(lambda: list(waiting)))
        await asyncio.sleep(0)
        await asyncio.gather(self.in_thread(member.leave), self.in_thread(member.leave))
        self.assertEqual(await reading, [])
        self.assertEqual(await self.in_thread(lambda: list(late)), [])
        with self.assertRaisesRegex(RuntimeError, "the member has left"):
            member.broadcast("hello")
