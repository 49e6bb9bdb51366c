"""A member's witness proves the exit of its process, and of nothing else. The lease outlasts every deadline."""

import asyncio
import json
import signal
import subprocess
import unittest
from pathlib import Path

from nodes import DEADLINE, PROGRAM, Nodes
from support import FaultTest, Worker, wait_until

import coterie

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
        cls.nodes = Nodes(3, cls.is_secure, ("--lease", "60s"))
        cls.addClassCleanup(cls.nodes.stop)
        cls.directory = Path(cls.nodes.directory.name)
        cls.nodes.peer("--socket", "peer.sock")
        wait_until((cls.directory / "peer.sock").exists, "the peer's socket")

    def start(self, kind="leader", socket_name="peer.sock", name=None):
        path, name = str(self.directory / socket_name), name or self._testMethodName
        worker = WitnessedWorker(kind=kind, name=name, seeds=self.nodes.seeds, token=self.nodes.token, witness=path)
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


class SecureHandOverTest(HandOverCases, WitnessTest):
    is_secure = True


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

    def test_child_of_a_fork_in_c_does_not_delay_the_proof(self):
        leader = self.start_leader()
        leader.inject("fork in C")
        leader.process.wait(DEADLINE)
        self.wait_for_log("EXIT_PROVED", leader)
        leader.proceed()
        self.assert_child_is_harmless(leader)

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


class WarningTest(FaultTest):
    async def test_health_warning_lasts_while_the_peer_is_missing(self):
        nodes = self.nodes(1)

        async def wait_for_warning(is_expected):
            def has_warning():
                command = [PROGRAM, "status", "--config", nodes.config]
                return "this member has no witness" in subprocess.run(command, capture_output=True, text=True).stdout

            await asyncio.to_thread(wait_until, lambda: has_warning() == is_expected, "the change of the warning")

        with self.assert_warns("has no witness") as logs:
            await self.join(nodes.seeds, witness=Path(nodes.directory.name, "peer.sock"))
            await wait_for_warning(True)
        self.assertEqual(sum("has no witness" in line for line in logs.output), 1)
        nodes.peer("--socket", "peer.sock")
        await wait_for_warning(False)


class OptionTest(unittest.TestCase):
    def test_invalid_path_is_rejected(self):
        for path in ("", "a\0b", True, b"peer.sock"):
            with self.subTest(repr(path)), self.assertRaisesRegex(ValueError, "invalid witness"):
                coterie.join(seeds=[], witness=path)
