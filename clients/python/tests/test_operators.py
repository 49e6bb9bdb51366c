"""What operators do with a Python member, and learn from it: drains, new tokens, reasons and claims."""

import asyncio
import contextlib
import pathlib
import subprocess

from nodes import DEADLINE, PROGRAM
from support import FaultTest, until, wait_until

import coterie

WEB = coterie.ServiceInstance("web", 80)


class OperatorTest(FaultTest):
    is_secure = False
    seed_options = ()

    def setUp(self):
        super().setUp()
        self.cluster = self.nodes(1, self.is_secure, self.seed_options)

    async def member(self, **options):
        return await self.join(self.cluster.seeds, **{"token": self.cluster.token, **options})

    async def command(self, line, status=0):
        options = {"capture_output": True, "text": True, "cwd": self.cluster.directory.name, "timeout": DEADLINE}
        done = await asyncio.to_thread(subprocess.run, [PROGRAM, *line.split()], **options)
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stdout + done.stderr


class DrainTest(OperatorTest):
    async def test_program_can_refuse_drains(self):
        member = await self.member(accept_changes_from="nowhere")
        self.assertRegex(await self.command(f"drain {member.address}", 1), "accept.changes.from")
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
        self.assertRegex(history, r"requested by 127.0.0.1:\d+" + " with the key" * self.is_secure)
        self.assertIn("it is draining", history)
        await self.command(f"drain {member.address} --undo")
        self.assertTrue(member.catalog().available_endpoints("web"))
        (await candidacy.next(DEADLINE)).release()
        self.assertIn("programs set their own tags", await self.command(f"tag {member.address} a=b", 1))

    async def test_successor_leads_only_after_the_drained_leader_has_stopped(self):
        member, other = await self.member(accept_changes_from="host"), await self.member()
        async with await member.election("cron").campaign() as leadership:
            successor = asyncio.create_task(other.election("cron").campaign(DEADLINE))
            self.assertIn("still leads", await self.command(f"drain {member.address} --resign --timeout 300ms", 1))
            self.assertEqual((await leadership.lost(DEADLINE), successor.done()), ("drained", False))
        await (await successor).resign()
        with self.assertRaisesRegex(coterie.DeadlineError, "this member is draining"):
            await member.election("cron").campaign(0.3)
        await self.command(f"drain {member.address} --undo")
        self.assertTrue((await member.election("cron").campaign(DEADLINE)).is_leader())
        self.assertIn("an operator has drained it", await self.command("explain --election cron"))


class SecureDrainTest(DrainTest):
    is_secure = True
    seed_options = ("--lease", "5s")

    async def test_token_drains_by_default(self):
        member = await self.member()
        (key,) = pathlib.Path(self.cluster.directory.name).glob("*.key")
        await self.command(f"token --key-file {key} --drain --name alice --to alice.token")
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


class WarningTest(OperatorTest):
    is_secure = True

    async def wait_for_headline(self, is_expected):
        async def poll():
            while not is_expected(await self.command("top")):
                await asyncio.sleep(0.1)

        await asyncio.wait_for(poll(), DEADLINE)

    async def test_seeds_list_a_shared_warning_once_until_it_clears(self):
        file = pathlib.Path(self.cluster.directory.name, "own.token")
        file.write_text(self.cluster.token)
        for _ in range(2):
            await self.member(token=file)
        file.write_text("secret")
        await self.wait_for_headline(lambda it: it.startswith("WARNING: 2 members warn: the token file is unusable"))
        file.write_text(self.cluster.token)
        await self.wait_for_headline(lambda it: "warn" not in it)

    async def test_seeds_list_a_paused_campaign(self):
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


class RenewalTest(OperatorTest):
    is_secure = True

    def replace_token(self, member, text, expected):
        member.ask("lines.clear()")
        self.file.write_text(text, "utf-16")
        wait_until(lambda: any(expected in it for it in member.ask("lines")), expected)
        self.assertNotIn(text[:40], "".join(member.ask("lines")))

    def test_member_presents_a_new_token_and_survives_bad_ones(self):
        self.file = pathlib.Path(self.cluster.directory.name) / "join.token"
        member = self.remote(seeds=self.cluster.seeds, token_file=str(self.file))
        own, new = member.id(), self.cluster.sign("")
        self.replace_token(member, new, "TOKEN_RENEWED")
        self.replace_token(member, "not hexadecimal", "invalid join token")
        self.replace_token(member, self.cluster.sign("--read-only"), "reject the new token")
        self.assertEqual(member.id(), own)
        with coterie.join(seeds=self.cluster.seeds, token=self.cluster.token, timeout=DEADLINE) as watcher:
            member.remove_and_rejoin(watcher)

    async def test_file_is_read_as_people_save_it(self):
        file, token = pathlib.Path(self.cluster.directory.name) / "own.token", self.cluster.token
        with self.assertRaises(FileNotFoundError):
            await self.member(token=file)
        for encoding in ("utf-8", "utf-8-sig", "utf-16"):
            file.write_text(f" {token}\r\n", encoding)
            await self.member(token=file)
        for content in (b"", b"\xff\xfea", token.encode("utf-16-be"), b"ab" * 40_000):
            file.write_bytes(content)
            with self.assertRaisesRegex(ValueError, "own.token: "):
                await self.member(token=file)
