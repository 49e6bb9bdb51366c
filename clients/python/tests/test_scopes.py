"""Scoped and read-only tokens, against real seeds."""

import asyncio
import math
import unittest

import stalls
from support import FaultTest, own_id, until, within_deadline
from test_member import DEADLINE, Nodes

import coterie
from coterie import RejectedError, ServiceInstance, tokens
from coterie.catalog import Advertisement, Service
from coterie.own_state import OwnServices

SCOPE = "--service web --service a-* --election a-* --shard-group a-* --tag team=a --allow-tag role=a-*"
FIXED = "the token fixes the tag team=a, so it cannot be changed or removed"
NO_DB = "the token does not allow service db; it allows web, a-*"
NO_ROLE = "the token does not allow the tag role=db; it allows role=a-*, team=a"
OLD_SEED = (
    "a scoped or read-only token needs seeds that support cluster version 5; "
    "install a newer release on the seeds and run `coterie upgrade`"
)


def over_quota(subject, quota):
    return f"{subject} would exceed the token's quota {quota}, which all its members share"


def health_of(member):
    return {it.instance.id: it.instance.health for it in member.catalog().endpoints_of(member.id())}


class ScopeTest(FaultTest):
    @classmethod
    def setUpClass(cls):
        cls.cluster = Nodes(3, True)
        cls.addClassCleanup(cls.cluster.stop)

    def setUp(self):
        super().setUp()
        stalls.tolerate(self)

    async def join_scoped(self, options="", **arguments):
        return await self.join(self.cluster.seeds, token=self.cluster.sign(f"{SCOPE} {options}"), **arguments)

    async def assert_rejected(self, call, detail):
        with self.assertRaises(RejectedError) as raised:
            await within_deadline(call)
        self.assertEqual(str(raised.exception), f"the seeds rejected the request: {detail}")

    async def rejoin(self, member):
        """Ends the member's run, as a removal does."""
        before = member.id()
        member._rejoin("removed")
        await until(lambda: member.id() not in (None, before), "the rejoin")

    async def test_fixed_tags_stay_and_forbidden_tags_are_dropped(self):
        member = await self.join_scoped(tags={"role": "a-1"})

        def tags():
            return member.view().tags[member.address]

        self.assertEqual(tags(), {"team": "a", "role": "a-1"})
        await member.set_tags({})
        self.assertEqual(tags(), {"team": "a"})
        await member.set_tags({"role": "a-2", "team": "a"})
        with self.assertLogs("coterie", "WARNING"):
            await self.assert_rejected(member.set_tags({"team": "b"}), FIXED)
            await self.assert_rejected(member.set_tags({"role": "db"}), NO_ROLE)
            await self.rejoin(member)
            self.assertEqual(tags(), {"team": "a", "role": "a-2"})

            # The member rejoins before the seeds have answered the forbidden tags.
            call = asyncio.ensure_future(member.set_tags({"role": "db"}, timeout=None))
            await asyncio.sleep(0)
            await self.rejoin(member)
            await self.assert_rejected(call, NO_ROLE)
        self.assertEqual(tags(), {"team": "a", "role": "a-2"})

    async def test_refused_service_or_instance_leaves_the_others_working(self):
        member = await self.join_scoped()
        with self.assertLogs("coterie", "WARNING"):
            await asyncio.gather(self.assert_rejected(member.advertise("db", 81), NO_DB), member.advertise("web", 80))
            await self.assert_rejected(member.advertise("db", 81), NO_DB)
            await asyncio.gather(
                self.assert_rejected(member.register(ServiceInstance("db", 82, id="db-1")), NO_DB),
                member.register(ServiceInstance("a-api", 83)),
            )
            await self.assert_rejected(
                member.register(ServiceInstance("a-far", 84, address="127.0.0.2")),
                "the token does not allow an instance of service a-far at 127.0.0.2; "
                "it allows the member's own address 127.0.0.1",
            )
        with self.assertRaisesRegex(ValueError, "this member has no service 'db'"):
            await member.set_healthy("db", False)
        await member.set_healthy("web", False)
        await member.set_instance_health("a-api", "degraded")
        expected = {"a-api": "degraded", "web": "unhealthy"}
        self.assertEqual(health_of(member), expected)
        await self.rejoin(member)
        await until(lambda: health_of(member) == expected, "the services after the rejoin")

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

    async def test_service_beyond_the_quota_is_retried(self):
        self.set("own_state.REJECTED_RETRY", 0.2)
        token = self.cluster.sign(f"{SCOPE} --quota instances=2")
        other, member = [await self.join(self.cluster.seeds, token=token) for _ in range(2)]
        await other.advertise("web", 80)
        await member.advertise("web", 80)
        with self.assertLogs("coterie", "WARNING") as logs:
            await self.assert_rejected(member.advertise("a-1", 81), over_quota("service a-1", "instances=2"))
            await member.set_healthy("web", False)
            self.assertEqual(health_of(member), {"web": "unhealthy"})
            await other.leave()
            await until(lambda: health_of(member) == {"a-1": "healthy", "web": "unhealthy"}, "the retry")
        self.assertEqual(len(logs.output), 1, logs.output)

    async def test_tags_and_instances_beyond_a_quota_raise(self):
        member = await self.join_scoped("--quota tag-bytes=20 --quota instances=1")
        await self.assert_rejected(member.set_tags({"role": "a-" * 8}), over_quota("the tags", "tag-bytes=20"))
        await member.set_tags({"role": "a-1"})
        await member.register(ServiceInstance("web", 80))
        with self.assertLogs("coterie", "WARNING"):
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
        with self.assertRaisesRegex(ValueError, "needs a secure cluster, but the seed list has no keys"):
            await self.join([seed.rsplit(",", 1)[0] for seed in self.cluster.seeds], token=scoped)
        await self.join(self.cluster.seeds, token=scoped)
        with self.assertRaisesRegex(coterie.DeadlineError, over_quota("another member", "members=1")):
            await coterie.aio.join(seeds=self.cluster.seeds, token=scoped, timeout=2)

    async def test_older_seed_is_named_even_if_it_needs_no_token(self):
        for version in ("3", "4"):
            nodes = self.nodes(1, is_secure=True, seed_options=("--max-cluster-version", version, "--admit", "open"))
            with self.assertRaises(ValueError) as raised:
                await self.join(nodes.seeds, token=nodes.sign(SCOPE))
            self.assertEqual(str(raised.exception).split(": ", 1)[1], OLD_SEED)

    def test_blocking_member_raises_the_same_errors(self):
        with coterie.join(seeds=self.cluster.seeds, token=self.cluster.sign(SCOPE), timeout=DEADLINE) as member:
            with self.assertLogs("coterie", "WARNING"):
                self.assertRaisesRegex(RejectedError, FIXED, member.set_tags, {"team": "b"})
                self.assertRaisesRegex(RejectedError, "service db", member.advertise, "db", 81)
            self.assertRaisesRegex(RejectedError, "election cron", member.election("cron").campaign, DEADLINE)
            self.assertRaisesRegex(RejectedError, "shard group jobs", member.shard_group("jobs", 1).join)
            member.advertise("web", 80)
            self.assertEqual(health_of(member), {"web": "healthy"})
            self.assertEqual(member.view().tags[member.address], {"team": "a"})

    def test_only_scoped_and_read_only_tokens_are_restricted(self):
        for options, expected in [("", False), ("--uses 300", False), ("--scoped", True), ("--read-only", True)]:
            self.assertEqual(tokens.is_restricted(self.cluster.sign(options)), expected, options)
        for malformed in (None, "", "xy", "fd", "0101"):
            self.assertFalse(tokens.is_restricted(malformed), malformed)


class RefusalOrderTest(unittest.TestCase):
    def test_update_is_repeated_if_the_catalog_precedes_the_refusal(self):
        own, web, error = OwnServices(), {"web": Service(80, True)}, RejectedError(NO_DB)
        allowed = own.set(web, False, "web")
        refused = own.set({**web, "db": Service(81, True)}, False, "db")
        own.on_catalog(Advertisement(web, False, own.sequence))
        self.assertEqual([own.is_committed(allowed), own.is_committed(refused)], [True, False])
        self.assertTrue(own.resend.take())
        with self.assertLogs("coterie", "WARNING"):
            own.on_refused(own.sequence, {"db": error}, {"db"})
        self.assertEqual([allowed.refusal, refused.refusal], [None, error])
        self.assertEqual([own.services, own.resend.due_at, own.retry_at], [web, math.inf, math.inf])
