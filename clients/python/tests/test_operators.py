"""What operators do with a Python member, and learn from it: drains, new tokens, reasons and claims."""

import asyncio
import contextlib
import pathlib
import subprocess
import tempfile
import unittest
from unittest import mock

from support import DEADLINE, FaultTest, until
from test_member import PROGRAM

import coterie
from coterie import signing, wire
from coterie.join_token import JoinToken, read_token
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
    async def test_drain_needs_the_consent_of_the_program(self):
        member = await self.member(accept_changes_from="nowhere" if self.is_secure else None)
        self.assertIn("pass accept_changes_from", await self.command(f"drain {member.address}", 1))
        with self.assertRaisesRegex(ValueError, "invalid accept_changes_from"):
            await self.member(accept_changes_from=True)

    async def test_drain_moves_the_shards_and_keeps_the_leadership(self):
        member = await self.member(accept_changes_from="host")
        await member.register(WEB)
        leadership = await member.election("cron").campaign()
        candidacy = await member.shard_group("jobs", 1).join()
        async with await candidacy.next() as shard:
            drain = asyncio.create_task(self.command(f"drain {member.address}"))
            self.assertTrue(await shard.release_requested(DEADLINE))
        self.assertIn("cron (leading)", await drain)
        self.assertEqual((len(member.catalog().available_endpoints("web")), leadership.is_leader()), (0, True))
        history = await self.command(f"explain --member {member.address}")
        self.assertIn("requested by 127.0.0.1" + " with the key" * self.is_secure, history)
        self.assertIn("it is draining", history)
        await self.command(f"drain {member.address} --undo")
        self.assertTrue(member.catalog().available_endpoints("web"))
        (await candidacy.next(DEADLINE)).release()
        self.assertIn("only its own program", await self.command(f"tag {member.address} a=b", 1))

    async def test_successor_leads_only_after_the_drained_leader_has_stopped(self):
        member, other = await self.member(accept_changes_from="host"), await self.member()
        async with await member.election("cron").campaign() as leadership:
            successor = asyncio.create_task(other.election("cron").campaign(DEADLINE))
            self.assertIn("still leads", await self.command(f"drain {member.address} --resign --timeout 300ms", 1))
            self.assertEqual((await leadership.lost(DEADLINE), successor.done()), ("drained", False))
        await (await successor).resign()
        with self.assertRaisesRegex(coterie.DeadlineError, "an operator has drained"):
            await member.election("cron").campaign(0.3)
        await self.command(f"drain {member.address} --undo")
        self.assertTrue((await member.election("cron").campaign(DEADLINE)).is_leader())
        self.assertIn("an operator has drained it", await self.command("explain --election cron"))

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

    async def test_operator_drains_the_host_by_name_and_with_a_reason(self):
        member = await self.member(accept_changes_from="host")
        (key,) = pathlib.Path(self.cluster.directory.name).glob("*.key")
        await self.command(f"token --key-file {key} --drain --name alice --to alice.token")
        for reason in ("kernel", "disk"):
            printed = await self.command(f"drain --host 127.0.0.1 --reason {reason} --token-file alice.token")
            self.assertIn(f"{member.address} returns to service when it restarts", printed)
            self.assertIn(f"drain_reason={reason} draining", await self.command("members"))
        self.assertIn("requested by alice", await self.command(f"explain --member {member.address}"))
        await self.command("revoke --token alice.token")
        self.assertIn("revoked", await self.command(f"drain {member.address} --undo --token-file alice.token", 1))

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

    async def test_seeds_list_a_shared_warning_once_until_it_clears(self):
        self.set("health_warnings.WARN_AFTER", 0.1)
        file = pathlib.Path(self.cluster.directory.name, "own.token")
        file.write_text(self.cluster.token)
        for _ in range(2):
            await self.member(token=file)
        file.write_text("secret")
        await self.wait_for_headline(lambda it: it.startswith("WARNING: 2 members warn: the seeds have not accepted"))
        file.write_text(self.cluster.token)
        await self.wait_for_headline(lambda it: "warn" not in it)

    async def test_seeds_list_a_paused_campaign(self):
        self.set("health_warnings.WARN_AFTER", 0.1)
        member = await self.member()

        async def keep_failing():
            while True:
                with contextlib.suppress(ZeroDivisionError):
                    async with await member.election("cron").campaign():
                        raise ZeroDivisionError

        failing = asyncio.create_task(keep_failing())
        try:
            await self.wait_for_headline(lambda it: "delays new campaigns in cron" in it)
        finally:
            failing.cancel()


class ReasonTest(OperatorTest):
    async def test_reason_is_short_and_ends_with_the_failure(self):
        member = await self.member()
        # With a second instance, an update has only the changes.
        for instance in (WEB, coterie.ServiceInstance("db", 81)):
            await member.register(instance)
            for health, reason, shown in [
                ("unhealthy", "db: timeout", "db: timeout"),
                ("unhealthy", "\n" + "é" * 40, " " + "é" * 31),
                ("healthy", "ignored", None),
            ]:
                await member.set_instance_health("web", health, reason=reason)
                self.assertEqual(member.catalog().endpoints("web")[0].instance.reason, shown)
                await member.set_instance_draining("web", health != "healthy")
                self.assertEqual(member.catalog().endpoints("web")[0].instance.reason, shown)

    async def test_history_names_the_type_of_an_exception_but_not_its_text(self):
        election = (await self.member()).election("cron")
        with contextlib.suppress(KeyError):
            async with await election.campaign():
                raise KeyError("secret")
        await until(lambda: election.leader() is None, "the resignation")
        history = await self.command("explain --election cron")
        self.assertIn("the program has raised KeyError", history)
        self.assertNotIn("secret", history)


class ReasonInOlderClusterTest(OperatorTest):
    seed_options = ("--max-cluster-version", "5")

    async def test_health_is_committed_without_its_reason(self):
        member = await self.member()
        await member.register(WEB)
        await member.set_instance_health("web", "unhealthy", reason="db: timeout")
        instance = member.catalog().endpoints("web")[0].instance
        self.assertEqual((instance.health, instance.reason), ("unhealthy", None))


class RenewalTest(OperatorTest):
    is_secure = True

    async def replace_token(self, text, expected):
        with self.assertLogs("coterie") as logs:
            self.file.write_text(text, "utf-16")
            await until(lambda: any(expected in it for it in logs.output), expected)
        self.assertNotIn(text[:40], "".join(logs.output))

    async def test_member_presents_a_new_token_and_survives_bad_ones(self):
        self.set("join_token.READ_INTERVAL", 0.05)
        self.set("join_token.RETRY", (0.1, 0.5))
        self.file = pathlib.Path(self.cluster.directory.name) / "join.token"
        member = await self.member(token=self.file)
        own, new = member.id(), self.cluster.sign("")
        await self.replace_token(new, "have recorded the new token")
        await self.replace_token("not hexadecimal", "holds no join token")
        await self.replace_token(new[:-2], "no seed answers")
        await self.replace_token(self.cluster.sign("--read-only"), "reject the new token")
        self.assertEqual(member.id(), own)
        with self.assertLogs("coterie", "WARNING") as logs:
            member._rejoin("removed")
            await until(lambda: member.id() not in (None, own), "the rejoin")
        self.assertIn("trying the last token", "".join(logs.output))


class TokenFileTest(unittest.TestCase):
    def test_file_is_read_as_people_save_it(self):
        with tempfile.TemporaryDirectory() as directory:
            file, token = pathlib.Path(directory) / "token", "ab" * 110
            with self.assertRaises(FileNotFoundError):
                JoinToken(file)
            for encoding in ("utf-8", "utf-8-sig", "utf-16"):
                file.write_text(f" {token}\r\n", encoding)
                self.assertEqual(read_token(file), token)
            for content in (b"", b"\xff\xfea", token.encode("utf-16-be"), b"ab" * 40_000):
                file.write_bytes(content)
                with self.assertRaisesRegex(ValueError, "holds no join token"):
                    read_token(file)
