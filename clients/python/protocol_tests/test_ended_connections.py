"""Every method of a connection is safe while the connection ends. Each version of asyncio has other gaps there."""

import asyncio
import itertools
import socket
import struct

from support import FaultTest, until, within_deadline
from test_member import DEADLINE

from coterie import wire
from coterie.closed import Guard

ITERATIONS = 5
"""The iterations of the event loop within which asyncio releases an ended connection."""

LARGE_FRAME = wire.frame({"type": "PING", "padding": "x" * (1 << 20)})


def reset(_near, far):
    far.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    far.transport.abort()


def shut_down(_near, far):
    far.get_extra_info("socket").shutdown(socket.SHUT_WR)


def close(near, _far):
    near.close()


def abort(near, _far):
    near.abort()


def overflow(near, _far):
    # The kernel takes a part.
    near.write(bytes(2 * wire.WAITING_BYTES_MAX))


class EndedConnectionTest(FaultTest):
    async def pair(self, is_secure):
        """Returns a connection, and the stream writer of its other end, which never reads."""
        guard, accepted = Guard({}, None), asyncio.Queue()
        server = await asyncio.start_server(
            lambda *streams: accepted.put_nowait(streams), "127.0.0.1", 0, ssl=guard.server if is_secure else None
        )
        try:
            address = wire.join(*server.sockets[0].getsockname())
            near = await wire.Connection.open(address, DEADLINE, guard._client if is_secure else None)
            reader, far = await asyncio.wait_for(accepted.get(), DEADLINE)
        finally:
            server.close()
        self.addAsyncCleanup(self.finish, wire.Connection(reader, far))
        self.addAsyncCleanup(self.finish, near)
        return near, far

    async def finish(self, connection):
        connection.abort()
        await connection.end()

    async def test_methods_work_at_each_stage_of_the_end(self):
        cases = itertools.product((False, True), (reset, shut_down, close, abort, overflow), range(ITERATIONS))
        for is_secure, end, iterations in cases:
            with self.subTest(is_secure=is_secure, end=end.__name__, iterations=iterations):
                near, far = await self.pair(is_secure)
                remote = far.get_extra_info("sockname")
                end(near, far)
                for _ in range(iterations):
                    await asyncio.sleep(0)
                for step in (near.backlog, near.abort, near.close):
                    step()
                    near.say("PING")
                    near.traffic()
                    self.assertEqual((near.remote(), near.hosts()), (remote, ("127.0.0.1", "127.0.0.1")))
                self.assertIsNone(await within_deadline(near.read_frame()))

    async def test_read_of_full_buffer_ends_after_abort(self):
        near, far = await self.pair(is_secure=True)
        far.write(LARGE_FRAME)
        await until(lambda: near._reader._paused, "a full buffer")
        await self.finish(near)
        self.assertIsNone(await within_deadline(near.read_frame()))

    async def test_several_tasks_wait_for_one_slow_reader(self):
        self.set("wire.DRAIN_TIME_MAX", 0.1)
        near, _ = await self.pair(is_secure=False)
        for _ in range(wire.WAITING_BYTES_MAX // len(LARGE_FRAME)):
            near.write(LARGE_FRAME)
        self.assertEqual(await asyncio.gather(near.drain(), near.drain()), [False, False])
