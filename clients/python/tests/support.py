"""Helpers for tests: waits, worker processes and clusters."""

import asyncio
import contextlib
import itertools
import json
import os
import pathlib
import re
import select
import signal
import subprocess
import sys
import threading
import time
import unittest
import urllib.error
import urllib.request

from nodes import DEADLINE, ROOT, Nodes

import coterie
import coterie.aio

READ_TOKEN = "the-read-token-of-the-tests"


async def until(condition, what):
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        await asyncio.sleep(0.02)


def wait_until(condition, what):
    deadline = time.monotonic() + DEADLINE
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.02)


async def within_deadline(awaitable):
    """Fails with an error that cannot be mistaken for a timeout of the client."""
    task = asyncio.ensure_future(awaitable)
    try:
        await until(task.done, awaitable)
        return task.result()
    finally:
        task.cancel()


def first(items, **wanted):
    """Returns the first item that has these attributes, within the deadline."""
    found = []

    def look():
        for item in items:
            if all(getattr(item, key) == value for key, value in wanted.items()):
                found.append(item)
                return

    thread = threading.Thread(target=look, daemon=True)
    thread.start()
    thread.join(DEADLINE)
    assert found, f"nothing with {wanted} came within {DEADLINE} s"
    return found[0]


def web(name, **fields):
    return coterie.ServiceInstance("web", 80, id=name, **fields)


def own_id(member):
    return member.view().members[member.address]


class LogTest(unittest.TestCase):
    @contextlib.contextmanager
    def assert_warns(self, pattern):
        """Collects the package's warnings. A thread delivers them, so the block's end waits for one that matches."""
        with self.assertLogs("coterie", "WARNING") as logs:
            yield logs
            with contextlib.suppress(AssertionError):
                wait_until(lambda: re.search(pattern, "\n".join(logs.output)), pattern)
            self.assertRegex("\n".join(logs.output), pattern)


class FaultTest(LogTest, unittest.IsolatedAsyncioTestCase):
    """Each test starts its own nodes."""

    def nodes(self, seeds, is_secure=False, seed_options=()):
        nodes = Nodes(seeds, is_secure, seed_options)
        self.addCleanup(nodes.stop)
        return nodes

    def start(self, *arguments, **options):
        worker = Worker(*arguments, **options)
        self.addCleanup(worker.kill)
        return worker

    def remote(self, **options):
        member = RemoteMember(**options)
        self.addCleanup(member.kill)
        return member

    async def join(self, seeds, address="127.0.0.1:0", token=None, **options):
        member = await coterie.aio.join(address, seeds=seeds, token=token, timeout=DEADLINE, **options)
        self.addAsyncCleanup(member.leave)
        return member


class Worker:
    """A Python process that imports the client from this checkout."""

    def __init__(self, *arguments, program=sys.executable, pass_fds=(), **variables):
        paths = os.pathsep.join([str(ROOT / "clients/python"), str(ROOT / "clients/python/tests")])
        self.process = subprocess.Popen(
            [program, *arguments],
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


class RemoteMember(Worker):
    """A member in a process of its own, which a test can stop. The arguments are those of `join`."""

    def __init__(self, **options):
        super().__init__(str(ROOT / "clients/python/tests/remote_member.py"), json.dumps(options))
        self.read()

    def send(self, expression):
        self.process.stdin.write(f"{expression}\n".encode())

    def ask(self, expression):
        """Evaluates an expression with the names of remote_member.py, and returns its value through JSON."""
        self.send(expression)
        return self.read()

    def id(self):
        return self.ask("member.id()")

    def remove_and_rejoin(self, watcher):
        """Stops the process until the watcher has seen its removal, and waits for its new incarnation."""
        before = self.id()

        def is_listed(own):
            return own in map(str, watcher.view().members.values())

        wait_until(lambda: is_listed(before), "the join")
        self.process.send_signal(signal.SIGSTOP)
        wait_until(lambda: not is_listed(before), "the removal")
        self.process.send_signal(signal.SIGCONT)
        wait_until(lambda: is_listed(self.id()), "the rejoin")


class ClusterTest(LogTest):
    """The tests of one class share three seeds, a Rust peer with the HTTP API, and a Python member that watches."""

    seed_options = ()
    peer_options = ()
    is_secure = False

    @classmethod
    def setUpClass(cls):
        cls.nodes = Nodes(3, cls.is_secure, cls.seed_options)
        cls.addClassCleanup(cls.nodes.stop)
        cls.token = cls.nodes.token
        cls.http = f"127.0.0.1:{cls.nodes.reserve_port()}"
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

    def scenario(self, name, script="worker.py"):
        """Starts a scenario of a script. Python reports unclosed sockets and lost tasks in it."""
        return self.start("-X", "dev", str(ROOT / "clients/python/tests" / script), name, *self.nodes.seeds)

    def remote(self, **options):
        member = RemoteMember(seeds=self.nodes.seeds, token=self.token, **options)
        self.addCleanup(member.kill)
        return member

    def assert_clean_exit(self, worker):
        status, errors = worker.finish()
        self.assertEqual(status, 0, errors)
        self.assertNotRegex(errors, "Traceback|panicked|Fatal")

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
