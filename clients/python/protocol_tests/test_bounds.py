"""The limits on what a member keeps in memory."""

import asyncio
import unittest
from unittest import mock

import test_member  # noqa: F401 (makes the client importable)

# isort: split
from fuzz_targets import Pipe
from model_seeds import Seeds, seed_address
from test_conformance import OWN_ADDRESS
from test_simulated import simulated

import coterie.aio
from coterie import Change, MemberId, View, backlog, feed, push_parser, push_session, steps, wire


class BoundsTest(unittest.TestCase):
    def setUp(self):
        self.seeds = Seeds()

    async def start(self):
        self.seeds.run("log", ["a"], {"seeds": "1"})
        self.seeds.run("start", ["1", "a"], {})
        return await coterie.aio.join(OWN_ADDRESS, seeds=[seed_address(1)])

    @simulated
    async def test_reader_keeps_fewer_changes_if_their_views_are_large(self):
        member = MemberId(OWN_ADDRESS, 1)
        for value, kept in (("a", 1_000), ("a" * (1 << 20), 64)):
            changes = feed.Feed()
            reader = changes.read()
            for epoch in range(1_100):
                view = View(epoch, {OWN_ADDRESS: member}, tags={OWN_ADDRESS: {"key": value}})
                changes.tell([Change("updated", member, view)])
            first = await anext(reader)
            self.assertEqual((first.missed, first.view.epoch), (1_100 - kept,) * 2)

    @simulated
    async def test_full_backlog_stops_reading(self):
        connection = mock.Mock(read_frame=mock.AsyncMock(side_effect=[bytes(1 << 20)] * 33 + [None]))
        frames = backlog.Backlog()
        reading = asyncio.create_task(frames.fill(connection, steps.Pacer(), lambda: False, None))
        await asyncio.sleep(1)
        self.assertEqual(len(frames), 32)
        frames.pop()
        frames.pop()
        await reading
        self.assertEqual(len(frames), 31)

    @simulated
    async def test_parsed_pushes_are_bounded_in_bytes_and_age(self):
        parser = push_parser.PushParser()
        for epoch in range(6):
            steps.finish(parser.parse(wire.encode({"epoch": epoch, "more": False, "text": "a" * (1 << 20)})))
        self.assertEqual(len(parser._kept), 3)
        await asyncio.sleep(6)
        steps.finish(parser.parse(b"{}"))
        self.assertFalse(parser._kept)

    def test_parts_of_each_message_are_bounded(self):
        session = push_session.PushSession(seed_address(1), None, OWN_ADDRESS, {"life": 1}, dict)
        for more in [True] * 63 + [False] + [True] * 64:
            session.assemble({"more": more}, 1 << 20)
        with self.assertRaisesRegex(ValueError, "parts of a message exceed"):
            session.assemble({"more": True}, 1)

    def test_received_address_is_bounded(self):
        with self.assertRaisesRegex(ValueError, "the limit is 260"):
            wire.at({"ip": "a." * 200, "port": 1})

    @simulated
    async def test_new_connection_replaces_the_longest_silent_one(self):
        async with await self.start() as member:
            pipes = [Pipe() for _ in range(coterie.aio.CONNECTIONS_MAX + 2)]
            for pipe in pipes:
                member._accept(pipe.reader, pipe)
            self.assertEqual([it for it in pipes if it.is_closed], pipes[:2])
            await asyncio.sleep(0)

    @simulated
    async def test_probes_for_juries_are_bounded(self):
        async with await self.start() as member:
            connection, request = mock.Mock(), {"type": "SUSPECT_REQUEST", **wire.place("suspect_", OWN_ADDRESS)}
            for answers in (256, 512):
                for _ in range(300):
                    member._on_link(connection, None, request)
                await asyncio.sleep(1)
                self.assertEqual(connection.say.call_count, answers)

    @simulated
    async def test_forgotten_seeds_leave_no_state(self):
        async with await self.start() as member:
            with mock.patch("coterie.seed_table.SEEDS_MAX", 2):
                for number in range(2, 10):
                    self.seeds.run("start", [str(number), "a"], {})
                    self.seeds.run("commit", ["a", f"seeds=1,{number}"], {})
                    await asyncio.sleep(2)
                    self.seeds.run("stop", [str(number)], {})
                    await asyncio.sleep(2)
            self.assertEqual({*member._problems, *member._extension._is_extended}, set(map(seed_address, "1789")))
