"""Helpers for tests: a TCP proxy, a scripted seed, short timeouts, worker processes and a shared cluster."""

import asyncio
import contextlib
import itertools
import json
import os
import pathlib
import select
import signal
import subprocess
import sys
import time
import unittest
import urllib.error
import urllib.request
from unittest import mock

import stalls
from test_member import DEADLINE, ROOT, Nodes, first

import coterie.aio
from coterie import wire

READ_TOKEN = "the-read-token-of-the-tests"


async def until(condition, what):
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        await asyncio.sleep(0.02)


def wait_until(condition, what):
    asyncio.run(until(condition, what))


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
            elif message["type"] == "PING":
                connection.say("PONG", wire.place("from_", self.address))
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

    def nodes(self, seeds, is_secure=False, seed_options=()):
        nodes = Nodes(seeds, is_secure, seed_options)
        self.addCleanup(nodes.stop)
        return nodes

    async def start(self, server):
        await server.start()
        self.addAsyncCleanup(server.stop)
        return server

    async def join(self, seeds, address="127.0.0.1:0", token=None, **options):
        member = await coterie.aio.join(address, seeds=seeds, token=token, timeout=DEADLINE, **options)
        self.addAsyncCleanup(member.leave)
        return member


class Worker:
    """A Python process that imports the client from this checkout."""

    def __init__(self, *arguments, pass_fds=(), **variables):
        paths = os.pathsep.join([str(ROOT / "clients/python"), str(ROOT / "clients/python/protocol_tests")])
        self.process = subprocess.Popen(
            [sys.executable, *arguments],
            env={**os.environ, "PYTHONPATH": paths, **variables},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            bufsize=0,
            pass_fds=pass_fds,
            start_new_session=True,
        )

    def read(self):
        assert select.select([self.process.stdout], [], [], DEADLINE)[0], "the process printed nothing"
        line = self.process.stdout.readline()
        assert line, self.finish()
        return json.loads(line)

    def proceed(self):
        self.process.stdin.write(b"\n")

    def finish(self):
        """Closes the standard input, and returns the exit status and the standard error."""
        errors = self.process.communicate(timeout=DEADLINE)[1].decode()
        return self.process.returncode, errors

    def kill(self):
        if not self.process.stderr.closed:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(self.process.pid, signal.SIGKILL)
            self.finish()


class ClusterTest(unittest.TestCase):
    """The tests of one class share three seeds, a Rust peer with the HTTP API, and a Python member that watches."""

    seed_options = ()
    peer_options = ()
    is_secure = False

    @classmethod
    def setUpClass(cls):
        cls.nodes = Nodes(3, cls.is_secure, cls.seed_options)
        cls.addClassCleanup(cls.nodes.stop)
        cls.token = cls.nodes.token if cls.is_secure else None
        cls.http = f"127.0.0.1:{cls.nodes._reserve_port()}"
        options = ["--http", cls.http]
        if cls.is_secure:
            pathlib.Path(cls.nodes.directory.name, "read.token").write_text(READ_TOKEN)
            options += ["--http-read-token", f"{cls.nodes.directory.name}/read.token"]
        cls.nodes.peer(*options, "--tag", "name=rust", "--campaign", "held", *cls.peer_options)
        cls.watcher = coterie.join(seeds=cls.nodes.seeds, token=cls.token, timeout=DEADLINE)
        cls.addClassCleanup(cls.watcher.leave)
        wait_until(lambda: len(cls.watcher.view()) == 2, "the Rust peer to join")
        wait_until(cls.has_view, "the Rust peer's view")

    @classmethod
    def has_view(cls):
        with contextlib.suppress(urllib.error.URLError):
            return cls.get("/v1/members")

    def setUp(self):
        stalls.tolerate(self)
        self.changes = self.watcher.changes(updates=True)
        self.seen = []

    def join(self, **options):
        member = coterie.join(seeds=self.nodes.seeds, token=self.token, timeout=DEADLINE, **options)
        self.addCleanup(member.leave)
        return member

    def start(self, *arguments, **options):
        worker = Worker(*arguments, **options)
        self.addCleanup(worker.kill)
        return worker

    def scenario(self, name):
        """Starts a scenario of worker.py. Python reports unclosed sockets and lost tasks in it."""
        return self.start("-X", "dev", str(ROOT / "clients/python/protocol_tests/worker.py"), name, *self.nodes.seeds)

    def end_of(self, member):
        """Returns the change that removed a member, which may be given as text."""

        def unseen():
            for change in self.changes:
                self.seen.append(change)
                yield change

        def ends():
            for change in itertools.chain(list(self.seen), unseen()):
                if str(change.member) == str(member) and change.what in ("left", "died"):
                    yield change

        return first(ends())

    @classmethod
    def get(cls, path):
        """Returns the Rust peer's answer."""
        headers = {"Authorization": f"Bearer {READ_TOKEN}"} if cls.is_secure else {}
        request = urllib.request.Request(f"http://{cls.http}{path}", headers=headers)
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request, timeout=DEADLINE) as response:
            return json.load(response)
