"""A member that leaves closes every inbound connection, at any stage of its setup."""

import asyncio
import contextlib
import gc
import socket
import warnings

from support import FaultTest, ScriptedSeed, until, within_deadline
from test_member import DEADLINE

import coterie.aio
from coterie import wire

UNREACHABLE = "127.0.0.1:1"

STAGES = range(6)
"""Iterations of the event loop between a client's connect and the end of the member."""


class ListenerTest(FaultTest):
    def setUp(self):
        super().setUp()
        gc.collect()
        catcher = warnings.catch_warnings(record=True)
        self.warnings = catcher.__enter__()
        self.addCleanup(catcher.__exit__)
        warnings.simplefilter("always", ResourceWarning)

    async def connect(self, member, iterations):
        client = socket.create_connection(wire.split(member.address))
        self.addCleanup(client.close)
        for _ in range(iterations):
            await asyncio.sleep(0)
        return client

    def assert_all_closed(self, client):
        # This blocks the event loop, so it cannot close the socket after `leave` has returned.
        client.settimeout(DEADLINE)
        with contextlib.suppress(ConnectionError):
            self.assertEqual(client.recv(1), b"")
        gc.collect()
        self.assertEqual([str(warning.message) for warning in self.warnings], [])

    async def test_leave_closes_connection_that_is_being_accepted(self):
        seed = await self.start(ScriptedSeed())
        for iterations in STAGES:
            with self.subTest(iterations):
                member = await self.join([seed.address])
                client = await self.connect(member, iterations)
                await member.leave()
                self.assert_all_closed(client)

    async def test_leave_closes_connection_in_tls_handshake(self):
        self.set("aio.HANDSHAKE_TIMEOUT", 600.0)
        nodes = self.nodes(1, is_secure=True)
        member = await self.join(nodes.seeds, token=nodes.token)
        client = await self.connect(member, len(STAGES))
        await member.leave()
        self.assert_all_closed(client)
        # If only the socket were closed, asyncio would keep waiting for the handshake.
        await until(lambda: len(asyncio.all_tasks()) == 1, "the task that accepts the connection to end")

    async def test_end_of_asyncio_run_closes_connection_that_is_being_accepted(self):
        seed = await self.start(ScriptedSeed())

        async def main(iterations):
            return await self.connect(await coterie.aio.join(seeds=[seed.address], timeout=DEADLINE), iterations)

        for iterations in STAGES:
            with self.subTest(iterations):
                self.assert_all_closed(await asyncio.to_thread(asyncio.run, main(iterations), debug=False))

    async def test_cancelled_join_does_not_disturb_the_next_listener(self):
        seed = await self.start(ScriptedSeed())
        for iterations in STAGES:
            with self.subTest(iterations):
                # An IP address needs no resolver thread, so each iteration is one stage of the join.
                joining = asyncio.create_task(coterie.aio.join(seeds=[UNREACHABLE]))
                for _ in range(iterations):
                    await asyncio.sleep(0)
                joining.cancel()
                await asyncio.wait([joining])
                member = await self.join([seed.address])
                connection = await wire.Connection.open(member.address, DEADLINE)
                connection.say("PING")
                self.assertEqual((await within_deadline(connection.hear()))["type"], "PONG")
                connection.close()
                await member.leave()
