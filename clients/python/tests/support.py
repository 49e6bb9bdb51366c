"""Helpers for tests of faults: a TCP proxy, a scripted seed and short timeouts."""

import asyncio
import time
import unittest
from unittest import mock

from test_member import DEADLINE, Nodes

import coterie.aio
from coterie import wire


async def until(condition, what):
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        await asyncio.sleep(0.02)


async def within_deadline(awaitable):
    """Fails with an error that cannot be mistaken for a timeout of the client."""
    task = asyncio.ensure_future(awaitable)
    try:
        await until(task.done, awaitable)
        return task.result()
    finally:
        task.cancel()


def own_id(member):
    return member.view().members[member.address]


class Server:
    """Listens on a free port and runs `serve` for each connection."""

    async def start(self):
        self.writers, self.tasks = [], []
        self.server = await asyncio.start_server(self.accept, "127.0.0.1", 0)
        self.address = wire.join(*self.server.sockets[0].getsockname())

    def accept(self, reader, writer):
        self.writers.append(writer)
        self.tasks.append(asyncio.create_task(self.serve(reader, writer)))

    async def serve(self, reader, writer):
        """Neither reads nor answers."""

    async def stop(self):
        self.server.close()
        for task in self.tasks:
            task.cancel()
        await asyncio.gather(*self.tasks, return_exceptions=True)
        for writer in self.writers:
            writer.close()


class Proxy(Server):
    """Forwards connections until `black_hole` makes them drop everything, including the close."""

    def __init__(self, target):
        self.target = target
        self.dead = set()
        self.drops_new_connections = False

    def black_hole(self):
        self.dead.update(self.writers)

    async def serve(self, reader, writer):
        if self.drops_new_connections:
            return
        try:
            far_reader, far_writer = await asyncio.open_connection(*wire.split(self.target))
        except OSError:
            return writer.close()
        self.writers.append(far_writer)
        await asyncio.gather(self.copy(reader, far_writer), self.copy(far_reader, writer))

    async def copy(self, reader, writer):
        try:
            while (data := await reader.read(65536)) and writer not in self.dead:
                writer.write(data)
        except OSError:
            pass
        if writer not in self.dead:
            writer.close()


class ScriptedSeed(Server):
    """Answers with the state that a test sets. `others` maps an address to an incarnation."""

    def __init__(self, epoch=10, others=None):
        self.epoch, self.others, self.incarnation, self.other_life = epoch, others or {}, 2, 7
        self.registration = {"status": "ok"}
        self.lives, self.polls = [], 0

    async def serve(self, reader, writer):
        connection = wire.Connection(reader, writer)
        while (message := await connection.hear()) is not None:
            peers = [{**wire.place("", at), "incarnation": n, "life": self.other_life} for at, n in self.others.items()]
            state = {"peer_list": peers, "epoch": self.epoch}
            if message["type"] == "REGISTER_REQUEST":
                self.lives.append(message.get("life"))
                if self.registration is not None:
                    connection.say("REGISTER_RESPONSE", state, self.registration, incarnation=self.incarnation)
            elif message["type"] == "PEER_LIST_REQUEST":
                self.polls += 1
                connection.say("PEER_LIST_RESPONSE", state)
        writer.close()

    async def polled(self, times):
        wanted = self.polls + times
        await until(lambda: self.polls >= wanted, f"{times} polls")


class FaultTest(unittest.IsolatedAsyncioTestCase):
    def setUp(self):
        self.set("aio.VIEW_EVERY", 0.15)
        self.set("aio.AGAIN", 0.1)

    async def asyncSetUp(self):
        # Debug mode logs a traceback for every TLS handshake that the other side abandons.
        asyncio.get_running_loop().set_debug(False)

    def set(self, name, value):
        patch = mock.patch(f"coterie.{name}", value)
        patch.start()
        self.addCleanup(patch.stop)

    def nodes(self, seeds, is_secure=False):
        nodes = Nodes(seeds, is_secure)
        self.addCleanup(nodes.stop)
        return nodes

    async def start(self, server):
        await server.start()
        self.addAsyncCleanup(server.stop)
        return server

    async def join(self, seeds, address="127.0.0.1:0", token=None):
        member = await coterie.aio.join(address, seeds=seeds, token=token, timeout=DEADLINE)
        self.addAsyncCleanup(member.leave)
        return member
