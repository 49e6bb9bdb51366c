"""A stopped process loses its membership. A busy interpreter does not, because the member has a native thread."""

import math
import re
import signal
import subprocess

from nodes import DEADLINE, PROGRAM
from support import ClusterTest, wait_until


class BusyInterpreterTest(ClusterTest):
    seed_options = ("--lease", "5s")

    def test_busy_interpreter_keeps_its_membership_and_its_leadership(self):
        names = ("holds_the_gil", "collects_garbage", "spins_in_a_greenlet", "blocks_its_loop", "blocks_its_logger")
        workers = {name: self.scenario(name, "busy_worker.py") for name in names}
        before = {name: worker.read() for name, worker in workers.items()}
        # The others are busy for longer than this member needs to lose its lease and its membership.
        control = self.remote()
        control.ask('member.election("control").campaign().token')
        control.remove_and_rejoin(self.watcher)
        for name, worker in workers.items():
            with self.subTest(name):
                self.assertEqual(str(self.watcher.election(name).leader().id), before[name]["id"])
                worker.proceed()
                self.assertEqual(worker.read(), {**before[name], "is_leader": True})
                self.assert_clean_exit(worker)


class PauseTest(ClusterTest):
    def test_stopped_member_is_removed_for_missed_pings_and_rejoins(self):
        member = self.remote()
        before = member.id()
        member.remove_and_rejoin(self.watcher)
        self.assertEqual(self.end_of(before).certainty, "silent")
        address, _, incarnation = before.partition("#")
        self.assertNotEqual(member.id(), before)
        self.assertEqual(member.id().partition("#")[0], address)
        wait_until(lambda: self.get("/v1/deaths"), "the Rust peer to know of the death")
        self.assertEqual(self.get(f"/v1/deaths/{incarnation}")["cause"], "pings_missed")
        advice = re.compile(r"paused for about [\d.]+ s; .*pause.tolerance")
        wait_until(lambda: any(map(advice.search, member.ask("lines"))), "the warning")


class TolerantPauseTest(ClusterTest):
    def test_paused_member_loses_only_its_traffic(self):
        worker = self.remote(pause_tolerance=60)
        member = worker.id()
        worker.ask('member.register(coterie.ServiceInstance("tolerant", 80))')
        wait_until(lambda: self.watcher.catalog().available_endpoints("tolerant"), "the service")
        # The tolerance has its own entry, which can follow that of the service.
        members = [PROGRAM, "members", "--seeds", ",".join(self.nodes.seeds)]
        wait_until(lambda: b"pause_tolerance=60s" in subprocess.check_output(members, timeout=DEADLINE), "its commit")
        worker.process.send_signal(signal.SIGSTOP)
        wait_until(lambda: not self.watcher.catalog().available_endpoints("tolerant"), "the mark")
        worker.process.send_signal(signal.SIGCONT)
        wait_until(lambda: self.watcher.catalog().available_endpoints("tolerant"), "the service to return")
        self.assertEqual(worker.id(), member)
        worker.kill()
        self.assertEqual(self.end_of(member).certainty, "refused")
        wait_until(lambda: self.get("/v1/deaths"), "the Rust peer to know of the death")
        self.assertEqual(self.get(f"/v1/deaths/{member.partition('#')[2]}")["pause_tolerance_ms"], 60_000)

    def test_invalid_tolerance_is_rejected(self):
        for value in (-1, 60.1, "6s", True, math.nan):
            with self.assertRaisesRegex(ValueError, "pause.tolerance"):
                self.join(pause_tolerance=value)


class LeasedPauseTest(ClusterTest):
    seed_options = ("--lease", "2s")

    def test_paused_leader_knows_of_its_loss_at_once(self):
        worker = self.remote(tags={"role": "paused"})
        worker.ask('member.register(coterie.ServiceInstance("paused", 80))')
        member, token = worker.id(), worker.ask('(leadership := member.election("paused").campaign()).token')
        self.assertEqual(worker.ask("member.is_active(), leadership.is_leader()"), [True, True])
        # The checks directly follow the end of the stop.
        worker.send("signal.raise_signal(signal.SIGSTOP) or (member.is_active(), leadership.is_leader())")
        with self.join().election("paused").campaign(DEADLINE) as successor:
            self.assertEqual(self.end_of(member).what, "died")
            self.assertGreater(successor.token, token)
            worker.process.send_signal(signal.SIGCONT)
            self.assertEqual((worker.read(), worker.ask("leadership.lost()")), ([False, False], "lease_lapsed"))
        self.assertGreater(worker.ask('member.election("paused").campaign().token'), successor.token)
        self.assertEqual(worker.ask("member.is_active(), leadership.is_leader()"), [True, False])
        paused, after = {"role": "paused"}, [worker.id()]
        wait_until(lambda: list(map(str, self.watcher.view().with_tags(paused))) == after, "the tags to return")
        wait_until(lambda: self.watcher.catalog().available_endpoints("paused"), "the service to return")
        self.assertEqual([str(it.member) for it in self.watcher.catalog().available_endpoints("paused")], after)
