"""The identity and the view of a member across restarts, removals and restored seeds."""

import asyncio
import shutil

from nodes import DEADLINE, IS_LAST_RELEASE
from support import FaultTest, own_id, until, wait_until, within_deadline

import coterie


class IdentityTest(FaultTest):
    async def test_new_process_at_same_address_is_new_member(self):
        nodes = self.nodes(1)
        address = f"127.0.0.1:{nodes.reserve_port()}"
        old = self.remote(seeds=nodes.seeds, address=address)
        incarnation = old.ask("member.id().incarnation")
        old.kill()
        new = await self.join(nodes.seeds, address)
        self.assertGreater(own_id(new).incarnation, incarnation)

    def test_removed_member_rejoins_without_reset(self):
        nodes = self.nodes(3)
        with coterie.join(seeds=nodes.seeds, timeout=DEADLINE) as watcher:
            nodes.peer()
            wait_until(lambda: len(watcher.view()) == 2, "the peer to join")
            member = self.remote(seeds=nodes.seeds)
            member.remove_and_rejoin(watcher)
        self.assertEqual(member.ask("member.view().resets"), 0)


class RestoreTest(FaultTest):
    def restart(self, nodes, change_directory):
        """Kills all seeds, calls `change_directory` with each data directory, and starts the seeds again."""
        seeds, nodes.running = nodes.running, []
        for seed in seeds:
            nodes.kill(seed)
        for seed in seeds:
            change_directory(nodes.data_directory(seed))
            nodes.restart(seed)

    def back_up(self, directory):
        shutil.copytree(directory, directory.with_suffix(".backup"))

    def restore(self, directory):
        shutil.rmtree(directory)
        directory.with_suffix(".backup").rename(directory)

    async def advance_epoch(self, nodes, member, token=None):
        """Lets enough members come and go that the elections and rejoins after a restore do not catch up."""
        others = await asyncio.gather(*(self.join(nodes.seeds, token=token) for _ in range(8)))
        epoch = max(other.view().epoch for other in others)
        await until(lambda: member.view().epoch >= epoch, "the joins to appear in the view")
        await asyncio.gather(*(other.leave() for other in others))

    async def expect_reset(self, nodes, member, change_directory, goes_back=True):
        before, changes = member.view(), member.changes()
        with self.assert_warns("EPOCHS_RESET|CLUSTER_CHANGED"):
            self.restart(nodes, change_directory)
            await until(lambda: member.view().resets, "the reset")
        self.assertEqual(member.view().epoch < before.epoch, goes_back)
        self.assertEqual((before.resets, member.view().resets), (0, 1))
        while (change := await within_deadline(anext(changes))).member.address != member.address:
            pass
        self.assertEqual((change.what, change.view.resets), ("replaced", 1))

    async def test_member_in_backup_follows_restored_seeds(self):
        nodes = self.nodes(3)
        member = await self.join(nodes.seeds)
        before = own_id(member)
        self.restart(nodes, self.back_up)
        await self.advance_epoch(nodes, member)
        self.assertEqual(own_id(member), before, "a restart without a restore caused a rejoin")
        await self.expect_reset(nodes, member, self.restore)
        other = await self.join(nodes.seeds)
        await until(lambda: member.view() == other.view(), "both members to have the same view")

    async def test_member_missing_from_backup_rejoins(self):
        nodes = self.nodes(1)
        first = await self.join(nodes.seeds)
        self.restart(nodes, self.back_up)
        await self.advance_epoch(nodes, first)
        await first.leave()
        member = await self.join(nodes.seeds)
        await self.expect_reset(nodes, member, self.restore)
        self.assertIn(own_id(member), (await self.join(nodes.seeds)).view())

    async def test_secure_member_follows_recreated_seeds(self):
        nodes = self.nodes(1, is_secure=True)
        member = await self.join(nodes.seeds, token=nodes.token)
        await self.advance_epoch(nodes, member, nodes.token)
        # A new cluster starts its epochs at the time. One of the last release starts at 0.
        await self.expect_reset(nodes, member, shutil.rmtree, goes_back=IS_LAST_RELEASE)
