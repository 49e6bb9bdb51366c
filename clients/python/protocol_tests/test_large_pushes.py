"""Large pushes and records in simulated time. Chosen functions advance the clock, so no result depends on the host."""

import asyncio
import itertools
import json
import time
import unittest
from unittest import mock

import test_member  # noqa: F401 (makes the client importable)

# isort: split
import test_conformance
from model_seeds import GROUP, Session, id_of, seed_address
from scripted_instance_seeds import InstanceLog, InstanceSeeds, InstanceSession
from test_instance_rules import web
from test_simulated import simulated

import coterie.aio
from coterie import backlog, catalog, instances, push_parser, pushes, shards, signing, steps, wire
from coterie.shard_group import table


class LargePushTest(unittest.TestCase):
    def setUp(self):
        self.seeds = InstanceSeeds()
        self.log = self.seeds.logs["a"] = InstanceLog("a", ["1", "2", "3"], True)
        self.patch(InstanceSession, "on_ping", Session.on_ping)

    def patch(self, owner, name, value):
        patch = mock.patch.object(owner, name, value)
        patch.start()
        self.addCleanup(patch.stop)

    def charge(self, owner, name, seconds=0.0):
        """Makes each call of a function take `seconds`, and returns the list of its calls."""
        original, clock, calls = getattr(owner, name), asyncio.get_running_loop()._selector, []

        def charged(*arguments):
            clock.now += seconds
            calls.append(arguments)
            return original(*arguments)

        self.patch(owner, name, charged)
        return calls

    async def start(self):
        self.seeds.run("start", ["1,2,3", "a"], {})
        member = await coterie.aio.join(test_conformance.OWN_ADDRESS, seeds=map(seed_address, "123"), leases=True)
        await asyncio.sleep(1)
        return member

    def add_members(self, count):
        for port in range(1, count + 1):
            self.log.join(port, life=1)
            self.log.set_instances(port, 1, [instances.to_json(web("a"))])

    async def assert_keeps_lease(self, member):
        sessions = list(self.seeds.sessions)
        self.assertFalse(await member.inactive(20))
        self.assertEqual(self.seeds.sessions, sessions)

    # ---- the lease, which lasts for a second ----

    @simulated
    async def test_lease_and_sessions_outlast_a_whole_view_and_catalog(self):
        async with await self.start() as member:
            self.charge(instances, "parse_instance", 0.04)
            self.charge(pushes, "_details", 0.04)
            self.charge(catalog.MemberRecords, "advertisement", 0.04)
            self.add_members(60)
            self.log.compact()
            self.seeds.push()
            await self.assert_keeps_lease(member)
            self.assertEqual(len(member.catalog().endpoints("web")), 60)

    @simulated
    async def test_lease_outlasts_a_batch_of_changes_without_a_view_for_each(self):
        async with await self.start() as member:
            self.charge(pushes, "_details", 0.02)
            views = self.charge(pushes, "View")
            self.add_members(60)
            self.seeds.push()
            await self.assert_keeps_lease(member)
            self.assertEqual((len(member.view()), len(views)), (61, 1))

    @simulated
    async def test_lease_outlasts_a_shard_table(self):
        async with await self.start() as member:
            topic = table.group_topic(GROUP)
            member._extension.topics.watch(topic)
            await asyncio.sleep(1)
            self.charge(table, "Grant", 0.02)
            ((kind, push),) = self.log.group.push(needs_lease=True)
            owner = {**id_of(self.log.members[6001]), "number": 1, "grants": [[it, 1, False] for it in range(60)]}
            for session in self.seeds.sessions:
                session.send([(kind, {**push, "epoch": 1, "shards": 60, "owned": [owner]})])
            await self.assert_keeps_lease(member)
            topics = member._extension.topics
            self.assertEqual(len(topics.state(topic).content), 60)
            for session in member._sessions.values():
                self.assertIs(topics.state_at(session, topic.key), topics.state(topic))

    @simulated
    async def test_lease_outlasts_the_hashing_of_shards_and_a_cancelled_read(self):
        async with await self.start() as member:
            self.charge(shards, "_score", 0.01)
            events = member.shards(coterie.Shards(100))
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(anext(events), 0.1)
            await self.assert_keeps_lease(member)
            self.assertEqual([(await anext(events)).shard for _ in range(100)], list(range(100)))

    @simulated
    async def test_grant_that_starts_a_lease_waits_for_earlier_pushes(self):
        async with await self.start() as member:
            self.charge(pushes, "_details", 0.04)
            self.add_members(60)
            self.seeds.push()
            await asyncio.sleep(0.1)
            member._extension.lease.clear()
            self.assertTrue(await member._extension.signal.wait_for(member.is_active, 20))
            self.assertEqual(len(member.view()), 61)

    @simulated
    async def test_grant_does_not_overtake_a_table_that_proves_a_rollback(self):
        async with await self.start() as member:
            member._extension.topics.watch(table.group_topic(GROUP))
            await asyncio.sleep(1)
            ((kind, push),) = self.log.group.push(needs_lease=True)
            for session in self.seeds.sessions:
                session.send([(kind, {**push, "epoch": 9})])
            await asyncio.sleep(1)
            # The restored seeds have an older table, which takes 6 s to read.
            self.charge(table, "Grant", 0.02)
            owner = {**id_of(self.log.members[6001]), "number": 1, "grants": [[it, 1, False] for it in range(300)]}
            self.patch(
                self.log.group, "push", lambda _: [(kind, {**push, "epoch": 1, "shards": 300, "owned": [owner]})]
            )
            for session in list(self.seeds.sessions):
                session.close()
            self.assertTrue(await member.inactive(3))
            self.patch(self.log.group, "push", lambda _: [])

    @simulated
    async def test_older_grant_does_not_shorten_a_renewed_lease(self):
        async with await self.start() as member:
            for session in member._sessions.values():
                grant = {"nonce": 1, "ms": 1000, "granted": 1, "seed": session.seed[-1], "voters": [self.log.seeds]}
                list(member._extension.on_message(session, {"type": "COTERIE_LEASE", **grant}, 0))
            self.assertTrue(member.is_active())

    @simulated
    async def test_closed_session_abandons_its_push(self):
        async with await self.start() as member:
            self.charge(pushes, "_details", 0.02)
            self.add_members(60)
            self.seeds.push()
            await asyncio.sleep(0.5)
            self.seeds.running.clear()
            for session in self.seeds.sessions:
                session.connection.close()
            await asyncio.sleep(5)
            self.assertEqual(len(member.view()), 1)

    @simulated
    async def test_parsing_waits_for_the_frame_after_a_large_one(self):
        frames, pacer = asyncio.Queue(), steps.Pacer()
        fill = backlog.Backlog().fill(mock.Mock(read_frame=frames.get), pacer, lambda: True, lambda _: False)
        reading = asyncio.create_task(fill)
        self.charge(wire, "decode", 0.005)
        for arrives_after, waits in ((0.1, 0.1), (60, 0.25)):
            frames.put_nowait(bytes(1 << 20))
            asyncio.get_running_loop().call_later(arrives_after, frames.put_nowait, b"{}")
            started_at = time.monotonic()
            await pacer.run(wire.decode(it) for it in [b"{}"])
            self.assertAlmostEqual(time.monotonic() - started_at, waits, delta=0.02)
        frames.put_nowait(None)
        await reading

    @simulated
    async def test_lease_outlasts_a_call_in_each_iteration_of_the_loop(self):
        async with await self.start() as member:
            await member.register(web("a"))
            self.charge(signing, "instance", 0.005)
            for _ in range(300):
                await member.set_instance_health("a", "healthy")
                await asyncio.sleep(0)
            self.assertTrue(member.is_active())

    # ---- repeated work ----

    @simulated
    async def test_record_is_decoded_once_however_the_seeds_batch_it(self):
        self.add_members(3)
        first, second, third = self.log.instances.values()
        parser, decoded, records = push_parser.PushParser(), self.charge(wire, "decode"), []

        def parse(*entries):
            message = {"type": "COTERIE_INSTANCES", "members": entries, "more": False}
            records.extend((yield from parser.parse(json.dumps(message, separators=(",", ":")).encode()))["members"])

        steps.finish(parse(first, second))
        steps.finish(parse(second, third))
        self.assertEqual(len(decoded), 3)
        # Another history reuses the sequence number, and an unknown field looks like the start of an entry.
        steps.finish(parse({**first, "instances": []}, {**second, "later": [1, {"ip": 1}]}))
        found = [(it.member.incarnation, len(it.instances)) for it in records]
        self.assertEqual(found, [(1, 1), (3, 1), (3, 1), (5, 1), (1, 0), (3, 1)])

    @simulated
    async def test_push_of_three_seeds_is_decoded_once(self):
        async with await self.start():
            decoded = self.charge(wire, "decode")
            self.add_members(1)
            self.seeds.push()
            await asyncio.sleep(1)
            self.assertEqual(sum(b"COTERIE_INSTANCES" in payload for (payload,) in decoded), 1)

    @simulated
    async def test_only_changed_instances_are_parsed(self):
        async with await self.start() as member:
            await asyncio.gather(*(member.register(web(name)) for name in "abc"))
            parsed = self.charge(instances, "parse_instance")
            await member.set_instance_health("b", "unhealthy")
            await asyncio.sleep(10)
            self.seeds.run("start", ["1", "a"], {})
            await asyncio.sleep(2)
            self.assertEqual([item["id"] for (item,) in parsed], ["b"])

    @simulated
    async def test_concurrent_registrations_take_linear_work(self):
        async with await self.start() as member:
            encoded, waits = self.charge(signing, "instance"), mock.Mock(wraps=asyncio.wait)
            self.patch(asyncio, "wait", waits)
            self.seeds.failure = "timeout"
            asyncio.get_running_loop().call_later(3, setattr, self.seeds, "failure", None)
            await asyncio.gather(*(member.register(web(str(it))) for it in range(64)))
            self.assertEqual({sequence for sequence, _ in self.seeds.updates}, {1})
            self.assertLess(len(encoded), 5 * 64)
            self.assertLess(waits.call_count, 2 * 64)

    @simulated
    async def test_lookup_lists_only_its_service(self):
        async with await self.start() as member:
            self.add_members(5)
            await member.register(coterie.ServiceInstance("db", 81))
            listed = self.charge(catalog, "Endpoint")
            self.assertEqual((len(member.catalog().endpoints("db")), len(listed)), (1, 1))

    # ---- resends ----

    async def gaps_between_updates(self, member, changes):
        """Makes a change every 50 ms while the seeds commit nothing."""
        times = []
        self.patch(member._extension, "_send", lambda *_: times.append(time.monotonic()))
        for change in changes:
            for instance in change:
                member._extension.instances.put(instance.id, instance)
            member._extension.poll()
            await asyncio.sleep(0.05)
        return [round(later - earlier, 1) for earlier, later in itertools.pairwise(times)]

    @simulated
    async def test_changing_record_backs_off(self):
        async with await self.start() as member:
            gaps = await self.gaps_between_updates(member, ([web("a", weight=it)] for it in range(1, 120)))
            self.assertEqual(gaps, [0.2, 0.2, 0.4, 0.8, 1.6, 2])

    @simulated
    async def test_large_record_waits_longer_for_its_answer(self):
        async with await self.start() as member:
            large = [web(str(it), tags=["a" * 8_000]) for it in range(8)]
            self.assertEqual(await self.gaps_between_updates(member, [large] * 80), [1.2, 2])
