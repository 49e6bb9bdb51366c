"""Broadcasts among Python members and Rust peers."""

import asyncio

from nodes import DEADLINE
from support import FaultTest, first, until

import coterie
from coterie import Missed

LARGEST = bytes(range(256)) * 4096


async def contents(reader, count):
    return [getattr(item := await reader.next_or_missed(DEADLINE), "content", item) for _ in range(count)]


class BroadcastTest(FaultTest):
    is_secure = False

    def setUp(self):
        self.cluster = self.nodes(1, self.is_secure)
        self.options = {"seeds": self.cluster.seeds, "token": self.cluster.token}

    async def test_largest_payload_is_missed_as_text_and_arrives_as_bytes(self):
        self.cluster.peer()
        sender, receiver = await self.join(**self.options), await self.join(**self.options)
        text, binary = receiver.messages(), receiver.messages(binary=True)
        await until(lambda: len(sender.view()) == len(receiver.view()) == 3, "the views")
        with self.assertNoLogs("coterie", "WARNING"):
            await sender.broadcast(LARGEST)
            await sender.leave()
        self.assertEqual(await contents(text, 1), [Missed(1)])
        self.assertTrue(await contents(binary, 1) == [LARGEST])

    async def test_end_of_asyncio_run_flushes_to_blocking_reader(self):
        member = await asyncio.to_thread(coterie.join, **self.options, timeout=DEADLINE)
        self.addCleanup(member.leave)
        reader = member.messages(binary=True)
        worker = self.start(
            "-c",
            "import asyncio, coterie.aio\n"
            f"async def main(): await (await coterie.aio.join(**{self.options!r})).broadcast(b'\\xff')\n"
            "asyncio.run(main())",
        )
        self.assertEqual(await asyncio.to_thread(worker.finish), (0, ""))
        self.assertEqual(reader.next_or_missed(DEADLINE).content, b"\xff")
        self.assertRaises(coterie.DeadlineError, reader.next_or_missed, 0.01)
        member.leave()
        self.assertIsNone(reader.next_or_missed())

    async def test_loop_of_broadcasts_lets_other_tasks_run(self):
        member, other_work = await self.join(**self.options), asyncio.Event()
        asyncio.get_running_loop().call_soon(other_work.set)
        for _ in range(1_000):
            await member.broadcast("hello")
        self.assertTrue(other_work.is_set())

    def test_rejoin_raises_notice_and_repeats_nothing(self):
        with coterie.join(**self.options, timeout=DEADLINE) as other:
            member, answers = self.remote(**self.options), other.messages()
            member.ask("(reader := member.messages())")
            other.broadcast("before", DEADLINE)
            self.assertEqual(member.ask("reader.next_or_missed().content"), "before")
            member.remove_and_rejoin(other)
            self.assertEqual(member.ask("type(reader.next_or_missed()).__name__"), "Missed")
            other.broadcast("after", DEADLINE)
            member.ask('member.broadcast("back")')
            self.assertEqual((member.ask("next(reader).content"), first(answers).content), ("after", "back"))


class SecureBroadcastTest(BroadcastTest):
    is_secure = True
