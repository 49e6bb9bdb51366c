"""An ended connection is freed without the cycle collector, which seldom visits old objects."""

import asyncio
import gc
import socket
import ssl
import struct
import sys
import unittest
import weakref
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from coterie import wire
from coterie.closed import Guard
from coterie.listener import Listener

DEADLINE = 10


def reset(remote):
    remote.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    remote.close()


def address_of(listener):
    return wire.join(*listener.getsockname())


async def eventually(condition):
    for _ in range(DEADLINE * 20):
        if condition():
            return True
        await asyncio.sleep(0.05)
    return False


class WithoutCollector(unittest.IsolatedAsyncioTestCase):
    async def asyncSetUp(self):
        # In debug mode, the event loop logs errors, and a test runner may keep the records.
        asyncio.get_running_loop().set_debug(False)
        gc.disable()
        self.addCleanup(gc.enable)
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.listener.settimeout(DEADLINE)
        self.addCleanup(self.listener.close)


class ConnectionMemoryTest(WithoutCollector):
    async def reset_connection(self, steps):
        connection = await wire.Connection.open(address_of(self.listener), DEADLINE)
        reset(self.listener.accept()[0])
        self.assertIsNone(await connection.read_frame())
        connection.close()
        for step in steps:
            await step(connection)
        return weakref.ref(connection)

    async def test_reset_connection_is_freed(self):
        cases = [(), (wire.Connection.drain,), (wire.Connection.end,)]
        references = [await self.reset_connection(steps) for steps in cases]
        await eventually(lambda: not any(reference() for reference in references))
        self.assertEqual([reference() for reference in references], [None] * len(cases))


class TlsMemoryTest(WithoutCollector):
    """From Python 3.11 on, asyncio keeps a buffer of 256 KiB beside each `SSLObject`."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.sessions = sessions = []

        class Recorded(ssl.SSLObject):
            def do_handshake(self):
                sessions.append(weakref.ref(self))
                super().do_handshake()

        guard = Guard({}, None)
        self.client, self.server = guard._client, guard.server
        self.client.sslobject_class = self.server.sslobject_class = Recorded

    async def assert_freed(self):
        self.assertTrue(self.sessions)
        self.assertTrue(await eventually(lambda: not any(session() for session in self.sessions)), "a session is kept")

    async def listen(self, accept=None, handshake_timeout=DEADLINE):
        """Starts a member's listener, and returns a socket that is connected to it."""
        listener = await Listener.start(socket.AF_INET, ("127.0.0.1", 0), accept, self.server, handshake_timeout)
        self.addAsyncCleanup(listener.end_connections)

        async def close():
            listener.close()

        self.addAsyncCleanup(close)
        remote = socket.create_connection(("127.0.0.1", listener.port), DEADLINE)
        self.addCleanup(remote.close)
        return remote

    async def dial(self, timeout=DEADLINE):
        """Returns the connection or the type of the error. `assertRaises` would clear the error's frames."""
        try:
            return await wire.Connection.open(address_of(self.listener), timeout, self.client)
        except (OSError, asyncio.TimeoutError) as error:
            return type(error)

    async def start_dialling(self):
        dialling = asyncio.create_task(self.dial())
        self.assertTrue(await eventually(lambda: self.sessions))
        remote = self.listener.accept()[0]
        remote.settimeout(DEADLINE)
        self.addCleanup(remote.close)
        return dialling, remote

    async def fail_to_write(self, connection):
        """The caller must reset the connection without yielding, so that the write meets the error before a read."""
        connection.say("PING")
        self.assertIsNone(await connection.read_frame())
        connection.close()

    async def test_reset_inbound_handshake(self):
        remote = await self.listen()
        self.assertTrue(await eventually(lambda: self.sessions))
        reset(remote)
        await self.assert_freed()

    async def test_closed_inbound_handshake(self):
        remote = await self.listen()
        remote.shutdown(socket.SHUT_WR)
        self.assertTrue(await eventually(lambda: self.sessions))
        await self.assert_freed()

    async def test_inbound_handshake_with_another_protocol(self):
        remote = await self.listen()
        remote.sendall(b"GET / HTTP/1.1\r\n\r\n")
        self.assertTrue(await eventually(lambda: self.sessions))
        await self.assert_freed()

    async def test_silent_inbound_handshake(self):
        await self.listen(handshake_timeout=0.1)
        self.assertTrue(await eventually(lambda: self.sessions))
        await self.assert_freed()

    async def test_reset_outbound_handshake(self):
        dialling, remote = await self.start_dialling()
        reset(remote)
        self.assertIs(await dialling, ConnectionResetError)
        await self.assert_freed()

    async def test_closed_outbound_handshake(self):
        dialling, remote = await self.start_dialling()
        remote.shutdown(socket.SHUT_WR)
        self.assertIs(await dialling, ConnectionResetError)
        await self.assert_freed()

    async def test_outbound_handshake_with_another_protocol(self):
        dialling, remote = await self.start_dialling()
        remote.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")
        self.assertIs(await dialling, ssl.SSLError)
        await self.assert_freed()

    async def test_silent_outbound_handshake(self):
        timeout = 0.1
        while not self.sessions and timeout < DEADLINE:
            self.assertIs(await self.dial(timeout), asyncio.TimeoutError)
            timeout *= 2
        await self.assert_freed()

    async def test_failed_write_on_an_inbound_connection(self):
        accepted = asyncio.Queue()
        remote = await self.listen(lambda *streams: accepted.put_nowait(wire.Connection(*streams)))
        remote = await asyncio.to_thread(self.client.wrap_socket, remote)
        connection = await asyncio.wait_for(accepted.get(), DEADLINE)
        reset(remote)
        await self.fail_to_write(connection)
        del connection
        await self.assert_freed()

    async def test_failed_write_on_an_outbound_connection(self):
        dialling, remote = await self.start_dialling()
        remote = await asyncio.to_thread(self.server.wrap_socket, remote, server_side=True)
        connection = await dialling
        reset(remote)
        await self.fail_to_write(connection)
        del connection, dialling
        await self.assert_freed()
