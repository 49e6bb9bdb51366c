"""Every wait of the client ends when the other side is silent."""

import asyncio
import socket
import threading
from unittest import mock

from support import FaultTest, Proxy, ScriptedSeed, Server, own_id, until, within_deadline
from test_member import DEADLINE

import coterie
import coterie.aio
from coterie import wire

UNREACHABLE = "127.0.0.1:1"


class SessionTest(FaultTest):
    async def test_dead_session_is_replaced(self):
        self.set("session.LIST_TIMEOUT", 0.5)
        nodes = self.nodes(1)
        proxy = await self.start(Proxy(nodes.seeds[0]))
        member = await self.join([proxy.address])
        before = own_id(member)
        proxy.black_hole()
        other = await self.join(nodes.seeds)
        await until(lambda: own_id(other) in member.view(), "the join to appear in the view")
        self.assertEqual(own_id(member), before)

    async def test_unanswered_registration_is_repeated(self):
        self.set("session.REGISTER_TIMEOUT", 0.2)
        seed = await self.start(ScriptedSeed())
        seed.registration = None
        joining = asyncio.create_task(self.join([seed.address]))
        await until(lambda: seed.lives, "the first registration")
        seed.registration = {"status": "ok"}
        await joining

    async def test_invalid_answer_does_not_end_retries(self):
        seed = await self.start(ScriptedSeed())
        seed.registration = {}
        joining = asyncio.create_task(self.join([seed.address]))
        await until(lambda: seed.lives, "the first registration")
        seed.registration = {"status": "ok"}
        await joining


class JoinTimeoutTest(FaultTest):
    async def test_timeout_covers_name_resolution(self):
        resolve, release, lookups = socket.getaddrinfo, threading.Event(), []
        self.addCleanup(release.set)

        def hang(host, *arguments, **options):
            if not options.get("flags"):
                lookups.append(host)
                release.wait()
            return resolve(host, *arguments, **options)

        with mock.patch("socket.getaddrinfo", hang):
            for _ in range(3):
                with self.assertRaisesRegex(TimeoutError, "localhost:0 was not resolved"):
                    await within_deadline(coterie.aio.join("localhost:0", seeds=[UNREACHABLE], timeout=0.1))
            await until(lambda: lookups, "the lookup")
        self.assertEqual(lookups, ["localhost"], "the retries share the lookup that hangs")


class LinkTest(FaultTest):
    async def connect(self, member):
        reader, writer = await asyncio.open_connection(*wire.split(member.address))
        self.addCleanup(writer.close)
        return wire.Connection(reader, writer), writer

    async def test_silent_neighbour_is_dialled_again(self):
        self.set("keepalive.PING_AFTER", 0.1)
        self.set("keepalive.SILENCE_TIMEOUT", 0.1)
        neighbour = await self.start(Server())
        seed = await self.start(ScriptedSeed(others={neighbour.address: 1}))
        await self.join([seed.address])
        # The second connection is the probe that follows a lost link.
        await until(lambda: len(neighbour.writers) >= 3, "a new link")

    async def test_idle_neighbour_is_pinged_and_kept(self):
        self.set("keepalive.PING_AFTER", 0.1)
        seed = await self.start(ScriptedSeed())
        link, _ = await self.connect(await self.join([seed.address]))
        link.say("HELLO", wire.place("", UNREACHABLE))
        self.assertEqual((await within_deadline(link.hear()))["op"], "begin")
        for _ in range(3):
            self.assertEqual((await within_deadline(link.hear()))["type"], "PING")
            link.say("PONG", wire.place("from_", UNREACHABLE))

    async def test_inbound_connection_without_frame_is_closed(self):
        self.set("keepalive.SILENCE_TIMEOUT", 0.1)
        seed = await self.start(ScriptedSeed())
        member = await self.join([seed.address])
        for sent in (b"", b"\0\0\0\x10{"):
            connection, writer = await self.connect(member)
            writer.write(sent)
            self.assertIsNone(await within_deadline(connection.hear()))

    async def test_inbound_tls_handshake_times_out(self):
        self.set("aio.HANDSHAKE_TIMEOUT", 1.0)
        nodes = self.nodes(1, is_secure=True)
        connection, _ = await self.connect(await self.join(nodes.seeds, token=nodes.token))
        self.assertIsNone(await within_deadline(connection.hear()))

    async def test_close_releases_socket_with_unsent_data(self):
        self.set("wire.CLOSE_TIMEOUT", 0.1)
        connection, writer = await self.connect(await self.start(Server()))
        own = writer.get_extra_info("socket")
        own.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        while writer.transport.get_write_buffer_size() < 4 << 20:
            connection.say("GOSSIP", content="x" * (1 << 20))
        connection.close()
        await until(lambda: own.fileno() == -1, "the socket to close")


class BlockingApiTest(FaultTest):
    async def blocking_member(self):
        seed = await self.start(ScriptedSeed())
        member = await asyncio.to_thread(coterie.join, seeds=[seed.address], timeout=DEADLINE)
        self.addCleanup(member.leave)
        return member

    async def in_thread(self, work):
        """Returns the result of `work`, which runs in a daemon thread so that a hang cannot block the exit."""
        results = []
        thread = threading.Thread(target=lambda: results.append(work()), daemon=True)
        thread.start()
        await until(lambda: not thread.is_alive(), "a blocking call")
        self.assertTrue(results, "the call raised an error")
        return results[0]

    async def test_leave_returns_while_loop_is_blocked(self):
        self.set("loop_thread.STOP_TIMEOUT", 0.1)
        member = await self.blocking_member()
        release = threading.Event()
        self.addCleanup(release.set)
        member._loop.call_soon_threadsafe(release.wait)
        await self.in_thread(member.leave)
        release.set()
        await until(member._loop.is_closed, "the thread to finish")
