"""A member's witness proves the exit of its process, and of nothing else. The lease outlasts every deadline."""

import asyncio
import contextlib
import errno
import subprocess
import tempfile
import unittest
from pathlib import Path
from unittest import mock

from support import FaultTest, Server, until

import coterie
from coterie import witness
from coterie.run_key import signer

needs_pidfd = unittest.skipIf(witness.unsupported_cause(), "this system has no pidfd")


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
    def test_relative_path_becomes_absolute(self):
        self.assertEqual(coterie.options.Options(witness="peer.sock").witness, str(Path.cwd() / "peer.sock"))
