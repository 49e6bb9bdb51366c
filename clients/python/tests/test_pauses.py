"""What happens while a C function holds the GIL, so that the member's thread cannot run."""

from support import ClusterTest, wait_until


class PauseTest(ClusterTest):
    def test_only_member_with_fast_detection_is_removed_for_short_pause(self):
        workers = fast, patient = self.scenario("pauses_with_fast_detection"), self.scenario("pauses")
        fast_id, patient_id = (worker.read()["id"] for worker in workers)
        for worker in workers:
            worker.proceed()
            worker.read()
        self.assertEqual(self.end_of(fast_id).certainty, "silent")
        for worker in workers:
            worker.proceed()
        self.assertEqual(patient.read()["id"], patient_id)
        rejoined = fast.read()["id"]
        self.assertNotEqual(rejoined, fast_id)
        self.assertEqual(rejoined.partition("#")[0], fast_id.partition("#")[0])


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
        wait_until(lambda: self.watcher.catalog().available("paused"), "the service to return")
        self.assertEqual([str(it.member) for it in self.watcher.catalog().available("paused")], [after["id"]])
