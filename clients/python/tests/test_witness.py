"""A member's witness proves the exit of its process, and of nothing else. The lease outlasts every deadline."""

import asyncio
import contextlib
import errno
import json
import os
import signal
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from support import FaultTest, Server, Worker, until, wait_until
from test_member import DEADLINE, PROGRAM, Nodes

import coterie
from coterie import witness
from coterie.run_key import signer

needs_pidfd = unittest.skipIf(witness.unsupported_cause(), "this system has no pidfd")

RELAY = """
import os, socket, sys
listener, peer = socket.socket(socket.AF_UNIX), socket.socket(socket.AF_UNIX)
listener.bind(sys.argv[1])
listener.listen()
print("{}", flush=True)
member = listener.accept()[0]
peer.connect(sys.argv[2])
line, descriptors, _, _ = socket.recv_fds(member, 512, 1)
socket.send_fds(peer, [line], descriptors) if sys.argv[3] == "pidfd" else peer.sendall(line)
member.sendall(peer.recv(512))
sys.stdin.read()
"""


class LoggingNodes(Nodes):
    """Keeps each node's output in a file."""

    def _run(self, role, port, *arguments):
        command = [PROGRAM, role, "127.0.0.1", str(port), "--config", self.config, "--log-file", os.devnull, *arguments]
        with Path(self.directory.name, f"{role}-{port}.out").open("w") as output:
            return subprocess.Popen(command, stdout=output, cwd=self.directory.name)

    def has_logged(self, event, address):
        files = Path(self.directory.name).glob("seed-*.out")
        lines = (line.split() for file in files for line in file.read_text().splitlines())
        return any(event in words and f"peer={address}" in words for words in lines)


class WitnessedWorker(Worker):
    def __init__(self, **settings):
        super().__init__(str(Path(__file__).with_name("witnessed_worker.py")), json.dumps(settings))
        self.events = []

    def expect(self, event):
        """Returns the oldest event of this kind that no earlier call has returned."""
        while not (found := [it for it in self.events if it["event"] == event]):
            self.events.append(self.read())
        self.events.remove(found[0])
        return found[0]

    def inject(self, fault):
        self.process.stdin.write(f"{fault}\n".encode())


class WitnessTest(unittest.TestCase):
    """The tests of one class share three seeds and a peer."""

    is_secure = False

    @classmethod
    def setUpClass(cls):
        cls.nodes = LoggingNodes(3, cls.is_secure, ("--lease", "60s"))
        cls.addClassCleanup(cls.nodes.stop)
        cls.directory = Path(cls.nodes.directory.name)
        cls.nodes.peer("--socket", "peer.sock")
        wait_until((cls.directory / "peer.sock").exists, "the peer's socket")

    def start(self, kind="leader", socket_name="peer.sock", name=None):
        token = self.nodes.token if self.is_secure else None
        path, name = str(self.directory / socket_name), name or self._testMethodName
        worker = WitnessedWorker(kind=kind, name=name, seeds=self.nodes.seeds, token=token, witness=path)
        self.addCleanup(worker.kill)
        worker.address = worker.expect("joined")["address"]
        return worker

    def start_leader(self, **options):
        worker = self.start(**options)
        worker.expect("witnessed")
        worker.token = worker.expect("working")["token"]
        return worker

    def wait_for_log(self, event, worker):
        wait_until(lambda: self.nodes.has_logged(event, worker.address), f"{event} of {worker.address}")


class HandOverCases:
    def test_killed_leader_hands_over(self):
        leader, successor = self.start_leader(), self.start()
        leader.process.kill()
        self.assertGreater(successor.expect("working")["token"], leader.token)
        self.wait_for_log("EXIT_PROVED", leader)

    def test_killed_worker_hands_over_its_shard(self):
        first = self.start_leader(kind="shards")
        first.expect("working")
        second = self.start(kind="shards")
        token = second.expect("working")["token"]
        first.process.kill()
        self.assertGreater(second.expect("working")["token"], token)
        self.wait_for_log("EXIT_PROVED", first)


@needs_pidfd
class InsecureHandOverTest(HandOverCases, WitnessTest):
    def test_member_finds_a_late_and_restarted_peer(self):
        leader = self.start(socket_name="late.sock")
        token = leader.expect("working")["token"]
        leader.expect("unwitnessed")
        peer = self.nodes.peer("--socket", "late.sock")
        leader.expect("witnessed")
        peer.kill()
        peer.wait()
        leader.expect("unwitnessed")
        self.nodes.peer("--socket", "late.sock")
        leader.expect("witnessed")
        successor = self.start()
        leader.process.kill()
        self.assertGreater(successor.expect("working")["token"], token)


@needs_pidfd
class SecureHandOverTest(HandOverCases, WitnessTest):
    is_secure = True


@needs_pidfd
class NoProofTest(WitnessTest):
    def assert_not_proved(self, *workers):
        """A report about a worker would precede that of a later exit, because the same peer sends both."""
        control = self.start_leader(name=f"{self._testMethodName}-c")
        control.process.kill()
        self.wait_for_log("EXIT_PROVED", control)
        for worker in workers:
            self.assertFalse(self.nodes.has_logged("EXIT_PROVED", worker.address))

    def assert_child_is_harmless(self, worker):
        self.assertEqual(worker.expect("child"), {"event": "child", "can_act": False, "connections": 0})

    def test_pause_proves_nothing(self):
        leader = self.start_leader()
        leader.process.send_signal(signal.SIGSTOP)
        self.wait_for_log("MEMBER_UNREACHABLE", leader)
        self.assert_not_proved(leader)

    def test_exit_of_a_forked_child_proves_nothing(self):
        leader = self.start_leader()
        leader.inject("fork")
        self.assert_child_is_harmless(leader)
        leader.expect("injected")
        self.assert_not_proved(leader)
        leader.process.kill()
        self.wait_for_log("EXIT_PROVED", leader)

    def test_child_of_a_fork_in_c_delays_the_proof(self):
        leader = self.start_leader()
        leader.inject("fork in C")
        leader.process.wait(DEADLINE)
        self.assert_not_proved(leader)
        leader.proceed()
        self.assert_child_is_harmless(leader)
        self.wait_for_log("EXIT_PROVED", leader)

    def test_exit_of_the_main_thread_proves_nothing(self):
        leader = self.start_leader()
        leader.inject("end main thread")
        status = Path(f"/proc/{leader.process.pid}/status")
        wait_until(lambda: "zombie" in status.read_text(), "the end of the main thread")
        self.assert_not_proved(leader)
        leader.process.kill()
        self.wait_for_log("EXIT_PROVED", leader)

    def test_closed_connection_proves_nothing(self):
        leader = self.start_leader()
        leader.inject("close")
        leader.expect("unwitnessed")
        leader.expect("witnessed")
        self.assert_not_proved(leader)

    def test_exit_of_a_relay_proves_nothing(self):
        workers = []
        for passes in ("bytes", "pidfd"):
            relay = Worker("-c", RELAY, str(self.directory / passes), str(self.directory / "peer.sock"), passes)
            self.addCleanup(relay.kill)
            relay.read()
            workers.append(worker := self.start(socket_name=passes, name=passes))
            if passes == "pidfd":
                worker.expect("witnessed")
            else:
                self.assertIn("without a relay", worker.expect("unwitnessed")["text"])
            relay.kill()
        workers[-1].expect("unwitnessed")
        self.assert_not_proved(*workers)


class ScriptedWitness(Server):
    """Gives each member `answer`, and keeps the statements of the open connections."""

    def __init__(self, path, answer=b"OK\n"):
        self.path, self.answer = path, answer
        self.statements, self.requests = [], 0

    async def start(self):
        self.writers, self.tasks = [], []
        self.server = await asyncio.start_unix_server(self.accept, self.path)

    async def serve(self, reader, writer):
        statement = (await reader.readline()).decode().split()[1:]
        self.statements.append(statement)
        self.requests += 1
        writer.write(self.answer)
        with contextlib.suppress(ConnectionError):
            await reader.read()
        self.statements.remove(statement)


@needs_pidfd
class ExchangeTest(FaultTest):
    def setUp(self):
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.path = Path(directory.name, "peer.sock")

    async def expect_statement(self, peer, member):
        """Waits until the peer has only the statement of the member's current run, and checks its signature."""

        def is_current():
            own = member.id()
            subject = own and [member.view().cluster, own.address, str(own.incarnation)]
            return [it[:3] for it in peer.statements] == [subject]

        await until(is_current, "the current statement")
        [(cluster, address, incarnation, run_id, proof)] = peer.statements
        self.assertRegex(cluster, "^[0-9a-f]{32}$")
        signed = f"coterie: this run has ended {cluster} {address} {incarnation}".encode()
        self.assertEqual(signer(proof, address, signed), int(run_id))

    async def test_statement_follows_a_rejoin_and_a_recovery(self):
        self.set("clusters.FOLLOW_AFTER", 0.5)
        nodes, peer = self.nodes(1), await self.start(ScriptedWitness(self.path))
        member = await self.join(nodes.seeds, witness=self.path)
        await self.expect_statement(peer, member)
        with self.assertLogs("coterie", "WARNING"):
            member._on_removed()
            await self.expect_statement(peer, member)
            cluster, seed = member.view().cluster, nodes.running[0]
            seed.kill()
            seed.wait()
            command, quiet = [*seed.args, "--force-new-cluster", cluster[:4]], subprocess.DEVNULL
            nodes.running.append(subprocess.Popen(command, cwd=nodes.directory.name, stdout=quiet, stderr=quiet))
            await until(lambda: member.view().cluster != cluster, "the recovered cluster")
        await self.expect_statement(peer, member)
        await member.leave()
        await until(lambda: not peer.statements, "the end of the connection")

    async def test_health_warning_lasts_while_the_peer_is_missing(self):
        self.set("health_warnings.WARN_AFTER", 0.1)
        nodes = self.nodes(1)

        async def wait_for_warning(is_expected):
            def has_warning():
                command = [PROGRAM, "status", "--config", nodes.config]
                return "this member has no witness" in subprocess.run(command, capture_output=True, text=True).stdout

            await asyncio.to_thread(wait_until, lambda: has_warning() == is_expected, "the change of the warning")

        with self.assertLogs("coterie", "WARNING") as logs:
            await self.join(nodes.seeds, witness=self.path)
            await wait_for_warning(True)
        self.assertEqual(sum("has no witness" in line for line in logs.output), 1)
        await self.start(ScriptedWitness(self.path))
        await wait_for_warning(False)

    async def test_member_retries_after_a_bad_answer(self):
        nodes, peer = self.nodes(1), await self.start(ScriptedWitness(self.path))
        cases = {b"ERROR full\n": "full", b"HTTP/1.1 400\r\n": "another program", b"\xff" * 600: "another program"}
        for peer.answer, cause in {**cases, b"": "does not answer"}.items():
            if not peer.answer:
                self.set("witness.ANSWER_TIMEOUT", 0.05)
            with self.subTest(cause), self.assertLogs("coterie", "WARNING") as logs:
                peer.requests = 0
                member = await self.join(nodes.seeds, witness=self.path)
                await until(lambda: peer.requests >= 3, "the retries")
                await member.leave()
                self.assertRegex("\n".join(logs.output), f"has no witness: .*{cause}")

    async def test_unsupported_member_warns_once(self):
        nodes, peer = self.nodes(1), await self.start(ScriptedWitness(self.path))
        for cause, patch in {
            "Linux 5.4": mock.patch("os.pidfd_open", side_effect=OSError(errno.ENOSYS, "not implemented")),
            "needs Linux,": mock.patch("coterie.witness.sys", platform="darwin"),
            "cryptography": mock.patch("coterie.extension._key_type", return_value=None),
        }.items():
            with self.subTest(cause), patch, self.assertLogs("coterie", "WARNING") as logs:
                await (await self.join(nodes.seeds, witness=self.path)).leave()
                [warning] = [line for line in logs.output if "witness" in line]
                self.assertIn(cause, warning)
        self.assertEqual(peer.requests, 0)


class OptionTest(unittest.TestCase):
    def test_invalid_path_is_rejected(self):
        for path in ("", "a\0b", True, b"peer.sock"):
            with self.subTest(repr(path)), self.assertRaisesRegex(ValueError, "invalid witness"):
                coterie.join(seeds=[], witness=path)

    def test_relative_path_becomes_absolute(self):
        self.assertEqual(coterie.options.Options(witness="peer.sock").witness, str(Path.cwd() / "peer.sock"))
