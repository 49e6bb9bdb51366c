"""Scoped and read-only tokens, against real seeds."""

import asyncio

from nodes import DEADLINE, Nodes
from support import FaultTest, own_id, wait_until, within_deadline

import coterie
from coterie import RejectedError, ServiceInstance

SCOPE = "--service web --service a-* --election a-* --shard-group a-* --tag team=a --allow-tag role=a-*"
FIXED = "the token fixes the tag team=a, so it cannot be changed or removed"
NO_DB = "the token does not allow service db; it allows web, a-*"
NO_ROLE = "the token does not allow the tag role=db; it allows role=a-*, team=a"


def over_quota(subject, quota):
    return f"{subject} would exceed the token's quota {quota}, which all its members share"


def health_of(member):
    return {it.instance.id: it.instance.health for it in member.catalog().endpoints_of(member.id())}


class ScopeTest(FaultTest):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Nodes(3, True)
        cls.addClassCleanup(cls.cluster.stop)

    async def join_scoped(self, options="", **arguments):
        return await self.join(self.cluster.seeds, token=self.cluster.sign(f"{SCOPE} {options}"), **arguments)

    async def assert_rejected(self, call, detail):
        with self.assertRaises(RejectedError) as raised:
            await within_deadline(call)
        self.assertIn(detail, str(raised.exception))

    async def test_fixed_tags_stay_and_forbidden_tags_are_dropped(self):
        member = await self.join_scoped(tags={"role": "a-1"})

        def tags():
            return member.view().tags[member.address]

        self.assertEqual(tags(), {"team": "a", "role": "a-1"})
        await member.set_tags({})
        self.assertEqual(tags(), {"team": "a"})
        await member.set_tags({"role": "a-2", "team": "a"})
        await self.assert_rejected(member.set_tags({"team": "b"}), FIXED)
        await self.assert_rejected(member.set_tags({"role": "db"}), NO_ROLE)
        self.assertEqual(tags(), {"team": "a", "role": "a-2"})

    async def test_refused_service_or_instance_leaves_the_others_working(self):
        member = await self.join_scoped()
        await member.register(ServiceInstance("web", 80))
        await asyncio.gather(
            self.assert_rejected(member.register(ServiceInstance("db", 82, id="db-1")), NO_DB),
            member.register(ServiceInstance("a-api", 83)),
        )
        await self.assert_rejected(
            member.register(ServiceInstance("a-far", 84, address="127.0.0.2")),
            "the token does not allow an instance of service a-far at 127.0.0.2; "
            "it allows the member's own address 127.0.0.1",
        )
        with self.assertRaisesRegex(ValueError, 'no instance "db-1"'):
            await member.set_instance_health("db-1", "unhealthy")
        await member.set_instance_health("web", "unhealthy")
        await member.set_instance_health("a-api", "degraded")
        expected = {"a-api": "degraded", "web": "unhealthy"}
        self.assertEqual(health_of(member), expected)

    def test_member_rejoins_without_what_the_seeds_have_refused(self):
        member = self.remote(seeds=self.cluster.seeds, token=self.cluster.sign(SCOPE), tags={"role": "a-2"})
        member.ask('member.register(coterie.ServiceInstance("web", 80, health="degraded"))')
        self.assertIn(NO_DB, member.ask('error_of(member.register, coterie.ServiceInstance("db", 81))'))
        self.assertIn(NO_ROLE, member.ask('error_of(member.set_tags, {"role": "db"})'))
        with coterie.join(seeds=self.cluster.seeds, token=self.cluster.token, timeout=DEADLINE) as watcher:
            member.remove_and_rejoin(watcher)
            own = watcher.view().members[member.ask("member.address")]
            self.assertEqual(watcher.view().tags_of(own), {"team": "a", "role": "a-2"})
            expected = [coterie.Endpoint(own, ServiceInstance("web", 80, health="degraded"))]
            wait_until(lambda: watcher.catalog().endpoints_of(own) == expected, "the instance after the rejoin")

    async def test_refused_campaign_or_candidacy_leaves_the_others_working(self):
        member = await self.join_scoped("--quota elections=1 --quota shards=4")
        _, leadership = await asyncio.gather(
            self.assert_rejected(
                member.election("cron").campaign(), "the token does not allow election cron; it allows a-*"
            ),
            member.election("a-cron").campaign(DEADLINE),
        )
        await self.assert_rejected(member.election("a-2").campaign(), over_quota("election a-2", "elections=1"))
        self.assertTrue(leadership.is_leader())
        await leadership.resign()
        await member.election("a-2").campaign(DEADLINE)

        _, candidacy = await asyncio.gather(
            self.assert_rejected(
                member.shard_group("jobs", 1).join(), "the token does not allow shard group jobs; it allows a-*"
            ),
            member.shard_group("a-jobs", 1).join(),
        )
        async with await within_deadline(anext(candidacy)) as shard:
            await self.assert_rejected(member.shard_group("a-2", 4).join(), over_quota("shard group a-2", "shards=4"))
            self.assertEqual(shard.id, own_id(member))

    async def test_tags_and_instances_beyond_a_quota_raise(self):
        member = await self.join_scoped("--quota tag-bytes=20 --quota instances=1")
        await self.assert_rejected(member.set_tags({"role": "a-" * 8}), over_quota("the tags", "tag-bytes=20"))
        await member.set_tags({"role": "a-1"})
        await member.register(ServiceInstance("web", 80))
        await self.assert_rejected(
            member.register(ServiceInstance("a-1", 81)), over_quota("an instance of service a-1", "instances=1")
        )
        await member.set_instance_health("web", "unhealthy")
        self.assertEqual(health_of(member), {"web": "unhealthy"})

    async def test_join_names_the_cause_of_its_failure(self):
        scoped, read_only = self.cluster.sign(f"{SCOPE} --quota members=1"), self.cluster.sign("--read-only")
        with self.assertRaisesRegex(ValueError, "not_allowed: the token is read-only, so it cannot join"):
            await self.join(self.cluster.seeds, token=read_only)
        with self.assertRaisesRegex(ValueError, f"not_allowed: {FIXED}$"):
            await self.join(self.cluster.seeds, token=scoped, tags={"team": "b"})
        with self.assertRaisesRegex(ValueError, "keys"):
            await self.join([seed.rsplit(",", 1)[0] for seed in self.cluster.seeds], token=scoped)
        await self.join(self.cluster.seeds, token=scoped)
        with self.assertRaisesRegex(coterie.DeadlineError, over_quota("another member", "members=1")):
            await coterie.aio.join(seeds=self.cluster.seeds, token=scoped, timeout=10)

    def test_blocking_member_raises_the_same_errors(self):
        with coterie.join(seeds=self.cluster.seeds, token=self.cluster.sign(SCOPE), timeout=DEADLINE) as member:
            self.assertRaisesRegex(RejectedError, FIXED, member.set_tags, {"team": "b"})
            self.assertRaisesRegex(RejectedError, "service db", member.register, ServiceInstance("db", 81))
            self.assertRaisesRegex(RejectedError, "election cron", member.election("cron").campaign, DEADLINE)
            self.assertRaisesRegex(RejectedError, "shard group jobs", member.shard_group("jobs", 1).join)
            member.register(ServiceInstance("web", 80))
            self.assertEqual(health_of(member), {"web": "healthy"})
            self.assertEqual(member.view().tags[member.address], {"team": "a"})
