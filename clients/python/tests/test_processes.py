"""The client in the process models of Python programs and servers."""

import http.client
import signal
import socket

from nodes import DEADLINE, ROOT
from support import ClusterTest, wait_until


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
        parent, forked, spawned, parent_later = (worker.read()["id"] for _ in range(4))
        self.assertEqual([self.end_of(child).what for child in (forked, spawned)], ["left", "left"])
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

    def test_port_in_use_names_port_zero(self):
        with self.assertRaisesRegex(OSError, f"port {self.watcher.address.split(':')[1]}: in use; .* port 0"):
            self.join(address=self.watcher.address)

    def serve(self, members, *arguments):
        """Starts a server, and returns it with its port and its members. `{fd}` stands for its socket."""
        with socket.create_server(("127.0.0.1", 0)) as listener:
            arguments = [argument.format(fd=listener.fileno()) for argument in arguments]
            variables = {"COTERIE_SEEDS": ",".join(self.nodes.seeds), "SERVER": self.id()}
            server = self.start("-m", *arguments, pass_fds=[listener.fileno()], **variables)
            port = listener.getsockname()[1]
        wait_until(lambda: len(self.watcher.view().with_tags({"server": self.id()})) == members, "the members")
        return server, port, self.watcher.view().with_tags({"server": self.id()})

    def gunicorn(self, members, *options):
        common = ["--workers=2", "--bind=fd://{fd}", "--no-control-socket", "web_app:application()"]
        return self.serve(members, "gunicorn", *options, *common)

    def request(self, port):
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)
        self.addCleanup(connection.close)
        connection.request("GET", "/")
        return connection.getresponse().read().decode()

    def assert_all_leave(self, server, members):
        server.process.terminate()
        self.assertEqual({self.end_of(member).what for member in members}, {"left"})
        self.assertNotIn("Traceback", server.finish()[1])

    def test_each_gunicorn_worker_is_a_member(self):
        server, port, members = self.gunicorn(2)
        self.assertIn(self.request(port), map(str, members))
        self.assert_all_leave(server, members)

    def test_each_gevent_worker_of_gunicorn_is_a_member(self):
        server, port, members = self.gunicorn(2, "--worker-class=gevent")
        self.assertIn(self.request(port), map(str, members))
        self.assert_all_leave(server, members)

    def test_preloaded_member_belongs_to_gunicorn_master_and_workers_join_in_hook(self):
        server, port, members = self.gunicorn(3, "--preload", "--config=python:web_app")
        self.assertIn(f"belongs to process {server.process.pid}", self.request(port))
        self.assert_all_leave(server, members)

    def test_uvicorn_workers_join_and_leave_in_lifespan(self):
        # By default, uvicorn kills a worker that does not answer for 5 seconds, even while the worker starts.
        options = ["--workers=2", "--fd={fd}", "--lifespan=on", f"--timeout-worker-healthcheck={DEADLINE:.0f}"]
        server, _, members = self.serve(2, "uvicorn", *options, "web_app:asgi")
        self.assert_all_leave(server, members)

    def test_without_cryptography_it_is_a_basic_member(self):
        worker = self.scenario("lacks_cryptography")
        member = worker.read()["id"]
        # The worker subscribes at some point, and exits after the first message.
        wait_until(lambda: self.watcher.broadcast("hello") or worker.process.poll() is not None, "the exit")
        report = worker.read()
        self.assertEqual(report["message"], "hello")
        self.assertGreaterEqual(report["members"], 3)
        for error in report["errors"]:
            self.assertIn("needs the `cryptography` package; run `pip install cryptography`", error)
        self.assertEqual(self.end_of(member).what, "died")

    def test_names_are_resolved_after_main_thread_returns(self):
        seeds = [seed.replace("127.0.0.1", "localhost") for seed in self.nodes.seeds]
        worker = self.start(str(ROOT / "clients/python/tests/worker.py"), "outlives_main_thread", *seeds)
        member = worker.read()["id"]
        self.assertEqual(worker.read(), {"has_returned": True})
        worker.proceed()
        self.assertEqual(worker.read(), {"has_joined": True})
        self.assertEqual(self.end_of(member).what, "left")
