"""A member's background work survives exceptions, invalid frames and the end of the main thread."""

import asyncio
import json
import socket
import time
from unittest import mock

from support import FaultTest, ScriptedSeed, Server, until, within_deadline

from coterie import wire


def fail_once(target, name):
    """Makes the next call of a method raise an exception that the client does not expect."""
    original = getattr(target, name)

    def fail(*_, **__):
        setattr(target, name, original)
        raise RuntimeError(f"{name} failed")

    setattr(target, name, fail)


def named(server):
    return f"localhost:{wire.split(server.address)[1]}"


class Neighbour(Server):
    """Records the types of the messages that it receives, and answers none."""

    def __init__(self):
        self.kinds = []

    async def serve(self, reader, writer):
        connection = wire.Connection(reader, writer)
        while (message := await connection.hear()) is not None:
            self.kinds.append(message["type"])


class BackgroundTest(FaultTest):
    def setUp(self):
        super().setUp()
        self.set("tasks.RESTART_DELAY", 0.05)

    async def logged(self, logs, text):
        await until(lambda: any(text in line and "Traceback" in line for line in logs.output), f"the log of {text}")

    async def link(self, member, *payloads):
        """Opens a link to the member, sends the payloads, and waits until the member has dropped the link."""
        reader, writer = await asyncio.open_connection(*wire.split(member.address))
        self.addCleanup(writer.close)
        connection = wire.Connection(reader, writer)
        connection.say("HELLO", wire.place("", "127.0.0.1:1"))
        await until(lambda: "127.0.0.1:1" in member._links, "the link")
        for payload in payloads:
            writer.write(len(payload).to_bytes(4, "big") + payload)
        await until(lambda: "127.0.0.1:1" not in member._links, "the end of the link")
        self.assertEqual((await within_deadline(connection.hear()))["op"], "begin")
        self.assertIsNone(await within_deadline(connection.hear()))

    def gossip(self, **fields):
        message = {"type": "GOSSIP", **wire.place("origin_", "127.0.0.1:1"), "content": "", "incarnation": 1}
        return json.dumps({**message, **fields}).encode()

    async def test_session_reconnects_after_exception(self):
        seed = await self.start(ScriptedSeed())
        member = await self.join([seed.address])
        with self.assertLogs("coterie", "ERROR") as logs:
            fail_once(member, "_on_session")
            await until(lambda: len(seed.lives) > 1, "another registration")
            await self.logged(logs, "_on_session failed")

    async def test_view_is_polled_after_exception(self):
        seed = await self.start(ScriptedSeed())
        member = await self.join([seed.address])
        with self.assertLogs("coterie", "ERROR") as logs:
            fail_once(member, "_check_deadlines")
            await self.logged(logs, "_check_deadlines failed")
        await seed.polled(2)

    async def test_neighbour_is_dialled_after_exception(self):
        for method in ("_connect", "_link"):
            with self.subTest(method), self.assertLogs("coterie", "ERROR") as logs:
                seed, neighbour = await self.start(ScriptedSeed()), await self.start(Neighbour())
                member = await self.join([seed.address])
                fail_once(member, method)
                seed.others, seed.epoch = {neighbour.address: 11}, 11
                await self.logged(logs, f"{method} failed")
                await until(lambda member=member: member._links, "the link")
                await neighbour.stop()
                await until(lambda member=member: len(member._open) == 1, "the end of every connection but the seed's")

    async def test_neighbour_is_pinged_after_exception(self):
        self.set("keepalive.PING_AFTER", 600.0)
        self.set("aio.SETTLE_TIMEOUT", 0.0)
        neighbour = await self.start(Neighbour())
        member = await self.join([(await self.start(ScriptedSeed(others={neighbour.address: 1}))).address])
        with self.assertLogs("coterie", "ERROR") as logs:
            member._idle_time = lambda _: 0.01
            fail_once(member, "_idle_time")
            await self.logged(logs, "_idle_time failed")
        # The first ping belongs to the handshake.
        await until(lambda: neighbour.kinds.count("PING") > 1, "a ping")

    async def test_timer_runs_after_exception(self):
        member = await self.join([(await self.start(ScriptedSeed())).address])
        sync = member._extension.sync
        sync.poll = poll = mock.Mock(side_effect=lambda: time.monotonic() + 0.01)
        with self.assertLogs("coterie", "ERROR") as logs:
            fail_once(sync, "poll")
            member._extension.poll_soon()
            await self.logged(logs, "poll failed")
        await until(lambda: poll.call_count > 3, "the timer")

    async def test_link_is_dropped_after_exception(self):
        member = await self.join([(await self.start(ScriptedSeed())).address])
        with self.assertLogs("coterie", "ERROR") as logs:
            fail_once(member._gossip, "handle_basic")
            await self.link(member, self.gossip())
            await self.logged(logs, "handle_basic failed")

    async def test_invalid_frame_drops_only_its_link(self):
        member = await self.join([(await self.start(ScriptedSeed())).address])
        payloads = {
            "content is a number": self.gossip(content=1),
            "negative sequence": self.gossip(seq=-1),
            "invalid Unicode": self.gossip(via="\ud800"),
            "deep nesting": b"[" * 200_000,
        }
        for name, payload in payloads.items():
            with self.subTest(name), self.assertNoLogs("coterie", "ERROR"):
                await self.link(member, payload)
                self.assertEqual(member._gossip.recent.get(), [])

    async def test_name_is_resolved_when_no_thread_can_start(self):
        seed = await self.start(ScriptedSeed())
        with mock.patch("threading.Thread.start", side_effect=RuntimeError("can't start new thread")):
            await self.join([named(seed)])

    async def test_failed_lookup_is_repeated(self):
        seed, resolve, failures = await self.start(ScriptedSeed()), socket.getaddrinfo, [socket.gaierror("no answer")]

        def fail_first(host, *arguments, **options):
            if failures and not options.get("flags"):
                raise failures.pop()
            return resolve(host, *arguments, **options)

        with mock.patch("socket.getaddrinfo", fail_first):
            await self.join([named(seed)])
        self.assertEqual(failures, [])
