"""Changes of single instances, against scripted seeds."""

import asyncio
import unittest
from unittest import mock

import test_member  # noqa: F401 (makes the client importable)

# isort: split
from model_seeds import id_of, seed_address
from scripted_instance_seeds import InstanceSeeds
from test_conformance import OWN_ADDRESS
from test_instance_rules import web
from test_simulated import simulated

import coterie.aio
from coterie.instances import to_json
from coterie.signing import id_fields, parse_id


class ChangesTest(unittest.TestCase):
    def setUp(self):
        self.seeds = InstanceSeeds()

    async def start(self, cluster_version=6):
        self.seeds.version, self.seeds.cluster_version, self.log = 6, cluster_version, self.seeds.logs["a"]
        self.seeds.run("start", ["1", "a"], {})
        member = await coterie.aio.join(OWN_ADDRESS, seeds=[seed_address(1)])
        await member.register(web("a"))
        self.seeds.updates.clear()
        return member

    @simulated
    async def test_changes_begin_with_the_upgrade(self):
        async with await self.start(cluster_version=5) as member:
            await member.register(web("b"))
            self.seeds.cluster_version = 6
            await asyncio.sleep(2)
            await member.register(web("c"))
            await member.deregister("a")
            self.assertEqual(self.seeds.updates, [(2, ["a", "b"]), (3, ["c"]), (4, [])])
            self.assertEqual([it.instance.id for it in member.catalog().endpoints("web")], ["b", "c"])

    @simulated
    async def test_refusal_is_a_position_in_the_changes_and_is_sent_again(self):
        async with await self.start() as member:
            await member.register(web("b"))
            self.seeds.refused = {"c"}
            with self.assertLogs("coterie", "WARNING") as logs:
                member._extension.instances.put("c", web("c"))
                await asyncio.sleep(1.5)
            self.assertIn("['c']", logs.output[0])
            await member.register(web("d"))
            self.assertEqual(self.seeds.updates[-1][1], ["c", "d"])

    @simulated
    async def test_rejected_changes_are_replaced_by_the_whole_record(self):
        async with await self.start() as member:
            for name, reason in (("b", "superseded"), ("c", "bad_request")):
                self.seeds.changes_failure = reason
                await member.register(web(name), 5)
            self.assertEqual(self.seeds.updates, [(2, ["b"]), (3, ["a", "b"]), (4, ["c"]), (5, ["a", "b", "c"])])

    @simulated
    async def test_update_after_one_that_the_catalog_lacks_is_whole(self):
        async with await self.start() as member:
            self.seeds.pushes = False
            for name in "bc":
                with self.assertRaises(coterie.DeadlineError):
                    await member.register(web(name), 1)
            self.assertEqual(dict(self.seeds.updates), {2: ["b"], 3: ["a", "b", "c"]})

    @simulated
    async def test_changes_in_flight_never_reach_an_older_seed(self):
        async with await self.start() as member:
            self.seeds.changes_failure = "timeout"
            registering = asyncio.create_task(member.register(web("b"), 20))
            await asyncio.sleep(1)
            self.seeds.version = self.seeds.cluster_version = 5
            self.seeds.run("start", ["1", "a"], {})
            await registering
            self.assertEqual(dict(self.seeds.updates), {2: ["b"], 3: ["a", "b"]})

    async def set_unreachable(self, member, is_unreachable):
        """Returns the health of the member's instances some time after the change."""
        self.log.set_unreachable(id_fields(member.id())["port"], is_unreachable)
        self.seeds.push()
        await asyncio.sleep(10)
        return [it.instance.health for it in member.catalog().endpoints("web")]

    @simulated
    async def test_unreachable_member_sees_its_health_change_and_sends_nothing(self):
        async with await self.start() as member:
            own = member.id()
            self.assertEqual(await self.set_unreachable(member, True), ["unhealthy"])
            self.assertEqual(await self.set_unreachable(member, False), ["healthy"])
            for is_unreachable, health in ((True, "unhealthy"), (False, "healthy")):
                # The member finds the change when it checks the history of a new session.
                self.seeds.sessions[0].close()
                self.assertEqual(await self.set_unreachable(member, is_unreachable), [health])
            self.assertEqual((self.seeds.updates, member.id(), member.view().resets), ([], own, 0))

    @simulated
    async def test_health_set_while_unreachable_outlasts_the_mark(self):
        async with await self.start() as member:
            await member.register(web("b"))
            await self.set_unreachable(member, True)
            await member.set_instance_health("a", "unhealthy")
            await member.register(web("c"))
            self.assertEqual(await self.set_unreachable(member, False), ["unhealthy", "healthy", "healthy"])
            # The seeds reject each difference from the marked catalog once.
            self.assertEqual([ids for _, ids in self.seeds.updates[1:]], [["b"], ["a", "b"], ["b", "c"], list("abc")])

    @simulated
    async def test_check_of_a_new_session_waits_for_whole_records(self):
        async with await self.start() as member:
            own, epoch = member.id(), self.log.epoch
            changes = {"base": 1, "changed": [], "removed": []}
            push = ("INSTANCE_CHANGES", {"members": [{**id_fields(own), "sequence": 1, "changes": changes}]})
            whole = self.log.changes_since(epoch)
            with mock.patch.object(self.log, "changes_since", side_effect=[[push, *whole], whole]) as answer:
                self.seeds.sessions[0].close()
                await asyncio.sleep(5)
            self.assertEqual((answer.call_count, len(member._extension.sync.trusted()), member.id()), (2, 1, own))

    @simulated
    async def test_push_applies_only_to_a_record_between_its_base_and_its_sequence(self):
        cases = [(5, 6, "ac"), (3, 6, "ac"), (3, 5, "ac"), (6, 7, "w"), (3, 4, "w")]
        async with await self.start() as member:
            (session,) = self.seeds.sessions
            for port, (base, sequence, expected) in enumerate(cases, 1):
                self.log.join(port, life=1)
                self.log.set_instances(port, 5, [to_json(web(name)) for name in "bc"])
                self.seeds.push()
                # Only the answer to `CHANGES_SINCE` has this record.
                self.log.set_instances(port, 9, [to_json(web("w"))])
                changes = {"base": base, "changed": [to_json(web("a"))], "removed": ["b", "unknown"]}
                entry = {**id_of(self.log.members[port]), "sequence": sequence, "changes": changes}
                parts = [("INSTANCE_CHANGES", {"members": it, "more": bool(it)}) for it in ([entry], [])]
                session.send(parts + self.log.changes_since(session.sent_epoch)[1:])
                session.sent_epoch = self.log.epoch
                await asyncio.sleep(0.1)
                found = member.catalog().endpoints_of(parse_id(entry))
                self.assertEqual("".join(it.instance.id for it in found), expected, (base, sequence))
