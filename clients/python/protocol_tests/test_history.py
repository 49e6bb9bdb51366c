"""The identity and the view of a member across restarts, removals and restored seeds."""

import asyncio
import shutil
import subprocess
import unittest
from pathlib import Path

from support import FaultTest, ScriptedSeed, until, within_deadline
from test_member import DEADLINE

from coterie import wire
from coterie.history import Roster

OTHER = "127.0.0.1:1"


async def list_members(seed):
    """Returns the members according to a seed, or None if it does not answer yet."""
    connection = await wire.Connection.open(seed, DEADLINE)
    connection.say("PEER_LIST_REQUEST")
    answer = await within_deadline(connection.hear())
    connection.close()
    return answer and {wire.at(peer): peer["incarnation"] for peer in answer["peer_list"]}


class IdentityTest(FaultTest):
    pass


class RestoreTest(FaultTest):
    def setUp(self):
        super().setUp()
        self.set("history.CATCH_UP_TIME", 0.3)

    def restart(self, nodes, change_directory):
        """Kills all seeds, calls `change_directory` with each data directory, and starts the seeds again."""
        for seed in nodes.running:
            seed.kill()
            seed.wait()
        for seed in nodes.running:
            change_directory(Path(seed.args[-1]))
        place = nodes.directory.name
        nodes.running = [subprocess.Popen(seed.args, stdout=subprocess.DEVNULL, cwd=place) for seed in nodes.running]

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

    async def expect_reset(self, nodes, member, change_directory):
        before, changes = member.view(), member.changes()
        with self.assertLogs("coterie", "WARNING") as logs:
            self.restart(nodes, change_directory)
            await until(lambda: member.view().epoch < before.epoch, "the epoch to go back")
        self.assertIn("epochs went back", "".join(logs.output))
        self.assertEqual((before.resets, member.view().resets), (0, 1))
        while (change := await within_deadline(anext(changes))).member.address != member.address:
            pass
        self.assertEqual((change.what, change.view.resets), ("replaced", 1))


class EvidenceTest(FaultTest):
    """Scripted seeds get no time to catch up, so only the evidence decides whether the member rejoins."""

    def setUp(self):
        super().setUp()
        self.set("history.CATCH_UP_TIME", 0)
        self.set("aio.VIEW_EVERY", 0.01)
        # After a stall, the member would close the session of the seed that confirms its view.
        self.set("session.LIST_TIMEOUT", 600.0)

    async def join_three(self, *epochs):
        seeds = [await self.start(ScriptedSeed(epoch, {OTHER: 1})) for epoch in epochs]
        member = await self.join([seed.address for seed in seeds])
        await asyncio.gather(*(seed.polled(2) for seed in seeds))
        self.assertEqual(member.view().epoch, max(epochs))
        return member, seeds

    def assert_unchanged(self, member, seeds):
        self.assertEqual((member.view().epoch, member.view().resets), (10, 0))
        self.assertEqual(len({life for seed in seeds for life in seed.lives}), 1)

    async def test_lagging_majority_causes_no_rejoin(self):
        member, seeds = await self.join_three(10, 5, 5)
        await seeds[0].stop()
        await seeds[1].polled(10)
        self.assert_unchanged(member, seeds)
        self.assertEqual(len(seeds[1].lives), 1, "polls must not reach the leader")

    async def test_restarted_seeds_cause_no_rejoin_while_one_confirms(self):
        member, seeds = await self.join_three(10, 10, 10)
        seeds[0].epoch = seeds[1].epoch = 5
        await seeds[0].polled(10)
        self.assert_unchanged(member, seeds)

    async def test_restarted_minority_causes_no_rejoin(self):
        member, seeds = await self.join_three(10, 10, 10)
        await asyncio.gather(seeds[1].stop(), seeds[2].stop())
        seeds[0].epoch = 5
        await seeds[0].polled(10)
        self.assert_unchanged(member, seeds)

    async def test_seeds_without_leader_cause_no_rejoin(self):
        member, seeds = await self.join_three(10, 10, 10)
        for seed in seeds:
            seed.epoch, seed.registration = 5, {"status": "timeout", "reason": "no_quorum", "retry": True}
        await until(lambda: max(len(seed.lives) for seed in seeds) > 4, "several failed checks")
        self.assert_unchanged(member, seeds)

    async def test_other_list_under_same_epoch_resets_view(self):
        member, seeds = await self.join_three(10, 10, 10)
        changes = member.changes()
        with self.assertLogs("coterie", "WARNING"):
            for seed in seeds:
                seed.other_life += 1
            found = [await within_deadline(anext(changes)) for _ in range(2)]
        expected = {("replaced", address, 1) for address in (OTHER, member.address)}
        self.assertEqual({(change.what, change.member.address, change.view.resets) for change in found}, expected)


class RosterTest(unittest.TestCase):
    def test_only_impossible_lists_contradict(self):
        held = Roster(10, 2, {"a": (3, 1), "b": (8, 1)})
        for epoch, others, expected in [
            (5, {"a": (3, 1), "left-since": (4, 1)}, False),
            (12, {"b": (11, 2)}, False),
            (10, held.others, False),
            (10, {"a": (3, 1)}, True),
            (5, {}, True),
            (12, {"unknown": (9, 1)}, True),
            (12, {"a": (3, 2)}, True),
            (500_009, {"unknown": (9, 1)}, True),
            (500_010, {"unknown": (9, 1)}, False),
        ]:
            with self.subTest(epoch=epoch, others=others):
                self.assertEqual(Roster(epoch, 2, others).contradicts(held), expected)

    def test_samples_of_large_cluster_do_not_contradict(self):
        one, other = (Roster(9_000, 2, {str(n): (n, 1) for n in range(at, at + 4_999)}) for at in (3, 100))
        self.assertFalse(one.contradicts(other))
