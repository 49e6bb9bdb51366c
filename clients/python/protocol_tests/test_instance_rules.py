"""The rules for registered instances that depend on time or on the order of messages, against scripted seeds."""

import asyncio
import logging
import unittest

import test_member  # noqa: F401 (makes the client importable)

# isort: split
from model_seeds import seed_address
from scripted_instance_seeds import InstanceSeeds
from test_conformance import OWN_ADDRESS
from test_simulated import simulated

import coterie
import coterie.aio
from coterie import ServiceInstance
from coterie.instances import to_json


def web(name, **fields):
    return ServiceInstance("web", 80, id=name, **fields)


class RulesTest(unittest.TestCase):
    def setUp(self):
        self.seeds = InstanceSeeds()
        silence = logging.NullHandler()
        logging.getLogger("coterie").addHandler(silence)
        self.addCleanup(logging.getLogger("coterie").removeHandler, silence)

    def play(self, *steps):
        for step in steps:
            verb, *words = step.split()
            self.seeds.run(verb, words, dict(word.split("=") for word in words if "=" in word))

    async def start(self):
        self.play("start 1 a")
        self.member = await coterie.aio.join(OWN_ADDRESS, seeds=[seed_address(1)])
        return self.member

    def ids(self):
        return [it.instance.id for it in self.member.catalog().endpoints("web")]

    def commit_other(self, log, port, *instances):
        """Commits a record of another member."""
        self.seeds.logs[log].set_instances(port, 1, [to_json(it) for it in instances])
        self.seeds.push()

    # ---- commits and refusals ----

    @simulated
    async def test_call_waits_for_the_catalog_and_repeats_until_the_answer(self):
        async with await self.start() as member:
            self.seeds.pushes = False
            with self.assertRaisesRegex(coterie.DeadlineError, "did not commit instance 'a' within 5 s"):
                await member.register(web("a"), 5)
            self.seeds.pushes, self.seeds.answers = True, False
            await member.register(web("b"))
            self.assertEqual(self.ids(), ["a", "b"])
            self.seeds.updates.clear()
            await asyncio.sleep(1)
            self.assertEqual(self.seeds.updates, [(2, ["a", "b"])] * 2)
            self.seeds.answers = True
            await asyncio.sleep(5)
            self.seeds.updates.clear()
            await member.register(web("b"))
            await member.set_instance_health("a", "healthy")
            await member.deregister("unknown")
            await asyncio.sleep(100)
            self.assertEqual(self.seeds.updates, [])

    @simulated
    async def test_call_that_undoes_an_uncommitted_change_waits_for_its_own_commit(self):
        async with await self.start() as member:
            await member.register(web("a"))
            self.seeds.pushes = False
            for health in ("unhealthy", "healthy"):
                with self.assertRaises(coterie.DeadlineError):
                    await member.set_instance_health("a", health, 1)

    @simulated
    async def test_temporary_failure_is_repeated(self):
        async with await self.start() as member:
            self.seeds.failure = "no_quorum"
            registering = asyncio.create_task(member.register(web("a")))
            await asyncio.sleep(3)
            self.seeds.failure = None
            await registering
            self.assertEqual(self.ids(), ["a"])

    @simulated
    async def test_call_returns_while_another_instance_keeps_changing(self):
        async with await self.start() as member:
            self.seeds.answers = False
            calls = [asyncio.create_task(member.register(web("a"), 1))]
            for weight in range(1, 200):
                calls.append(asyncio.create_task(member.register(web("busy", weight=weight), None)))
                await asyncio.sleep(0.01)
            await asyncio.gather(*calls)
            self.assertLess(len(self.seeds.updates), 20)

    @simulated
    async def test_refusal_concerns_only_its_instance_which_is_dropped(self):
        async with await self.start() as member:
            await member.register(web("c"))
            self.seeds.refused = {"b"}
            calls = [member.register(web(name)) for name in "dba"]
            d, b, a = await asyncio.gather(*calls, return_exceptions=True)
            self.assertEqual((a, type(b), d), (None, coterie.RejectedError, None))
            self.assertIn("cluster is full", str(b))
            await asyncio.sleep(1)
            self.assertEqual((self.ids(), self.seeds.updates[-1][1]), (["a", "c", "d"],) * 2)

    @simulated
    async def test_refused_replacement_restores_the_earlier_instance(self):
        async with await self.start() as member:
            await member.register(web("a", weight=2))
            self.seeds.refused = {"a"}
            with self.assertRaises(coterie.RejectedError):
                await member.register(web("a", tags=["large"]))
            self.seeds.refused = set()
            await member.set_instance_health("a", "degraded")
            self.assertEqual(member.catalog().endpoints("web")[0].instance, web("a", weight=2, health="degraded"))

    @simulated
    async def test_refusal_after_a_rejoin_is_logged_once_and_retried_each_minute(self):
        async with await self.start() as member:
            await member.register(web("a"))
            await member.register(web("b"))
            self.seeds.refused, self.seeds.updates = {"a"}, []
            with self.assertLogs("coterie", "WARNING") as logs:
                self.play("commit a die=6001")
                await asyncio.sleep(130)
            self.assertEqual(sum("not registered: ['a']" in line for line in logs.output), 1)
            self.assertEqual((self.ids(), len(self.seeds.updates)), (["b"], 3))
            await member.set_instance_health("b", "unhealthy")
            self.seeds.refused = set()
            await asyncio.sleep(61)
            self.assertEqual(self.ids(), ["a", "b"])

    # ---- versions ----

    @simulated
    async def test_instance_is_committed_after_the_upgrade(self):
        self.seeds.cluster_version = 4
        async with await self.start() as member:
            for name in "ab":
                with self.assertRaisesRegex(coterie.UnsupportedError, "coterie upgrade"):
                    await member.register(web(name))
            await member.deregister("b")
            self.seeds.cluster_version = 5
            await asyncio.sleep(2)
            self.assertEqual(self.ids(), ["a"])

    @simulated
    async def test_seeds_of_version_4_get_no_record(self):
        self.seeds.version = self.seeds.cluster_version = 4
        async with await self.start() as member:
            with self.assertRaisesRegex(coterie.UnsupportedError, "instances need seeds .* version 5"):
                await member.register(web("a"))
            await member.advertise("web", 81)
            self.assertEqual((self.ids(), self.seeds.updates), (["web"], []))
            self.seeds.version = self.seeds.cluster_version = 5
            self.play("start 1 a")
            await asyncio.sleep(5)
            self.assertEqual(self.ids(), ["a", "web"])

    # ---- drains ----

    async def assert_instances_follow_the_drain(self, *steps):
        """After `steps`, the seeds have neither the member's drain nor its instance."""
        await self.member.set_draining(True)
        await self.member.register(web("a"))
        self.seeds.commits_services, self.seeds.updates = False, []
        self.play(*steps)
        await asyncio.sleep(30)
        self.assertEqual((self.ids(), self.seeds.updates), ([], []))
        self.seeds.commits_services = True
        await asyncio.sleep(3)
        (endpoint,) = self.member.catalog().endpoints("web")
        self.assertEqual((endpoint.member, endpoint.is_member_draining), (self.member.id(), True))

    @simulated
    async def test_drain_precedes_the_instances_after_a_removal(self):
        async with await self.start():
            await self.assert_instances_follow_the_drain("commit a die=6001")

    @simulated
    async def test_drain_precedes_the_instances_after_a_recovery_that_lost_both(self):
        async with await self.start() as member:
            own = member.id()
            self.play("recover a b seeds=1")
            await self.assert_instances_follow_the_drain("start 1 b")
            self.assertEqual(member.id(), own)

    @simulated
    async def test_rejected_drain_blocks_a_first_instance_but_no_change_of_health(self):
        async with await self.start() as member:
            self.seeds.services_rejection = {"reason": "limit", "detail": "no capacity"}
            for call in (member.set_draining(True), member.register(web("a"))):
                with self.assertRaisesRegex(coterie.RejectedError, "no capacity"):
                    await call
            self.assertEqual(self.seeds.updates, [])
            self.seeds.services_rejection = None
            await member.set_draining(False)
            await member.register(web("b"))
            self.seeds.services_rejection = {"reason": "limit", "detail": "no capacity"}
            with self.assertRaises(coterie.RejectedError):
                await member.set_draining(True)
            await member.set_instance_health("b", "unhealthy")
            self.assertEqual((self.ids(), member.catalog().available_endpoints("web")), (["b"], []))

    # ---- histories ----

    @simulated
    async def test_member_without_instances_sends_no_record_after_a_rejoin(self):
        async with await self.start() as member:
            await member.register(web("a"))
            await member.deregister("a")
            self.seeds.updates.clear()
            self.play("commit a die=6001")
            await asyncio.sleep(100)
            self.assertEqual((member.id().incarnation, self.seeds.updates), (5, []))

    @simulated
    async def test_update_that_a_recovery_lost_is_sent_again(self):
        async with await self.start() as member:
            await member.register(web("a"))
            self.play("recover a b seeds=1")
            await member.deregister("a")
            self.play("start 1 b")
            await asyncio.sleep(30)
            self.assertEqual((member.view().cluster, self.ids()), ("b", []))

    @simulated
    async def test_restore_keeps_the_catalog_until_both_records_are_back(self):
        self.play("commit a join=7002 advertise=7002")
        self.commit_other("a", 7002, web("other"))
        async with await self.start() as member:
            await member.register(web("own"))
            before = member.catalog()
            self.play("restore a b seeds=1", "commit b join=7002 advertise=7002", "start 1 b")
            while member.view().cluster != "b":
                await asyncio.sleep(0.1)
            await asyncio.sleep(2)
            self.assertIs(member.catalog(), before)
            self.commit_other("b", 7002, web("other"))
            await asyncio.sleep(0.01)
            self.assertEqual((member.catalog().epoch, self.ids()), (member.view().epoch, ["own", "other", "web"]))

    @simulated
    async def test_older_copy_with_other_instances_at_the_same_epoch_is_detected(self):
        self.play("commit a join=7002")
        async with await self.start() as member:
            self.play("copy a old")
            self.commit_other("a", 7002, web("lost", address="db"))
            self.commit_other("old", 7002, web("kept", address="db"))
            await asyncio.sleep(1)
            self.assertEqual(self.ids(), ["lost"])
            self.play("start 1 old")
            await asyncio.sleep(30)
            self.assertEqual((member.view().resets, self.ids()), (1, ["kept"]))

    @simulated
    async def test_instances_follow_changes_that_list_only_one_record(self):
        self.play("commit a join=7002 join=7003")
        self.commit_other("a", 7002, web("x"))
        self.commit_other("a", 7003, web("y"))
        async with await self.start() as member:
            self.assertEqual(self.ids(), ["x", "y"])
            (session,), log = self.seeds.sessions, self.seeds.logs["a"]
            log.commit("advertise", "7002")
            session.send(log.changes_since(session.sent_epoch)[-2:])
            await asyncio.sleep(0.01)
            self.assertEqual(self.ids(), ["web", "x", "y"])
            self.play("commit a die=7002")
            await asyncio.sleep(0.01)
            self.assertEqual((self.ids(), len(member.catalog().advertisements)), (["y"], 1))
