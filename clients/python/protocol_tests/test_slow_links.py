"""A member behind a slow or distant link, in simulated time."""

import asyncio
import functools
import json
import math
import time
import unittest
from unittest import mock

import test_member  # noqa: F401 (makes the client importable)

# isort: split
import simulated_loop
from model_seeds import Seeds, Session, seed_address
from scripted_instance_seeds import InstanceSeeds
from slow_network import SlowNetwork, Stream
from test_conformance import OWN_ADDRESS
from test_instance_rules import web
from test_simulated import ModelSeedsTest

import coterie.aio
from coterie import wire

VIEW_BYTES = 200_000
NEIGHBOUR = "127.0.0.1:7001"


def on_slow_network(*versions, model=Seeds):
    """Runs a test against three seeds of each version."""

    def decorate(test):
        @functools.wraps(test)
        def run(self):
            for version in versions:
                with self.subTest(version=version):
                    self.seeds = model()
                    self.seeds.version, self.net = version, SlowNetwork(self.seeds)
                    if "a" not in self.seeds.logs:
                        self.play("log a seeds=1,2,3")
                    self.play("start 1,2,3 a")
                    simulated_loop.run(test(self), self.net.connect)

        return run

    return decorate


class SlowTest(ModelSeedsTest):
    def fill(self):
        self.play(f"commit a join=7002 tag=7002:{'x' * VIEW_BYTES}")

    def join(self, seeds="123", timeout=300):
        return coterie.aio.join(OWN_ADDRESS, seeds=map(seed_address, seeds), timeout=timeout)

    def assert_copies(self, count):
        self.assertEqual(round(self.net.down.carried / VIEW_BYTES), count)


class SessionTest(SlowTest):
    @on_slow_network(6, 7)
    async def test_joiner_downloads_the_view_once(self):
        self.fill()
        self.net.down.rate, self.net.down.delay = 4_000, 0.4
        async with await self.join() as member:
            await asyncio.sleep(10)
            self.assertEqual((len(member._extension.sync.trusted()), len(self.net.streams)), (3, 3))
            self.assert_copies(1)

    @on_slow_network(6, 7)
    async def test_slow_commit_causes_no_second_download(self):
        self.fill()
        self.net.down.rate, loop, register = 20_000, asyncio.get_running_loop(), Session.register
        with mock.patch.object(Session, "register", lambda *arguments: loop.call_later(5, register, *arguments)):
            async with await self.join() as member:
                await asyncio.sleep(30)
                self.assertEqual((len(member._extension.sync.trusted()), self.net.requests["REGISTER"]), (3, 2))
                self.assert_copies(1)

    @on_slow_network(6, 7)
    async def test_joiner_passes_a_seed_that_never_admits(self):
        register = Session.register
        with mock.patch.object(Session, "register", lambda it, *rest: it.seed.number == "1" or register(it, *rest)):
            async with await self.join(timeout=2.5) as member:
                await asyncio.sleep(20)
                self.assertEqual(len(member._extension.sync.trusted()), 3)

    @on_slow_network(7)
    async def test_download_at_the_minimum_rate_survives_a_pause(self):
        self.fill()
        self.play("commit a seeds=1")
        self.net.down.rate, loop = 1_024, asyncio.get_running_loop()
        loop.call_later(30, setattr, self.net.down, "rate", 0)
        loop.call_later(42, setattr, self.net.down, "rate", 1_024)
        async with await self.join("1"):
            self.assertEqual(len(self.net.streams), 1)

    @on_slow_network(7)
    async def test_trickling_or_stopped_download_is_closed(self):
        self.fill()
        for rate, seconds in ((300, 45), (0, 18)):
            self.net.down.rate, self.net.streams = 4_000, []
            joining = asyncio.create_task(self.join("1"))
            await asyncio.sleep(10)
            self.net.down.rate = rate
            await asyncio.sleep(seconds)
            self.assertTrue(self.net.streams[0].is_closed)
            self.net.down.rate = 1e9
            await (await joining).leave()

    @on_slow_network(7)
    async def test_timed_out_session_ends_with_close(self):
        async with await self.join("1"):
            self.play("deafen 1")
            await asyncio.sleep(8)
            self.assertEqual((self.net.streams[0].is_closed, self.net.requests["CLOSE"]), (True, 1))

    @on_slow_network(7)
    async def test_resumed_member_with_a_lease_replaces_only_a_silent_session(self):
        self.seeds.logs["a"].has_leases, self.net.down.delay = True, 0.15
        async with await coterie.aio.join(OWN_ADDRESS, seeds=map(seed_address, "123"), leases=True):
            await asyncio.sleep(2)
            self.play("deafen 1")
            asyncio.get_running_loop()._selector.now += 4
            await asyncio.sleep(0.5)
            self.assertEqual(sorted(stream.is_closed for stream in self.net.streams[:3]), [False, False, True])

    @on_slow_network(7)
    async def test_forced_ping_is_not_taken_for_a_pause(self):
        self.seeds.logs["a"].has_leases = True
        async with await coterie.aio.join(OWN_ADDRESS, seeds=map(seed_address, "123"), leases=True) as member:
            await asyncio.sleep(2)
            self.net.down.delay = 0.3
            for session in member._extension.sync.sessions():
                session.pinged_at = -math.inf
            member._extension.poll()
            await asyncio.sleep(2)
            self.assertEqual([stream.is_closed for stream in self.net.streams], [False] * 3)

    @on_slow_network(7)
    async def test_timeout_of_the_caller_ends_a_download(self):
        self.fill()
        self.net.down.rate, started_at = 4_000, time.monotonic()
        with self.assertRaisesRegex(coterie.DeadlineError, "within 20 s: .*still sending the view"):
            await self.join(timeout=20)
        self.assertEqual(round(time.monotonic() - started_at), 20)

    @on_slow_network(7)
    async def test_large_push_and_many_small_ones_keep_the_sessions(self):
        async with await self.join() as member:
            self.net.down.rate = 20_000
            self.fill()
            self.play(*[f"commit a tag=7002:{'y' * 900}"] * 100)
            await asyncio.sleep(60)
            self.assertEqual((member.view().epoch, len(self.net.streams)), (103, 3))

    @on_slow_network(6, 7)
    async def test_restart_of_one_seed_causes_no_download(self):
        self.fill()
        async with await self.join() as member:
            self.play("start 1 a")
            await asyncio.sleep(2)
            self.assertEqual(len(member._extension.sync.trusted()), 3)
            self.assert_copies(1)

    @on_slow_network(7)
    async def test_returning_member_downloads_only_the_changes_once(self):
        self.fill()
        async with await self.join() as member:
            self.net.down.rate = 20_000
            large = f"tag=7003:{'y' * VIEW_BYTES}"
            for entries, copies in (("join=7003", 0), ("die=6001", 0), (large, 1), (f"die=6001 {large}", 1)):
                self.net.down.carried = 0
                self.play("stop 1,2,3", f"commit a {entries}", "start 1,2,3 a")
                await asyncio.sleep(30)
                self.assertEqual((member.view().epoch, member.view().resets), (self.seeds.logs["a"].epoch, 0))
                self.assertEqual(len(member._extension.sync.trusted()), 3)
                self.assert_copies(copies)

    @on_slow_network(7)
    async def test_pushes_after_a_gap_cause_one_request(self):
        self.play("commit a seeds=1")
        async with await self.join("1") as member:
            self.net.down.rate = 4_000
            self.play("commit a join=7002 unsent", *["commit a tag=7002:db"] * 10)
            await asyncio.sleep(10)
            self.assertEqual((member.view().epoch, self.net.requests["CHANGES_SINCE"]), (12, 1))

    @on_slow_network(5, model=InstanceSeeds)
    async def test_slow_upload_of_a_record_is_not_repeated(self):
        async with await self.join("1") as member:
            self.net.up.rate = 2_000
            await asyncio.gather(*(member.register(web(str(it), tags=["a" * 8_000]), timeout=60) for it in range(8)))
            await asyncio.sleep(60)
            self.assertEqual((self.net.requests["SET_RECORD"], len(self.net.streams)), (1, 1))

    @on_slow_network(7)
    async def test_failing_registration_backs_off(self):
        with mock.patch.object(Session, "register", lambda it, *_: it.close()), self.assertRaises(TimeoutError):
            await self.join("1", timeout=60)
        self.assertIn(self.net.requests["REGISTER"], range(15, 33))


class LeaveTest(SlowTest):
    async def until_fetch(self):
        self.net.down.delay = 0.4
        self.net.requests.clear()
        deadline = time.monotonic() + 10
        while not self.net.requests["FETCH"]:
            self.assertLess(time.monotonic(), deadline)
            await asyncio.sleep(0.01)

    async def rejoin_until_fetch(self):
        member = await self.join()
        self.play("commit a die=6001")
        await self.until_fetch()
        return member

    async def assert_leave_takes(self, member, seconds):
        started_at = time.monotonic()
        await member.leave()
        self.assertAlmostEqual(time.monotonic() - started_at, seconds, delta=0.2)

    @on_slow_network(7)
    async def test_member_leaves_after_an_offered_admission(self):
        member = await self.rejoin_until_fetch()
        await member.leave()
        self.assertGreater(self.net.requests["LEAVE"], 0)

    @on_slow_network(7)
    async def test_end_of_the_event_loop_leaves_after_an_offered_admission(self):
        member = await self.rejoin_until_fetch()
        self.net.down.delay = 0.1
        for task in (tasks := list(member._tasks)):
            task.cancel()
        await asyncio.wait(tasks)
        self.assertGreater(self.net.requests["LEAVE"], 0)

    @on_slow_network(7)
    async def test_cancelled_join_leaves_after_an_offered_admission(self):
        joining = asyncio.create_task(self.join())
        await self.until_fetch()
        joining.cancel()
        with self.assertRaises(asyncio.CancelledError):
            await joining
        self.assertGreater(self.net.requests["LEAVE"], 0)

    @on_slow_network(7)
    async def test_leave_waits_two_seconds_for_the_admission_once(self):
        member = await self.join()
        with mock.patch.object(Session, "admit"):
            self.play("commit a die=6001")
            await self.until_fetch()
            await self.assert_leave_takes(member, 2)
            await self.assert_leave_takes(member, 0)

    @on_slow_network(7)
    async def test_removed_member_without_an_offer_stops_at_once(self):
        member = await self.join()
        with mock.patch.object(Session, "register"):
            self.play("commit a die=6001")
            await asyncio.sleep(2)
            await self.assert_leave_takes(member, 0)


class NeighbourTest(SlowTest):
    async def link(self, member):
        """Opens a link from a neighbour that has short timeouts, on a network of its own."""

        def on_request(request):
            if request["type"] == "PING":
                stream.answer(json.dumps({"type": "PONG", "nonce": request.get("nonce")}))

        self.play("commit a join=7001")
        stream = Stream(SlowNetwork(None), on_request)
        member._accept(stream.reader, stream)
        stream.answer(json.dumps({"type": "HELLO", **wire.place("", NEIGHBOUR)}))
        stream.answer(json.dumps({"type": "COTERIE_EXTEND"}))
        await asyncio.sleep(0.1)
        return stream

    @on_slow_network(7)
    async def test_large_broadcasts_pass_in_both_directions_without_suspicion(self):
        async with await self.join() as member:
            stream, messages = await self.link(member), member.messages()
            stream.network.down.rate = stream.network.up.rate = 8_000
            stream.answer(json.dumps({"type": "GOSSIP", "content": "x" * 300_000, **wire.place("origin_", NEIGHBOUR)}))
            self.assertEqual(len((await messages.next_or_missed(60)).content), 300_000)
            await member.broadcast("y" * 300_000)
            await asyncio.sleep(60)
            self.assertEqual((stream.network.requests["GOSSIP"], self.net.requests["HINT"]), (1, 0))
            self.assertFalse(stream.is_closed)

    def watch_dials(self, member):
        """Adds a member to dial if the only link stops counting, and returns the mock that records the dials."""

        async def dial(_address):
            await asyncio.sleep(1)

        patch = mock.patch("coterie.aio.LINKS", 1)
        patch.start()
        self.addCleanup(patch.stop)
        # A basic JSON link would never count.
        member._is_native = lambda _: True
        member._dial = mock.AsyncMock(side_effect=dial)
        self.play("commit a join=7002")
        return member._dial

    @on_slow_network(7)
    async def test_link_counts_only_while_its_upload_progresses(self):
        async with await self.join() as member:
            stream, dial = await self.link(member), self.watch_dials(member)
            stream.network.up.rate = 8_000
            await member.broadcast("y" * 600_000)
            await asyncio.sleep(30)
            dial.assert_not_called()
            stream.network.up.rate = 0
            await asyncio.sleep(7)
            dial.assert_called()
            self.assertFalse(stream.is_closed)

    @on_slow_network(7)
    async def test_hung_neighbour_is_replaced_although_pings_are_delivered(self):
        async with await self.join() as member:
            stream, dial = await self.link(member), self.watch_dials(member)
            stream.on_request = lambda _: None
            await asyncio.sleep(7)
            dial.assert_called()
            self.assertGreater(stream.network.requests["PING"], 2)
            self.assertFalse(stream.is_closed)
            await asyncio.sleep(15)
            self.assertEqual((stream.is_closed, stream.network.requests["CLOSE"]), (True, 1))

    @on_slow_network(7)
    async def test_trickling_stranger_is_closed(self):
        async with await self.join() as member:
            stream = Stream(SlowNetwork(None), None)
            member._accept(stream.reader, stream)
            stream.network.down.rate = 200
            stream.answer("x" * 100_000)
            await asyncio.sleep(20)
            self.assertTrue(stream.is_closed)

    @on_slow_network(7)
    async def test_distant_neighbour_is_suspected_only_when_silent(self):
        async with await self.join() as member:
            stream = await self.link(member)
            stream.network.down.delay = 0.4
            await asyncio.sleep(2)
            self.net.requests.clear()
            await asyncio.sleep(30)
            self.assertEqual(self.net.requests["HINT"], 0)
            stream.network.down.rate = 0
            await asyncio.sleep(1.5)
            self.assertEqual(self.net.requests["REPORT"], 1)

    @on_slow_network(7)
    async def test_reports_of_a_near_neighbour_start_early_and_back_off(self):
        async with await self.join() as member:
            stream = await self.link(member)
            await asyncio.sleep(2)
            stream.network.down.rate = 0
            for seconds, reports in ((0.56, 1), (10, 6)):
                await asyncio.sleep(seconds)
                self.assertEqual(self.net.requests["REPORT"], reports)

    @on_slow_network(7)
    async def test_juror_does_not_vote_on_a_member_that_is_newer_than_its_view(self):
        async with await self.join() as member:
            for incarnation, votes in ((2, 0), (1, 1)):
                await member._answer_jury(connection := mock.Mock(), NEIGHBOUR, incarnation)
                self.assertEqual(connection.say.call_count, votes)


class ProbeTest(unittest.TestCase):
    def test_each_round_trip_of_a_probe_has_its_own_timeout(self):
        open_connection = wire.Connection.open

        async def probe(delays, is_alive):
            async def connect(*_):
                return await asyncio.sleep(delays[0], mock.Mock())

            async def handshake(*_):
                stream = Stream(SlowNetwork(None), lambda _: stream.answer('{"type": "PONG"}'))
                stream.network.down.delay = delays[2]
                return await asyncio.sleep(delays[1], (stream.reader, stream))

            member = coterie.aio.Member([seed_address(1)], None)
            member.address, member._is_native = OWN_ADDRESS, lambda _: True
            with (
                mock.patch.object(wire.Connection, "open", open_connection),
                mock.patch("coterie.sockets.connect", connect),
                mock.patch("coterie.streams.outbound", handshake),
            ):
                self.assertEqual(await member._lives(NEIGHBOUR), is_alive, delays)

        simulated_loop.run(probe((0.4, 0.4, 0.4), True), None)
        for delays in ((0.7, 0, 0), (0, 0.7, 0), (0, 0, 0.7)):
            simulated_loop.run(probe(delays, False), None)
