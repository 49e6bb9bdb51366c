"""Shard groups against real seeds. test_shard_group_rules.py has the cases that depend on time."""

import asyncio
import subprocess

from support import ClusterTest, FaultTest, until
from test_member import DEADLINE

import coterie
import coterie.aio


def take(candidacy, count):
    return [candidacy.next(DEADLINE) for _ in range(count)]


class BlockingTest(ClusterTest):
    # The lease is so long that no stall of the machine ends it.
    seed_options = ("--lease", "60s")

    def group(self, member, shards=4):
        return member.shard_group(self._testMethodName[:63], shards)


class AsyncioTest(FaultTest):
    async def own_shard(self, nodes, **options):
        """Returns a new member, its candidacy and the only shard."""
        member = await self.join(nodes.seeds, hand_over_timeout=0, **options)
        candidacy = await member.shard_group("jobs", 1).join(DEADLINE)
        return member, candidacy, await candidacy.next(DEADLINE)

    async def assert_granted_again(self, candidacy, lost):
        async with await candidacy.next(DEADLINE) as shard:
            self.assertGreater(shard.token, lost.token)

    def restart(self, nodes, *options, without=()):
        arguments = [argument for argument in nodes.running[0].args if argument not in without]
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        nodes.running = [subprocess.Popen([*arguments, *options], cwd=nodes.directory.name, **quiet)]

    def kill_seed(self, nodes):
        nodes.running[0].kill()
        nodes.running[0].wait()

    async def ask(self, nodes, *arguments):
        await asyncio.to_thread(nodes._ask, *arguments, "--config", str(nodes.config))

    async def test_owner_that_is_cut_off_loses_its_shard_before_the_next_owner_starts(self):
        nodes = self.nodes(1, seed_options=("--lease", "1s"))
        member, _, shard = await self.own_shard(nodes)

        async def refuse(*_, **__):
            raise ConnectionRefusedError

        # The member still answers probes, so only the end of its lease can free the shard.
        member._connect = refuse
        for session in member._sessions.values():
            session.connection.close()
        _, _, moved = await self.own_shard(nodes)
        self.assertEqual((shard.is_owner(), moved.token > shard.token), (False, True))
        self.assertIsNotNone(await shard.lost(0))
        moved.release()

    async def assert_groups_need_upgrade(self, version, *options):
        limit = ("--max-cluster-version", version)
        nodes = self.nodes(1, seed_options=(*limit, *options))
        member = await self.join(nodes.seeds)
        with self.assertRaisesRegex(coterie.UnsupportedError, "seeds that support cluster version 5; install"):
            await member.shard_group("jobs", 1).join(DEADLINE)
        self.kill_seed(nodes)
        self.restart(nodes, without=limit)
        sync = member._extension.sync
        await until(lambda: [it for it in sync.trusted() if it.version == 7 and it.is_settled], "a newer session")
        with self.assertRaisesRegex(coterie.UnsupportedError, "need cluster version 5.* run `coterie upgrade`"):
            await member.shard_group("jobs", 1).join(DEADLINE)
        await self.ask(nodes, "upgrade")
        await until(lambda: [it for it in sync.trusted() if it.cluster_version == 8], "the new cluster version")
        async with await (await member.shard_group("jobs", 1).join(DEADLINE)).next(DEADLINE) as shard:
            self.assertEqual(shard.id, member.id())
