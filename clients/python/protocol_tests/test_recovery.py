"""A member follows real seeds through recoveries, restores and cuts. test_conformance.py has more such cases."""

import asyncio
import shutil
import subprocess
import unittest

from support import FaultTest, until, within_deadline
from test_member import DEADLINE

from coterie import wire
from coterie.secure import Authenticator
from coterie.seed_table import SeedTable


class RecoveryTest(FaultTest):
    def setUp(self):
        super().setUp()
        self.set("clusters.FOLLOW_AFTER", 0.5)

    def kill(self, seed):
        seed.kill()
        seed.wait()

    def start_again(self, nodes, seed, *options):
        place = nodes.directory.name
        quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
        nodes.running.append(subprocess.Popen([*seed.args, *options], cwd=place, **quiet))
        return nodes.running[-1]

    async def ask(self, nodes, *arguments):
        await asyncio.to_thread(nodes._ask, *arguments, "--config", str(nodes.config))

    async def restore(self, nodes):
        seed, directory = nodes.running[0], nodes.running[0].args[-1]
        await self.ask(nodes, "backup", "save", "cluster.backup")
        self.kill(seed)
        shutil.rmtree(directory)
        options = ("--address", nodes.seeds[0], "--data-dir", directory)
        await asyncio.to_thread(nodes._ask, "backup", "restore", "cluster.backup", *options)
        return seed

    async def test_candidate_campaigns_again_after_seeds_end_its_campaign(self):
        nodes = self.nodes(1, seed_options=("--lease", "1s"))
        member, other = await self.join(nodes.seeds, leases=True), await self.join(nodes.seeds, leases=True)
        own, first = member.id(), await other.election("jobs").campaign(DEADLINE)
        waiting = asyncio.create_task(member.election("jobs").campaign())
        self.addCleanup(waiting.cancel)
        await until(lambda: member._extension.elections.confirmed, "the campaign to commit")
        # The member still answers probes, so it stays in the cluster. It cannot withdraw.
        member._connect, connect = self.refuse, member._connect
        member._sessions[nodes.seeds[0]].connection.close()
        await first.resign(DEADLINE)
        async with await other.election("jobs").campaign(DEADLINE) as second:
            member._connect = connect
            await until(member.is_active, "a new lease")
            self.assertFalse(waiting.done())
        leadership = await within_deadline(waiting)
        self.assertEqual(leadership.id, own)
        self.assertGreater(leadership.token, second.token)

    async def refuse(self, *_, **__):
        raise ConnectionRefusedError

    async def test_announced_key_of_seed_is_accepted_beside_listed_one(self):
        nodes = self.nodes(1, is_secure=True)
        await self.join(nodes.seeds, token=nodes.token)
        ((seed, key),) = wire.seeds(nodes.seeds).items()
        other_key = "00" * 32
        for listed, announced in ((other_key, key), (key, other_key)):
            authenticator = Authenticator({seed: listed}, None)
            authenticator.add_seed(seed, announced)
            connection = await authenticator.dial(seed, None, DEADLINE)
            connection.close()
            await connection.end()
        with self.assertRaisesRegex(ConnectionError, "unexpected key"):
            await Authenticator({seed: other_key}, None).dial(seed, None, DEADLINE)


class SeedTableTest(unittest.TestCase):
    def test_empty_and_overlong_lists_are_ignored(self):
        table, names = SeedTable(["initial"]), [str(number) for number in range(65)]
        self.assertEqual([table.record(1, seeds) for seeds in ([], names, names[:64])], [False, False, True])

    def test_last_64_former_seeds_are_kept(self):
        table = SeedTable(["initial"])
        for number in range(100):
            table.record(number, [str(number)])
        self.assertEqual(table.known(), ["initial", "99", *map(str, range(35, 99))])
