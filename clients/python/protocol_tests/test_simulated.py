"""Behaviour that the shared conformance cases cannot state, in the same simulated time."""

import asyncio
import functools
import logging
import time
import unittest

import test_member  # noqa: F401 (makes the client importable)

# isort: split
import simulated_loop
from model_seeds import Seeds, seed_address
from test_conformance import OWN_ADDRESS

import coterie
import coterie.aio
from coterie.wire import place


def simulated(test):
    @functools.wraps(test)
    def run(self):
        simulated_loop.run(test(self), self.seeds.connect)

    return run


class ModelSeedsTest(unittest.TestCase):
    def setUp(self):
        self.seeds = Seeds()
        logging.disable(logging.WARNING)
        self.addCleanup(logging.disable, logging.NOTSET)

    def play(self, *steps):
        for step in steps:
            verb, *words = step.split()
            self.seeds.run(verb, words, dict(word.split("=") for word in words if "=" in word))


class SimulatedTest(ModelSeedsTest):
    def join(self, seeds="1", **options):
        return coterie.aio.join(OWN_ADDRESS, seeds=map(seed_address, seeds.split(",")), **options)

    async def read_all(self, events):
        found = []
        while True:
            try:
                found.append(await asyncio.wait_for(anext(events), 5))
            except asyncio.TimeoutError:
                return [(event.what, event.token) for event in found]

    @simulated
    async def test_shard_gets_new_token_only_if_batch_may_hide_another_owner(self):
        self.play("log a seeds=1", "start 1 a")
        async with await self.join() as member:
            self.play("commit a tag=6001:cache")
            events = member.shards(coterie.Shards(1, {"role": "cache"}))
            self.assertEqual(await self.read_all(events), [("gained", 2)])
            self.play("commit a join=7002 join=7003 leave=7002")
            self.assertEqual(await self.read_all(events), [])
            self.play("commit a tag=6001:web tag=6001:cache")
            self.assertEqual(await self.read_all(events), [("lost", 2), ("gained", 7)])
            self.play("stop 1", "commit a join=7004 leave=7004", "rebuild a", "start 1 a")
            self.assertEqual(await self.read_all(events), [("lost", 7), ("gained", 9)])

    @simulated
    async def test_member_rejoins_within_a_second_after_each_removal(self):
        self.play("log a seeds=1", "start 1 a")
        async with await self.join() as member:
            for removals in range(1, 10):
                self.play("commit a die=6001")
                await asyncio.sleep(1.01)
                self.assertEqual(member.id(), coterie.MemberId(OWN_ADDRESS, 1 + 2 * removals))

    @simulated
    async def test_whole_view_gives_certainty_of_death(self):
        self.play("log a seeds=1", "commit a join=7002", "start 1 a")
        async with await self.join() as member:
            changes = member.changes()
            self.play("stop 1", "commit a die=7002", "compact a", "start 1 a")
            death = await asyncio.wait_for(anext(changes), 5)
            self.assertEqual((death.what, death.certainty), ("died", "refused"))

    @simulated
    async def test_join_timeout_names_tie_and_rejoin_period(self):
        self.play("log a seeds=1", "log x seeds=2", "start 1 a rejoining", "start 2 x")
        with self.assertRaisesRegex(coterie.DeadlineError, "5001: belongs to cluster a.*5002: belongs to cluster x"):
            await self.join("1,2", timeout=5)
        with self.assertRaisesRegex(coterie.DeadlineError, "restored, and its members are still rejoining"):
            await self.join(timeout=5)

    @simulated
    async def test_joiner_changes_its_choice_until_it_is_admitted(self):
        self.play("log a seeds=2,3", "log x seeds=1", "start 1 x no-quorum")
        joining = asyncio.create_task(self.join("1,2,3"))
        await asyncio.sleep(3.1)
        self.play("start 2,3 a")
        async with await asyncio.wait_for(joining, 1.01) as member:
            self.assertEqual((member.view().cluster, member.view().resets), ("a", 0))

    @simulated
    async def test_longer_failure_timeout_lengthens_rejoin_period(self):
        self.play("log a seeds=1", "start 1 a rejoining")
        started_at, joining = time.monotonic(), asyncio.create_task(self.join())
        await asyncio.sleep(1)
        self.seeds.sessions[0].send([("SESSION_TIMEOUT", {"ms": 6000})])
        async with await joining:
            self.assertEqual(round(time.monotonic() - started_at), 20)

    @simulated
    async def test_slow_pings_do_not_count_as_loss_of_quorum(self):
        self.play("log a seeds=1", "log x seeds=2,3", "start 1 a")
        async with await self.join("1,2,3") as member:
            self.seeds.sessions[0].send([("PING_EVERY", {"ms": 10_000}), ("PONG", {"ready": True})])
            self.play("start 2,3 x")
            await asyncio.sleep(60)
            self.assertEqual((member.view().cluster, member.view().resets), ("a", 0))

    def gossip(self, origin, incarnation, sequence):
        return {"content": "hello", **place("origin_", origin), "incarnation": incarnation, "seq": sequence}

    @simulated
    async def test_broadcast_skips_numbers_of_earlier_process_with_same_member_id(self):
        self.play("log a seeds=1", "start 1 a")
        async with await self.join() as member:
            incarnation = member.view().members[OWN_ADDRESS].incarnation
            for sequence in (1, 2, 4):
                member._gossip.handle_basic(self.gossip(OWN_ADDRESS, incarnation, sequence), None)
            member._gossip.handle_basic(self.gossip(OWN_ADDRESS, incarnation + 1, 3), None)
            await member.broadcast("new")
            await member.broadcast("new")
            recent = member._gossip.recent.get()
            self.assertEqual([sent["seq"] for sent in recent if sent["content"] == "new"], [3, 5])

    @simulated
    async def test_message_under_reused_member_id_is_delivered_after_restore(self):
        self.play("log a seeds=1", "copy a old", "start 1 a")
        async with await self.join() as member:
            messages, gossip = member.messages(), self.gossip("127.0.0.1:7002", 2, 1)
            self.play("commit a join=7002")
            member._gossip.handle_basic(gossip, None)
            self.assertEqual((await asyncio.wait_for(anext(messages), 5)).content, "hello")
            self.play("start 1 old")
            await asyncio.sleep(60)
            self.assertEqual(member.view().resets, 1)
            self.assertEqual(await messages.next_or_missed(5), coterie.Missed(1))
            member._gossip.handle_basic(gossip, None)
            self.assertEqual((await asyncio.wait_for(anext(messages), 5)).content, "hello")
