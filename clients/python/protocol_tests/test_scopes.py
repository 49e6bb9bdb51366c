"""Scoped and read-only tokens, against real seeds."""

import math
import unittest

import stalls
from support import FaultTest, until, within_deadline
from test_member import Nodes

from coterie import RejectedError, tokens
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
