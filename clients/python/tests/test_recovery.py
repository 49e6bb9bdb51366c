"""A member follows real seeds through recoveries and restores."""

import asyncio
import shutil
import signal
import time
from pathlib import Path

from nodes import DEADLINE
from support import FaultTest, until, wait_until


class RecoveryTest(FaultTest):
    async def test_member_follows_added_seed_that_lags(self):
        nodes = self.nodes(1)
        member, other = await self.join(nodes.seeds), await self.join(nodes.seeds)
        own, cluster, port = member.id(), member.view().cluster, nodes.reserve_port()
        await asyncio.to_thread(nodes.ask, "seed-add", f"127.0.0.1:{port}")
        nodes.config.write_text(f"{nodes.config.read_text()}\n127.0.0.1,{port}")
        directory, older = (Path(nodes.directory.name) / name for name in ("added", "older"))
        added = nodes.run("seed", port, "--data-dir", str(directory))
        await asyncio.to_thread(wait_until, lambda: nodes.voters() == 2, "the second voter")
        # Both seeds have stored this entry, and with it the commit of the earlier ones.
        await member.set_tags({"role": "worker"}, DEADLINE)
        nodes.kill(added)
        shutil.copytree(directory, older)
        added = nodes.restart(added)
        await other.set_tags({"role": "lost"}, DEADLINE)
        await other.leave()
        await until(lambda: len(member.view()) == 1, "the departure that the survivor will lack")
        nodes.kill(nodes.running[0])
        nodes.kill(added)
        shutil.rmtree(directory)
        older.rename(directory)
        with self.assert_warns("CLUSTER_CHANGED"):
            nodes.restart(added, "--force-new-cluster", cluster[:4])
            await until(lambda: member.view().cluster != cluster, "the view of the recovered cluster")
        await member.set_tags({"role": "recovered"}, DEADLINE)
        self.assertEqual((member.id(), member.view().resets), (own, 0))

    async def test_restore_takes_no_service_out_of_catalog(self):
        nodes = self.nodes(1)
        client, server = await self.join(nodes.seeds), self.remote(seeds=nodes.seeds, pause_tolerance=60)
        server.ask('member.register(coterie.ServiceInstance("web", 80))')
        await until(lambda: client.catalog().available_endpoints("web"), "the service")
        before, cluster = client.catalog(), client.view().cluster
        with self.assert_warns("CLUSTER_CHANGED"):
            await asyncio.to_thread(nodes.ask, "backup", "save", "cluster.backup")
            await asyncio.to_thread(nodes.restore, nodes.running[0])
            server.process.send_signal(signal.SIGSTOP)
            nodes.restart(nodes.running[0])
            await until(lambda: client.view().cluster != cluster, "the view of the restored cluster")
            await until(lambda: client.id() in client.view(), "the rejoin")
            self.assertEqual((len(client.view()), client.catalog(), client.catalog().epoch), (1, before, before.epoch))
            server.process.send_signal(signal.SIGCONT)
            await until(lambda: client.catalog() != before, "the catalog of the restored cluster")
        self.assertEqual([str(it.member) for it in client.catalog().available_endpoints("web")], [server.id()])

    async def test_join_after_restore_waits_for_other_members(self):
        nodes = self.nodes(1)
        await (await self.join(nodes.seeds)).leave()
        await asyncio.to_thread(nodes.ask, "backup", "save", "cluster.backup")
        await asyncio.to_thread(nodes.restore, nodes.running[0])
        started_at = time.monotonic()
        nodes.restart(nodes.running[0])
        await self.join(nodes.seeds)
        # The rejoin period lasts 10 s. A busy machine can only lengthen the measured time.
        self.assertGreater(time.monotonic() - started_at, 9)
