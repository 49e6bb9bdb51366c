"""Fills a real cluster with instances up to its limit. `.ci/full python` runs it, because it needs 32 members."""

import asyncio
from dataclasses import replace

from nodes import DEADLINE
from support import FaultTest, web

import coterie


class FullCatalogTest(FaultTest):
    async def test_full_cluster_refuses_single_instances(self):
        nodes = self.nodes(1)
        # Each instance takes 8,000 bytes.
        large = [web(str(number), tags=["a" * 7_984]) for number in range(8)]
        for _ in range(31):
            member = await self.join(nodes.seeds)
            await asyncio.gather(*(member.register(instance, DEADLINE) for instance in large))
        member = await self.join(nodes.seeds)
        results = await asyncio.gather(*(member.register(it, DEADLINE) for it in large[:3]), return_exceptions=True)
        self.assertEqual(results[:2], [None, None])
        self.assertRegex(repr(results[2]), "RejectedError.*the limit of 2000000 bytes for all instances")
        with self.assertRaises(coterie.RejectedError):
            await member.register(replace(large[0], metadata={"one": "more"}), DEADLINE)
        await member.set_instance_health("0", "unhealthy", DEADLINE)
        shown = [endpoint.instance for endpoint in member.catalog().endpoints_of(member.id())]
        self.assertEqual(shown, [replace(large[0], health="unhealthy"), large[1]])
