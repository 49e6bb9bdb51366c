"""Tags, leases, elections, shards and services, against real seeds and a Rust peer."""

import asyncio
from pathlib import Path

from support import ClusterTest, FaultTest
from test_member import DEADLINE

import coterie
import coterie.aio


class FeatureTest(ClusterTest):
    pass


class SecureFeatureTest(FeatureTest):
    is_secure = True

    def join(self, **options):
        self.token = self.nodes._ask("token", "--key-file", next(Path(self.nodes.directory.name).glob("*.key")).name)
        return super().join(**options)


class ArgumentTest(ClusterTest):
    def test_campaigns_and_services_are_limited(self):
        async def exceed():
            async with await coterie.aio.join(seeds=self.nodes.seeds, timeout=DEADLINE) as member:
                await asyncio.gather(*(member.election(f"e{n}").campaign(DEADLINE) for n in range(32)))
                with self.assertRaisesRegex(coterie.RejectedError, "maximum of 32 campaigns"):
                    await member.election("another").campaign(DEADLINE)
                await asyncio.gather(*(member.advertise(f"s{n}", 80) for n in range(32)))
                with self.assertRaisesRegex(ValueError, "at most 32 services"):
                    await member.advertise("another", 80)

        asyncio.run(exceed())


class SeedFaultTest(FaultTest):
    async def test_successor_of_an_early_loss_waits_for_the_resignation(self):
        nodes = self.nodes(1, seed_options=("--lease", "60s"))
        member, other = await self.join(nodes.seeds, leases=True), await self.join(nodes.seeds, leases=True)
        leadership = await member.election("jobs").campaign(DEADLINE)
        successor = asyncio.ensure_future(other.election("jobs").campaign(DEADLINE))
        self.addCleanup(successor.cancel)
        # A change of the seeds can end a lease in the same way.
        member._extension.lease.clear()
        member._extension.poll()
        self.assertEqual(await leadership.lost(DEADLINE), "lease_lapsed")
        # A withdrawal would commit before these.
        for turn in "ab":
            await member.set_tags({"turn": turn}, DEADLINE)
        self.assertEqual(member._extension.elections.leader("jobs"), coterie.Leader(leadership.id, leadership.token))
        await leadership.resign()
        self.assertGreater((await successor).token, leadership.token)
