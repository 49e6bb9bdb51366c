"""Fills a real cluster with instances up to its limit. `.ci/full python` runs it, because it needs 126 members."""

import asyncio
from dataclasses import replace

from nodes import DEADLINE
from support import FaultTest, until, web

import coterie

# With this tag, an instance takes 8,000 bytes. A member has space for 8 of them, and the cluster for 1,000.
TAG = "a" * 7_984
# The default would remove members while the downloads of the catalog take every core.
TIMEOUT = ("--failure-timeout", "10s")


class FullCatalogTest(FaultTest):
    async def add_instances(self, nodes, member, count):
        """Starts peers with that many large instances, and waits until `member` lists them."""
        expected = len(member.catalog().endpoints("web")) + count
        for start in range(0, count, 8):
            services = [f"--service=web:80,id={number},tag={TAG}" for number in range(min(8, count - start))]
            nodes.peer(*TIMEOUT, "--state-dir", "none", *services)
        await until(lambda: len(member.catalog().endpoints("web")) == expected, f"{expected} instances")

    async def test_full_cluster_refuses_single_instances(self):
        nodes = self.nodes(1, seed_options=TIMEOUT)
        member = await self.join(nodes.seeds, failure_timeout=10)
        # This leaves space for two instances.
        for count in [40] * 24 + [38]:
            await self.add_instances(nodes, member, count)
        large = [web(str(number), tags=[TAG]) for number in range(3)]
        results = await asyncio.gather(*(member.register(it, DEADLINE) for it in large), return_exceptions=True)
        self.assertEqual(results[:2], [None, None])
        self.assertRegex(repr(results[2]), "RejectedError.*the limit of 8000000 bytes for all instances")
        with self.assertRaises(coterie.RejectedError):
            await member.register(replace(large[0], metadata={"one": "more"}), DEADLINE)
        await member.set_instance_health("0", "unhealthy", DEADLINE)
        shown = [endpoint.instance for endpoint in member.catalog().endpoints_of(member.id())]
        self.assertEqual(shown, [replace(large[0], health="unhealthy"), large[1]])
