"""What happens while a C function holds the GIL, so that the member's thread cannot run."""

import asyncio
import math
import subprocess
import time
from concurrent.futures import ThreadPoolExecutor

from nodes import DEADLINE, PROGRAM
from support import ClusterTest, FaultTest, until, wait_until

import coterie


class PauseTest(ClusterTest):
    # Each missed ping takes a second unless the member has asked for short timeouts, whose sum is limited.
    peer_options = ("--ping-misses", "30")

    def test_only_member_with_fast_detection_is_removed_for_short_pause(self):
        # This worker joins first. Otherwise its only link could be to the other one, which cannot suspect it.
        fast = self.scenario("pauses_with_fast_detection")
        fast_id = fast.read()["id"]
        default = self.scenario("pauses")
        default_id = default.read()["id"]
        for worker in (default, fast):
            worker.proceed()
            worker.read()
        self.assertEqual(self.end_of(fast_id).certainty, "silent")
        for worker in (default, fast):
            worker.proceed()
        self.assertEqual(default.read()["id"], default_id)
        rejoined = fast.read()["id"]
        address, _, incarnation = fast_id.partition("#")
        self.assertNotEqual(rejoined, fast_id)
        self.assertEqual(rejoined.partition("#")[0], address)
        wait_until(lambda: self.get("/v1/deaths"), "the Rust peer to know of the death")
        self.assertEqual(self.get(f"/v1/deaths/{incarnation}")["cause"], "pings_missed")


class TolerantPauseTest(ClusterTest):
    def test_paused_member_loses_only_its_traffic(self):
        worker = self.scenario("pauses_with_tolerance")
        member = worker.read()["id"]
        wait_until(lambda: self.watcher.catalog().available_endpoints("tolerant"), "the service")
        # The tolerance has its own entry, which can follow that of the service.
        members = [PROGRAM, "members", "--seeds", ",".join(self.nodes.seeds)]
        wait_until(lambda: b"pause_tolerance=60s" in subprocess.check_output(members, timeout=DEADLINE), "its commit")
        worker.proceed()
        worker.read()
        wait_until(lambda: not self.watcher.catalog().available_endpoints("tolerant"), "the mark")
        worker.proceed()
        self.assertEqual(worker.read()["id"], member)
        wait_until(lambda: self.watcher.catalog().available_endpoints("tolerant"), "the service to return")
        worker.kill()
        self.assertEqual(self.end_of(member).certainty, "refused")
        wait_until(lambda: self.get("/v1/deaths"), "the Rust peer to know of the death")
        self.assertEqual(self.get(f"/v1/deaths/{member.partition('#')[2]}")["pause_tolerance_ms"], 60_000)

    def test_invalid_tolerance_is_rejected(self):
        for value in (-1, 60.1, "6s", True, math.nan):
            with self.assertRaisesRegex(ValueError, "invalid pause_tolerance .*0 to 60 seconds"):
                self.join(pause_tolerance=value)


class TolerantPauseBesideLeasesTest(TolerantPauseTest):
    """The member asks for no lease, so its tolerance applies."""

    seed_options = ("--lease", "200ms")


class ExplainedRemovalTest(FaultTest):
    async def test_member_names_its_pause_and_the_argument(self):
        seeds = self.nodes(1).seeds
        with await asyncio.to_thread(coterie.join, seeds=seeds, fast_detection=True, timeout=30) as watcher:
            member = await self.join(seeds, fast_detection=True)
            own = member.id()
            await until(lambda: own in watcher.view(), "the join")
            with self.assertLogs("coterie", "WARNING") as logs:
                # This blocks the member's event loop.
                with ThreadPoolExecutor() as pool:
                    pool.submit(wait_until, lambda: own not in watcher.view(), "the removal").result()
                await until(lambda: member.id() not in (None, own), "the rejoin")
        self.assertRegex("\n".join(logs.output), r"paused for about [\d.]+ s; `pause_tolerance=\d+` covers")


class DefaultPauseTest(ClusterTest):
    def test_member_survives_three_seconds_by_default(self):
        # A busy machine can only lengthen the measured time.
        started_at = time.monotonic()
        worker = self.scenario("pauses")
        member = worker.read()["id"]
        worker.proceed()
        worker.read()
        self.assertEqual(self.end_of(member).certainty, "silent")
        self.assertGreater(time.monotonic() - started_at, 3)


class LeasedPauseTest(ClusterTest):
    seed_options = ("--lease", "2s")

    def test_paused_leader_knows_of_its_loss_before_its_thread_runs(self):
        worker = self.scenario("leads_and_pauses")
        member, before = worker.read()["id"], worker.read()
        self.assertEqual((before["is_active"], before["is_leader"]), (True, True))
        worker.proceed()
        worker.read()
        with self.join().election("paused").campaign(timeout=30) as successor:
            self.assertEqual(self.end_of(member).what, "died")
            self.assertGreater(successor.token, before["token"])
            worker.proceed()
            self.assertEqual(worker.read(), {"is_active": False, "is_leader": False, "reason": "lease_lapsed"})
        after = worker.read()
        self.assertGreater(after["token"], successor.token)
        self.assertEqual((after["is_active"], after["is_leader"]), (True, False))
        paused = {"role": "paused"}
        wait_until(lambda: list(map(str, self.watcher.view().with_tags(paused))) == [after["id"]], "the tags to return")
        wait_until(lambda: self.watcher.catalog().available_endpoints("paused"), "the service to return")
        endpoints = self.watcher.catalog().available_endpoints("paused")
        self.assertEqual([str(it.member) for it in endpoints], [after["id"]])
