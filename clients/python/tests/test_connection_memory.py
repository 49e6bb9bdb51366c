"""An ended connection is freed without the cycle collector, which seldom visits old objects."""

import asyncio
import gc
import socket
import struct
import sys
import unittest
import weakref
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from coterie import wire


class ConnectionMemoryTest(unittest.IsolatedAsyncioTestCase):
    async def reset_connection(self, steps):
        with socket.create_server(("127.0.0.1", 0)) as listener:
            connection = wire.Connection(*await asyncio.open_connection(*listener.getsockname()))
            with listener.accept()[0] as remote:
                remote.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        self.assertIsNone(await connection.read_frame())
        connection.close()
        for step in steps:
            await step(connection)
        return weakref.ref(connection)

    async def test_reset_connection_is_freed(self):
        gc.disable()
        self.addCleanup(gc.enable)
        cases = [(), (wire.Connection.drain,), (wire.Connection.end,)]
        references = [await self.reset_connection(steps) for steps in cases]
        for _ in range(200):
            if not any(reference() for reference in references):
                break
            await asyncio.sleep(0.05)
        self.assertEqual([reference() for reference in references], [None] * len(cases))
