"""Each call ends with its own outcome while later changes overtake the answers of scripted seeds."""

import asyncio
import contextlib
import itertools
import logging
import unittest

import test_member  # noqa: F401 (makes the client importable)

# isort: split
from model_seeds import Session, seed_address
from scripted_instance_seeds import InstanceSeeds
from scripted_shard_seeds import ShardSeeds
from test_conformance import OWN_ADDRESS
from test_simulated import simulated

import coterie
import coterie.aio
from coterie import ServiceInstance
from coterie.catalog import Service
from coterie.own_state import OwnServices

ANSWER_DELAY = 0.5
"""Seconds that an answer takes. The member has sent a later update by then."""


def delay_answers(session: Session):
    send = session.send

    def send_late(messages):
        if messages and messages[0][0] in ("SERVICES_REJECTED", "RECORD_UPDATED"):
            asyncio.get_running_loop().call_later(ANSWER_DELAY, send, messages)
        else:
            send(messages)

    session.send = send_late


class DrainTest(unittest.TestCase):
    def test_earlier_rejection_is_not_that_of_the_drain(self):
        own, error = OwnServices(), ValueError("too many")
        own.set({"api": Service(81, is_healthy=True)}, False, "api")
        own.on_rejected(1, error)
        own.set({}, True, None)
        self.assertIsNone(own.mode_error)
        own.on_rejected(2, error)
        self.assertIs(own.mode_error, error)


class ConstantChangesTest(unittest.TestCase):
    def setUp(self):
        silence = logging.NullHandler()
        logging.getLogger("coterie").addHandler(silence)
        self.addCleanup(logging.getLogger("coterie").removeHandler, silence)

    @contextlib.asynccontextmanager
    async def changing(self, change):
        """Yields a member that calls `change` with another number every 50 ms, and waits for none of these calls."""

        async def repeat():
            for number in itertools.count(1):
                calls.append(asyncio.create_task(change(member, number)))
                await asyncio.sleep(0.05)

        self.seeds.run("start", ["1", "a"], {})
        async with await coterie.aio.join(OWN_ADDRESS, seeds=[seed_address(1)]) as member:
            for session in self.seeds.sessions:
                delay_answers(session)
            calls = [asyncio.create_task(repeat())]
            await asyncio.sleep(0.1)
            try:
                yield member
            finally:
                for call in calls:
                    call.cancel()
                await asyncio.gather(*calls, return_exceptions=True)


class CatalogTest(ConstantChangesTest):
    def setUp(self):
        super().setUp()
        self.seeds = InstanceSeeds()

    def changing_instances(self):
        return self.changing(lambda member, port: member.register(ServiceInstance("api", port)))

    @simulated
    async def test_service_gets_the_rejection_of_its_update(self):
        self.seeds.services_rejection = {"reason": "limit", "detail": "no capacity"}
        async with self.changing(lambda member, port: member.advertise("api", port)) as member:
            with self.assertRaisesRegex(coterie.RejectedError, "no capacity"):
                await member.advertise("web", 80)
            with self.assertRaisesRegex(coterie.RejectedError, "no capacity"):
                await member.set_draining(True)
            # An instance waits for the drain, and shares its rejection.
            with self.assertRaisesRegex(coterie.RejectedError, "no capacity"):
                await member.register(ServiceInstance("db", 81))
            self.seeds.services_rejection = None
            # The rejections of earlier updates are still arriving.
            await member.advertise("web", 82)

    @simulated
    async def test_instance_gets_the_rejection_of_its_update(self):
        self.seeds.cluster_version = 4
        async with self.changing_instances() as member:
            with self.assertRaisesRegex(coterie.UnsupportedError, "coterie upgrade"):
                await member.register(ServiceInstance("web", 80))
            await member.deregister("web")
            self.seeds.cluster_version = 5
            await member.register(ServiceInstance("web", 81))

    @simulated
    async def test_instance_gets_its_own_refusal_or_commit(self):
        self.seeds.refused = {"db"}
        async with self.changing_instances() as member:
            with self.assertRaisesRegex(coterie.RejectedError, "cluster is full"):
                await member.register(ServiceInstance("db", 80))
            # The other calls replace this instance before its answer arrives.
            await member.register(ServiceInstance("api", 65_000))


class CandidacyTest(ConstantChangesTest):
    def setUp(self):
        super().setUp()
        self.seeds = ShardSeeds()
        self.seeds.run("log", ["a"], {"seeds": "1"})

    @simulated
    async def test_candidacy_gets_the_rejection_of_its_update(self):
        self.seeds.rejection = {"reason": "bad_request", "detail": "run `coterie upgrade`"}
        async with self.changing(lambda member, _: member.shard_group("jobs", 4).join(0.1)) as member:
            with self.assertRaisesRegex(coterie.UnsupportedError, "coterie upgrade"):
                await member.shard_group("jobs", 4).join(10)
