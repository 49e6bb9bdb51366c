"""Broadcasts on real sockets, with scripted neighbours, other Python members and Rust peers."""

import asyncio
import shutil
import socket
import ssl
import sys
import tempfile
from unittest import mock

import stalls
from support import FaultTest, ScriptedSeed, Server, Worker, until, within_deadline
from test_member import DEADLINE, ROOT

from coterie import MemberId, Missed, keepalive, signing, wire
from coterie.gossip import frames
from coterie.gossip.frames import Entry, Head, Rumor
from coterie.gossip.sequences import Span

OTHER = MemberId("127.0.0.1:1", 1)
LARGEST = bytes(range(256)) * 4096


async def hear(connection, kind):
    """Returns the messages up to the first of this type or operation, or up to the connection's end."""
    heard = []
    while (message := await asyncio.wait_for(connection.hear(), DEADLINE)) is not None:
        heard.append(message)
        if kind in (message["type"], message.get("op")):
            break
    return heard


async def contents(reader, count):
    return [getattr(item := await reader.next_or_missed(DEADLINE), "content", item) for _ in range(count)]


async def synced(member):
    await until(lambda: any(link.syncs for link in member._links.values()), "the exchange to begin")


class ScriptedNeighbourTest(FaultTest):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.set("aio.SETTLE_TIMEOUT", 0)
        self.set("aio.LINKS", 0)
        self.seed = await self.start(ScriptedSeed(others={OTHER.address: 1}))
        with mock.patch.dict(sys.modules, {"coterie.run_key": None}):
            self.member = await self.join([self.seed.address])
        # The scripted neighbours confirm nothing.
        self.addCleanup(lambda: self.member._gossip.core.own.handle_confirmed(frames.NUMBER_MAX))

    async def link(self, address=OTHER.address, begins=True):
        connection = await wire.Connection.open(self.member.address, DEADLINE)
        self.addCleanup(connection.close)
        connection.say("HELLO", wire.place("", address))
        await hear(connection, "begin")
        if begins:
            connection.say(frames.SYNC, op="begin")
            await until(lambda: self.member._links[address].syncs, "the exchange to begin")
        return connection

    async def test_loss_is_logged_and_wakes_reader(self):
        self.set("gossip.origins.REPAIR_TIME", 0.01)
        reader, link = self.member.messages(), await self.link()
        with self.assertLogs("coterie", "WARNING") as logs:
            link.write(wire.frame(frames.summary_frame([Entry(OTHER, Head(Span(4, 6), None), None, None)])))
            self.assertEqual(await contents(reader, 1), [Missed(3)])
        self.assertIn("GOSSIP_MISSED count=3 cause=unrepaired origin=127.0.0.1:1", logs.output[0])

    async def test_basic_neighbour_gets_only_text_that_fits(self):
        link = await self.link(begins=False)
        for content in (b"\xff", "\0" * (1 << 20), b"text"):
            await self.member.broadcast(content)
        self.assertEqual([it.get("content") for it in await hear(link, "GOSSIP") if it["type"] != "PING"], ["text"])

    async def test_ping_overtakes_received_gossip(self):
        self.set("gossip.shell.SLICE_MESSAGES_MAX", 1)
        reader, link = self.member.messages(), await self.link()
        burst = [frames.rumor_frame(Rumor(OTHER, number, b""), 0) for number in range(1, 101)]
        burst += [frames.sync("request", origin=signing.id_fields(OTHER), spans=[{"low": 0, "high": 0}])]
        link.write(b"".join(map(wire.frame, [*burst, {"type": "PING"}])))
        self.assertIn("PONG", [it["type"] for it in await hear(link, "served")])
        self.assertEqual(await contents(reader, 100), [""] * 100)

    async def test_reader_keeps_up_with_burst_that_ends_with_close(self):
        reader, link = self.member.messages(), await self.link()
        burst = [frames.rumor_frame(Rumor(OTHER, number, b""), 0) for number in range(1, 3_001)]
        link.write(b"".join(map(wire.frame, [*burst, {"type": "COTERIE_CLOSE"}])))
        self.assertEqual(await contents(reader, 3_000), [""] * 3_000)

    async def test_burst_of_basic_neighbour_causes_no_ping(self):
        self.set("gossip.shell.BUSY_PING_INTERVAL", 0)
        self.set("keepalive.PING_AFTER", 600)
        self.set("keepalive.INCOMPLETE_PING_AFTER", 600)
        reader, link = self.member.messages(), await self.link(begins=False)
        link.say("GOSSIP", frames.basic_fields(Rumor(OTHER, 1, b"x" * (1 << 19))))
        await contents(reader, 1)
        link.say("PING")
        self.assertEqual([it["type"] for it in await hear(link, "PONG")], ["PONG"])

    def test_only_a_frame_that_stays_incomplete_causes_a_ping(self):
        connection, deadlines = mock.Mock(written_at=0, partly_heard_at=lambda: 1), keepalive.Keepalive()
        for now, is_next_frame, pings in [(1, True, 0), (2, True, 0), (3, False, 1)]:
            with mock.patch.object(keepalive, "time", **{"monotonic.return_value": now}):
                if is_next_frame:
                    deadlines.watch(connection, may_ping=True)
                deadlines.check(OTHER.address)
            self.assertEqual(connection.say.call_count, pings)

    async def test_evicted_text_is_not_replayed(self):
        self.set("recent.KEEP_TIME", 600)
        for content in (b"evicted", *[LARGEST] * 16, b"cached"):
            await self.member._gossip.broadcast(content)
        connection = await wire.Connection.open(self.member.address, DEADLINE)
        self.addCleanup(connection.close)
        connection.say("HELLO", wire.place("", OTHER.address))
        self.assertEqual([it["content"] for it in await hear(connection, "begin") if "content" in it], ["cached"])

    async def test_broadcast_yields(self):
        await self.link()
        asyncio.get_running_loop().call_soon(other_work := mock.Mock())
        await self.member.broadcast("hello")
        other_work.assert_called()

    async def test_stalled_neighbour_is_awaited_once_and_repaired_later(self):
        # The limit exceeds one frame, so the healthy link is not congested if the kernel takes little of it.
        self.set("gossip.shell.BACKLOG_BYTES_MAX", 2 << 20)
        stalled, healthy = await self.link(), await self.link("127.0.0.1:2")
        own_end = self.member._links[OTHER.address].connection
        own_end._socket.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 16)
        stalled._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1 << 16)
        own_end.drain = mock.AsyncMock(return_value=False)
        for _ in range(8):
            await asyncio.gather(self.member.broadcast(LARGEST), hear(healthy, "rumor"))
        own_end.drain.assert_awaited_once()
        while (entry := (await hear(stalled, "summary"))[-1]["origins"][0])["held"]["high"] < 8:
            pass
        stalled.say(frames.SYNC, op="request", origin=entry["origin"], spans=[{"low": 8, "high": 8}])
        self.assertEqual((await hear(stalled, "rumor"))[-1]["seq"], 8)

    async def test_leave_waits_for_confirmation(self):
        self.set("aio.FLUSH_TIMEOUT", 600)
        link = await self.link()
        await self.member.broadcast("last")
        with self.assertNoLogs("coterie", "WARNING"):
            leaving = asyncio.create_task(self.member.leave())
            await hear(link, "confirm")
            await self.seed.polled(1)
            link.say(frames.SYNC, op="confirmed", seq=1)
            await within_deadline(leaving)

    async def test_leave_without_confirmation_warns_once(self):
        self.set("aio.FLUSH_TIMEOUT", 0.01)
        await self.link()
        await self.member.broadcast("last")
        with self.assertLogs("coterie", "WARNING") as logs:
            await self.member.leave()
        self.assertEqual(sum("no neighbour has confirmed 1 of" in line for line in logs.output), 1)

    async def test_hung_neighbour_is_replaced_without_seeds(self):
        self.set("keepalive.PING_AFTER", 0.05)
        self.set("keepalive.SILENCE_TIMEOUT", 600)
        self.set("gossip.links.SILENT_AFTER", 0.05)
        spare = await self.start(Server())
        self.seed.others, self.seed.epoch = {OTHER.address: 1, spare.address: 11}, 11
        await until(lambda: len(self.member.view()) == 3, "the view")
        await self.link()
        await self.seed.stop()
        self.set("aio.LINKS", 1)
        await until(lambda: len(self.member._links) == 2, "another link")


class ClusterTest(FaultTest):
    """The members of this process dial only where a test says so, or to dial back."""

    is_secure = False

    def setUp(self):
        super().setUp()
        stalls.tolerate(self)
        self.set("aio.SETTLE_TIMEOUT", 0)
        self.set("aio.FLUSH_TIMEOUT", DEADLINE)
        self.set("aio.LINKS", 0)
        self.cluster = self.nodes(1, self.is_secure, ("--failure-timeout", "60s"))
        self.token = self.cluster.token if self.is_secure else None

    async def member(self, neighbour=None):
        member = await self.join(self.cluster.seeds, token=self.token)
        if neighbour is not None:
            await member._dial(neighbour)
            await synced(member)
        return member

    def kill_seed(self, *members):
        self.cluster.running[0].kill()
        self.set("aio.LEAVE_TIMEOUT", 0)
        for member in members:
            self.addAsyncCleanup(member.leave)

    def program(self, source):
        arguments = f"seeds={self.cluster.seeds!r}, token={self.token!r}"
        worker = Worker("-u", "-c", source.replace("ARGUMENTS", arguments))
        self.addCleanup(worker.kill)
        return worker

    async def test_rust_peer_relays_repairs_and_confirms(self):
        sender = await self.member()
        self.cluster.peer("--failure-timeout", "60s")
        await synced(sender)
        (peer,) = sender._links
        receiver = await self.member(peer)
        reader = receiver.messages(binary=True)
        await sender.broadcast(LARGEST)
        self.assertTrue(await contents(reader, 1) == [LARGEST])
        # The peer must fetch this message, and the receiver needs a new link for it.
        with mock.patch.object(receiver._gossip, "_handle"), self.assertNoLogs("coterie", "WARNING"):
            with mock.patch.object(sender._gossip.core, "_flood"):
                await sender.broadcast(b"\xfflast")
            origin = sender.id()
            await sender.leave()
            await until(lambda: origin not in receiver.view(), "the leave")
        self.kill_seed(receiver)
        await receiver._dial(peer)
        self.assertEqual(await contents(reader, 1), [b"\xfflast"])
        await until(lambda: receiver._gossip.core.origins.stated(origin) == 2, "the statement, which the peer verified")

    async def test_python_member_relays_bytes_that_it_does_not_read(self):
        relay = await self.member()
        sender, receiver = await self.member(relay.address), await self.member(relay.address)
        text, binary = relay.messages(), receiver.messages(binary=True)
        await until(lambda: len(relay.view()) == len(sender.view()) == 3, "the views")
        self.kill_seed(relay, receiver)
        with self.assertNoLogs("coterie", "WARNING"):
            await sender.broadcast(LARGEST)
            await sender.leave()
        self.assertEqual(await contents(text, 1), [Missed(1)])
        self.assertTrue(await contents(binary, 1) == [LARGEST])

    async def test_released_client_exchanges_text(self):
        client = tempfile.TemporaryDirectory()
        self.addCleanup(client.cleanup)
        shutil.unpack_archive(ROOT / "released/fcc609fa/python-client.tar.gz", client.name)
        member = await self.member()
        reader = member.messages()
        self.program(
            f"import sys; sys.path.insert(0, {client.name!r}); import coterie\n"
            "member = coterie.join(ARGUMENTS); messages = member.messages(); member.broadcast('ready')\n"
            "for message in messages: member.broadcast(message.content.upper())"
        )
        self.assertEqual(await contents(reader, 1), ["ready"])
        await until(lambda: member._links, "the link")
        await member.broadcast("hello")
        self.assertEqual(await contents(reader, 1), ["HELLO"])
        self.set("aio.FLUSH_TIMEOUT", 0)
        self.set("gossip.shell.IN_FLIGHT_TIME", 600)
        with self.assertLogs("coterie", "WARNING"):
            await member.leave()


class SecureClusterTest(ClusterTest):
    is_secure = True

    async def test_unproved_inbound_connection_gets_nothing_and_confirms_nothing(self):
        member = await self.member()
        neighbour = await self.member(member.address)
        with mock.patch.object(neighbour._gossip, "_handle"):
            await member.broadcast("secret")
            tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            tls.check_hostname, tls.verify_mode = False, ssl.CERT_NONE
            for_other_member = neighbour._extension.prover()(signing.link(OTHER.address, 7))
            of_other_key = member._extension.prover()(signing.link(member.address, member._life))
            for proof in (None, for_other_member, of_other_key):
                connection = await wire.Connection.open(member.address, DEADLINE, tls)
                self.addCleanup(connection.close)
                connection.say("HELLO", wire.place("", neighbour.address))
                connection.say(frames.SYNC, op="begin", proof=proof)
                connection.say(frames.SYNC, op="confirmed", seq=1)
                spans = [{"low": 1, "high": 1}]
                connection.say(frames.SYNC, op="request", origin=signing.id_fields(member.id()), spans=spans)
                if proof is of_other_key:
                    # That key may belong to a later view, so only an invalid message closes the connection.
                    connection.say("GOSSIP")
                self.assertLessEqual({it["type"] for it in await hear(connection, "")}, {"PING"})
            self.set("aio.FLUSH_TIMEOUT", 0)
            with self.assertLogs("coterie", "WARNING"):
                await member.leave()

    async def test_link_with_rust_peer_returns_after_loss_of_dialled_connection(self):
        member = await self.member()
        self.cluster.peer("--failure-timeout", "60s")
        await synced(member)
        # The peer falls back to its own connection. The member closes that one, so the peer dials again.
        (link,) = member._links.values()
        link.connection.close()
        await until(lambda: not link.syncs, "the end of the link")
        await synced(member)
        with self.assertNoLogs("coterie", "WARNING"):
            await member.broadcast(b"\xff")
            await member.leave()
