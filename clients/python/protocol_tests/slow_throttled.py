"""Transfers in real time that outlast every default timeout. `.ci/full python` runs them."""

import asyncio
import time

from support import until
from test_throttled import Throttle, ThrottledCluster, ThrottledProxy

import coterie.aio
from coterie import sockets, wire


class LongTransferTest(ThrottledCluster):
    async def download(self, is_secure, providers, rate):
        await self.start_cluster(is_secure, providers)
        self.throttle.rate, started_at = rate, time.monotonic()
        joining = asyncio.create_task(
            coterie.aio.join(seeds=self.seeds, token=self.token, timeout=120, leases=True, fast_detection=True)
        )
        await until(lambda: len(self.provider.view()) > providers, "the commit of the join")
        committed = self.provider.view()
        async with await joining as member:
            seconds = time.monotonic() - started_at
            await self.settle(member)
            print(f"{self.throttle.carried} bytes for a catalog of {self.catalog_bytes}; joined in {seconds:.1f} s")
            self.assertIn(member.id(), committed)
            self.assertEqual(self.take_copies(), 1)
            self.throttle.rate = 1e9

    async def test_member_joins_behind_256_kbit(self):
        await self.download(is_secure=False, providers=11, rate=32_000)

    async def test_member_with_lease_joins_although_a_tls_record_outlasts_a_ping(self):
        await self.download(is_secure=True, providers=2, rate=3_000)

    async def test_large_broadcast_keeps_its_link(self):
        self.set("aio.LINKS", 0)
        self.set("aio.SETTLE_TIMEOUT", 0)
        seeds, throttle, connect = self.nodes(1).seeds, Throttle(), sockets.connect
        sender, receiver = await self.join(seeds), await self.join(seeds)
        proxy = await self.start(ThrottledProxy(sender.address, throttle))
        routes = {wire.split(sender.address): wire.split(proxy.address)}
        self.set("sockets.connect", lambda *target: connect(*routes.get(target, target)))
        await receiver._dial(sender.address)
        await until(lambda: any(link.syncs for link in sender._links.values()), "the link")
        throttle.rate, messages = 32_000, receiver.messages()
        await sender.broadcast("x" * 600_000)
        self.assertEqual(len((await messages.next_or_missed(90)).content), 600_000)
        self.assertEqual((len(sender._links), len(proxy.tasks)), (1, 1))
