"""Failing and stopped work against real seeds. test_failure_rules.py has the cases that depend on time."""

import asyncio

from support import ClusterTest, FaultTest, until, wait_until
from test_instance_rules import web
from test_member import DEADLINE

import coterie

UNCAUGHT = """
import sys, coterie
member = coterie.join(seeds=sys.argv[2:], timeout=30)
member.shard_group(sys.argv[1], 1).join(30)
raise OSError("the work failed")
"""


class BlockingTest(ClusterTest):
    # The lease is so long that no stall of the machine ends it.
    seed_options = ("--lease", "60s")

    def ask(self, *command):
        return self.nodes._ask(*command, "--config", str(self.nodes.config))

    def is_listed(self, group):
        """Returns whether the peer's seed lists a group, once it has no candidate."""

        def find():
            return [it for it in self.get("/v1/shard-groups")["groups"] if it["group"] == group]

        wait_until(lambda: not any(it["candidates"] for it in find()), "the end of the candidacy")
        return bool(find())

    def claims(self, subject, cause):
        """Returns the claim of each entry in the history of `subject` that has this kind of cause."""
        events = self.get(f"/v1/history?{subject}")["events"]
        return list({it["epoch"]: it.get("claim") for it in events if it["cause"]["kind"] == cause}.values())


class AsyncioTest(FaultTest):
    async def test_unreachable_member_keeps_its_records_and_its_history(self):
        nodes = self.nodes(1, seed_options=("--lease", "60s"))
        member, reader = await self.join(nodes.seeds, leases=True), await self.join(nodes.seeds)
        own, listener = member.id(), member._listener
        await until(member.is_active, "a lease")
        for name in "ab":
            await member.register(web(name), DEADLINE)

        def shows(*health):
            return all([it.instance.health for it in one.catalog().endpoints("web")] == [*health] for one in both)

        # The member keeps its session, but the probes of the seed are refused.
        both = (member, reader)
        listener.close()
        reader._extension.sync.trusted()[0].connection.say(
            "COTERIE_REPORT", coterie.signing.id_fields(own), cause="connection_lost"
        )
        await until(lambda: shows("unhealthy", "unhealthy"), "the mark")
        await member.set_instance_health("a", "unhealthy", DEADLINE)
        sequence = member._extension.instances.shown.sequence
        host, port = coterie.wire.split(member.address)
        server = await asyncio.start_server(member._accept, host, port)
        self.addCleanup(server.close)
        await until(lambda: shows("unhealthy", "healthy"), "the end of the mark")
        self.assertEqual((member.id(), member.view().resets, reader.view().resets), (own, 0, 0))
        self.assertEqual(member._extension.instances.shown.sequence, sequence)
