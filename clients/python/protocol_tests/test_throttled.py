"""A member that reaches real seeds through proxies, which count the bytes and can limit their rate."""

import asyncio
import contextlib
import sys
import time
import unittest
from pathlib import Path

from support import FaultTest, Proxy, until, within_deadline
from test_member import DEADLINE

import coterie.aio
from coterie import sockets, wire

INSTANCE_BYTES, INSTANCES = 7_000, 8
"""The size and the number of the instances that each provider registers."""


class Throttle:
    """The link that the proxies share. `rate` limits the bytes per second that the member receives."""

    def __init__(self):
        self.rate, self.carried, self.allowed = 1e9, 0, float("inf")
        self._free_at = 0.0

    async def carry(self, size):
        await until(lambda: self.carried < self.allowed, "the link to open")
        self.carried += size
        self._free_at = max(self._free_at, time.monotonic()) + size / self.rate
        await asyncio.sleep(self._free_at - time.monotonic())


class ThrottledProxy(Proxy):
    def __init__(self, target, throttle):
        super().__init__(target)
        self.throttle = throttle

    async def copy(self, reader, writer):
        is_download = wire.join(*writer.get_extra_info("sockname")) == self.address
        with contextlib.suppress(OSError):
            while (data := await reader.read(1_400)) and not writer.is_closing():
                if is_download:
                    await self.throttle.carry(len(data))
                writer.write(data)
        writer.close()


class ThrottledCluster(FaultTest):
    async def start_cluster(self, is_secure, providers, options=()):
        """Fills the catalog. All later connections to the seeds pass the throttle."""
        nodes = self.cluster = self.nodes(3, is_secure, ("--lease", "10s", *options) if is_secure else options)
        self.seeds, self.token = nodes.seeds, nodes.token if is_secure else None
        self.catalog_bytes = providers * INSTANCES * INSTANCE_BYTES
        for _ in range(providers):
            self.provider = await self.join(self.seeds, token=self.token, tags={"zone": "é"})
            await self.provider.advertise("db", 5432, timeout=DEADLINE)
            tags = ["x" * INSTANCE_BYTES]
            instances = (coterie.ServiceInstance("web", 80, id=str(it), tags=tags) for it in range(INSTANCES))
            await asyncio.gather(*(self.provider.register(it, DEADLINE) for it in instances))
            await self.settle(self.provider)
        self.throttle, connect = Throttle(), sockets.connect
        self.proxies = {it: await self.start(ThrottledProxy(it, self.throttle)) for it in wire.seeds(self.seeds)}
        routes = {wire.split(seed): wire.split(proxy.address) for seed, proxy in self.proxies.items()}
        self.set("sockets.connect", lambda *target: connect(*routes.get(target, target)))

    async def settle(self, member):
        await until(lambda: sum(it.is_settled for it in member._extension.sync.trusted()) == 3, "three sessions")

    def take_copies(self):
        carried, self.throttle.carried = self.throttle.carried, 0
        return carried // self.catalog_bytes


class ThrottledTest(ThrottledCluster):
    async def test_catalog_is_downloaded_once_for_a_join_a_reconnect_and_a_rejoin(self):
        # On a stalled machine, the member would rightly ask a second seed.
        self.set("admission.FIRST_PATIENCE", DEADLINE / 2)
        # If the seeds marked or removed a stalled provider, they would push its instances again.
        options = ("--failure-timeout", "10s")
        await self.start_cluster(is_secure=True, providers=3, options=options)
        # This instance has fields that JSON lacks, so the digest must omit them.
        (directory := Path(self.cluster.directory.name) / "services").mkdir()
        (directory / "api.json").write_text('{"service": {"name": "Api", "port": 81, "check": {"ttl": "1h"}}}')
        self.cluster.peer("--services-dir", str(directory), *options)
        await until(lambda: self.provider.catalog().endpoints("api"), "the instance of the Rust peer")
        member = await self.join(self.seeds, token=self.token)
        await self.settle(member)
        self.assertEqual(self.take_copies(), 1)
        for session in member._sessions.values():
            session.connection.close()
        await self.provider.advertise("cache", 6379, timeout=DEADLINE)
        await self.settle(member)
        self.assertEqual(self.take_copies(), 0)
        before = member.id()
        member._rejoin("removed")
        await self.settle(member)
        self.assertNotEqual(member.id(), before)
        self.assertEqual(self.take_copies(), 0)
        await until(lambda: member.catalog() == self.provider.catalog(), "equal catalogs")

    @unittest.skipUnless(sys.platform == "linux", "needs the counters of Linux")
    async def test_part_of_a_tls_record_counts_as_progress(self):
        from coterie.closed import Guard

        guard, accepted, throttle = Guard({}, None), asyncio.Queue(), Throttle()
        server = await asyncio.start_server(lambda *it: accepted.put_nowait(it), "127.0.0.1", 0, ssl=guard.server)
        self.addCleanup(server.close)
        proxy = await self.start(ThrottledProxy(wire.join(*server.sockets[0].getsockname()), throttle))
        receiver = await wire.Connection.open(proxy.address, DEADLINE, guard._client)
        sender = wire.Connection(*await within_deadline(accepted.get()))
        for connection in (receiver, sender):
            self.addAsyncCleanup(connection.end)
            self.addCleanup(connection.close)
        before, throttle.allowed = receiver.traffic(), throttle.carried + 8_000
        sender.say("GOSSIP", content="x" * 15_000)
        hearing = asyncio.create_task(receiver.hear())
        await until(lambda: receiver.traffic().moved_since(before) >= 8_000, "progress")
        self.assertEqual(receiver.frame_bytes, 0)
        throttle.allowed = float("inf")
        self.assertEqual(len((await within_deadline(hearing))["content"]), 15_000)
