"""The client in the process models of Python programs and servers."""

import signal

from nodes import DEADLINE, ROOT
from support import ClusterTest, wait_until

import coterie


class ProcessTest(ClusterTest):
    def test_every_normal_exit_is_a_leave(self):
        cases = [
            ("returns", None, 0, ""),
            ("raises", None, 1, "KeyError: 'the program failed'"),
            ("handles_sigterm", signal.SIGTERM, 0, ""),
            ("iterates", signal.SIGINT, -signal.SIGINT, "KeyboardInterrupt"),
            ("asyncio_returns", None, 0, ""),
            ("asyncio_handles_sigterm", signal.SIGTERM, 0, ""),
        ]
        workers = [self.scenario(name) for name, *_ in cases]
        # Python can miss a signal that arrives just before a blocking call, so none directly follows a report.
        members = [worker.read()["id"] for worker in workers]
        for worker, member, (name, number, status, last_error) in zip(workers, members, cases, strict=True):
            with self.subTest(name):
                if number is not None:
                    worker.process.send_signal(number)
                    worker.process.wait(DEADLINE)
                actual_status, errors = worker.finish()
                # In development mode, asyncio reports each step that a loaded machine delays.
                lines = [line for line in errors.splitlines() if not line.startswith("Executing <")]
                self.assertEqual((actual_status, lines[-1] if lines else ""), (status, last_error), errors)
                self.assertEqual(self.end_of(member).what, "left")

    def test_member_on_stopped_loop_leaves_at_exit(self):
        worker = self.scenario("asyncio_keeps_its_loop")
        member = worker.read()["id"]
        self.assertEqual(worker.finish()[0], 0)
        self.assertEqual(self.end_of(member).what, "left")

    def test_unhandled_sigterm_is_a_death(self):
        worker = self.scenario("returns")
        member = worker.read()["id"]
        worker.process.terminate()
        self.assertEqual(self.end_of(member).what, "died")

    def test_children_of_multiprocessing_join_and_leave_by_themselves(self):
        worker = self.scenario("starts_children")
        parent, *children, parent_later = (worker.read()["id"] for _ in range(5))
        self.assertEqual([self.end_of(child).what for child in children], ["left"] * 3)
        self.assertEqual(parent_later, parent)

    def test_member_in_child_of_multiprocessing_stays_until_its_threads_end(self):
        worker = self.scenario("starts_child_with_thread")
        member = worker.read()["id"]
        self.assertIn("epoch", worker.read())
        self.assertEqual(self.end_of(member).what, "left")

    def test_forked_child_gets_errors_and_does_not_disturb_parent(self):
        for name, worker in [(name, self.scenario(name)) for name in ("forks", "forks_in_c")]:
            with self.subTest(name):
                member = worker.read()["id"]
                errors = worker.read()["errors"]
                self.assertLessEqual({"view", "is_leader", "renew", "asyncio campaign"}, errors.keys())
                expected = f"belongs to process {worker.process.pid}, from which this process was forked"
                self.assertEqual({call: error for call, error in errors.items() if expected not in error}, {})
                self.assertEqual(worker.read(), {"status": 0, "id": member, "is_leader": True})
                status, errors = worker.finish()
                self.assertEqual(status, 0, errors)
                self.assertNotIn("Traceback", errors)

    def test_child_that_joins_after_fork_in_c_does_not_hide_crash_of_parent(self):
        worker = self.scenario("joins_after_fork_in_c")
        parent, child = (worker.read()["id"] for _ in range(2))
        worker.process.kill()
        self.assertEqual(self.end_of(parent).certainty, "refused")
        worker.finish()
        self.assertEqual(self.end_of(child).what, "left")

    def test_child_exits_and_forks_after_fork_in_c(self):
        worker = self.scenario("exits_after_fork_in_c")
        member = worker.read()["id"]
        self.assertEqual([worker.read(), worker.read()], [{"status": 0}] * 2)
        self.assertEqual(self.end_of(member).what, "left")

    def test_child_keeps_descriptor_that_it_reused_after_fork_in_c(self):
        worker = self.scenario("reuses_descriptor_after_fork_in_c")
        worker.read()
        self.assertEqual(worker.read(), {"received": "intact"})

    def test_forked_child_does_not_hide_crash_of_parent(self):
        for name in ("crashes_after_fork", "asyncio_crashes_after_fork"):
            with self.subTest(name):
                worker = self.scenario(name)
                member = worker.read()["id"]
                worker.read()
                worker.process.kill()
                self.assertEqual(self.end_of(member).certainty, "refused")

    def test_exit_is_clean_while_daemon_threads_use_the_member(self):
        for worker in [self.scenario("exits_with_busy_daemon_threads") for _ in range(3)]:
            member = worker.read()["id"]
            self.assert_clean_exit(worker)
            self.assertEqual(self.end_of(member).what, "left")

    def test_children_of_a_busy_member_have_no_socket_and_end_nothing(self):
        worker = self.scenario("forks_while_busy")
        member = worker.read()["id"]
        # Each child has a deadline of its own, because the busy threads slow the parent down.
        self.assertEqual([worker.read() for _ in range(20)], [{"status": 0}] * 20)
        self.assertEqual(worker.read(), {"id": member, "is_leader": True})
        self.assert_clean_exit(worker)

    def test_dropped_handles_end_nothing(self):
        worker = self.scenario("drops_its_handles")
        member = worker.read()["id"]
        worker.read()
        wait_until(self.watcher.is_active, "a lease")
        with self.assertRaisesRegex(coterie.DeadlineError, f"{member} leads"):
            self.watcher.election("dropped").campaign(timeout=1)
        with self.watcher.shard_group("dropped", 1).watch(DEADLINE) as watch:
            self.assertEqual(str(watch.current().shard_owner(0).id), member)

    def test_port_in_use_is_named(self):
        with self.assertRaisesRegex(OSError, f"cannot listen on {self.watcher.address}: .* in use.* its own port"):
            self.join(address=self.watcher.address)

    def test_names_are_resolved_after_main_thread_returns(self):
        seeds = [seed.replace("127.0.0.1", "localhost") for seed in self.nodes.seeds]
        worker = self.start(str(ROOT / "clients/python/tests/worker.py"), "outlives_main_thread", *seeds)
        member = worker.read()["id"]
        self.assertEqual(worker.read(), {"has_returned": True})
        worker.proceed()
        self.assertEqual(worker.read(), {"has_joined": True})
        self.assertEqual(self.end_of(member).what, "left")
