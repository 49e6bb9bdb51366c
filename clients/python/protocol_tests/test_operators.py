"""What operators do with a Python member, and learn from it: drains, new tokens, reasons and claims."""

import asyncio
import pathlib
import subprocess
import unittest
from unittest import mock

from support import DEADLINE, FaultTest, until
from test_member import PROGRAM

import coterie
from coterie import signing, wire
from coterie.run_key import RunKey

WEB = coterie.ServiceInstance("web", 80)


class OperatorTest(FaultTest):
    is_secure = False
    seed_options = ()

    def setUp(self):
        super().setUp()
        self.cluster = self.nodes(1, self.is_secure, self.seed_options)

    async def member(self, **options):
        return await self.join(self.cluster.seeds, **{"token": getattr(self.cluster, "token", None), **options})

    async def command(self, line, status=0):
        options = {"capture_output": True, "text": True, "cwd": self.cluster.directory.name, "timeout": DEADLINE}
        done = await asyncio.to_thread(subprocess.run, [PROGRAM, *line.split()], **options)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stdout + done.stderr


class DrainTest(OperatorTest):
    async def test_member_resigns_for_a_program_that_ignores_the_drain(self):
        self.set("elections.DRAINED_LEADER_TIME_MAX", 0)
        member = await self.member(accept_changes_from="host")
        await member.election("cron").campaign()
        with self.assertLogs("coterie", "WARNING"):
            self.assertIn("cron has no leader", await self.command(f"drain {member.address} --resign"))

    async def test_only_the_allowed_hosts_can_drain(self):
        near, far = [await self.member(accept_changes_from=it) for it in ("host", "anywhere")]
        with mock.patch.object(wire.Connection, "hosts", return_value=("10.0.0.7", "10.0.0.8")):
            self.assertIn("changes from 10.0.0.8", await self.command(f"drain {near.address}", 1))
            await self.command(f"drain {far.address}")
            with mock.patch.object(near._drains, "_seeds", return_value=[*near._seeds, "10.0.0.8:5011"]):
                await self.command(f"drain {near.address}")


class SecureDrainTest(DrainTest):
    is_secure = True
    seed_options = ("--lease", "5s")

    async def test_token_drains_from_any_host_by_default(self):
        member = await self.member()
        (key,) = pathlib.Path(self.cluster.directory.name).glob("*.key")
        await self.command(f"token --key-file {key} --drain --name alice --to alice.token")
        with mock.patch.object(wire.Connection, "hosts", return_value=("10.0.0.7", "10.0.0.8")):
            await self.command(f"drain {member.address} --token-file alice.token")
        self.assertIn("draining", await self.command("members"))

    async def test_permit_is_valid_only_for_its_challenge(self):
        member, other = await self.member(accept_changes_from="host"), await self.member()
        (key,) = pathlib.Path(self.cluster.directory.name).glob("*.key")
        await self.command(f"token --key-file {key} --drain --name alice --to alice.token")
        with mock.patch.object(member._drains, "_identify", wraps=member._drains._identify) as identify:
            await self.command(f"drain {member.address} --token-file alice.token")
        request = {key: value for key, value in identify.call_args.args[0].items() if key != "type"}
        self.assertNotIn(key.with_name("alice.token").read_text().strip(), str(request))
        self.set("denials.HOST_LINES_MAX", 1)
        with self.assertLogs("coterie", "WARNING") as logs:
            for _ in range(3):
                connection = await other._connect(member.address)
                connection.say("COTERIE_CHALLENGE_REQUEST")
                await connection.hear()
                connection.say("COTERIE_DRAIN", request)
                self.assertIn("signed the permit", (await connection.hear())["error"])
                connection.close()
                await connection.end()
            member._drains._denials._end_period()
        self.assertRegex("".join(logs.output), "ACCESS_DENIED from=127.0.0.1 action=drain .*DENIALS_OMITTED lines=2")

    async def test_drain_needs_the_signature_of_a_seed(self):
        member, other = await self.member(accept_changes_from="anywhere"), await self.member()
        foreign = RunKey().prove(signing.drain(member.id(), member._life, True, False))
        (key,) = member._guard._seeds.values()
        for proof in (None, "x", foreign, key + foreign[64:]):
            connection = await other._connect(member.address)
            connection.say("COTERIE_DRAIN", signing.id_fields(member.id()), draining=True, resigns=False, proof=proof)
            self.assertIn("needs a seed's key", (await connection.hear())["error"])
            connection.close()
            await connection.end()


class WarningTest(OperatorTest):
    is_secure = True

    async def wait_for_headline(self, is_expected):
        async def poll():
            while not is_expected(await self.command("top")):
                await asyncio.sleep(0.1)

        await asyncio.wait_for(poll(), DEADLINE)


class ReasonTest(OperatorTest):
    pass


class ReasonInOlderClusterTest(OperatorTest):
    seed_options = ("--max-cluster-version", "5")


class RenewalTest(OperatorTest):
    is_secure = True

    async def replace_token(self, text, expected):
        with self.assertLogs("coterie") as logs:
            self.file.write_text(text, "utf-16")
            await until(lambda: any(expected in it for it in logs.output), expected)
        self.assertNotIn(text[:40], "".join(logs.output))


class TokenFileTest(unittest.TestCase):
    pass
