"""The client in the workers of gunicorn and uvicorn."""

import http.client
import os
import socket
import tempfile

from nodes import DEADLINE
from support import ClusterTest, wait_until


class ServerTest(ClusterTest):
    def serve(self, members, *arguments, **options):
        """Starts a server, and returns it with its port and its members. `{fd}` stands for its socket."""
        joined = tempfile.mkdtemp(dir=self.nodes.directory.name)
        with socket.create_server(("127.0.0.1", 0)) as listener:
            arguments = [argument.format(fd=listener.fileno()) for argument in arguments]
            variables = {"COTERIE_SEEDS": ",".join(self.nodes.seeds), "SERVER": self.id(), "JOINED": joined}
            server = self.start(*arguments, pass_fds=[listener.fileno()], **options, **variables)
            port = listener.getsockname()[1]
        wait_until(lambda: len(os.listdir(joined)) == members, "the joins")
        wait_until(lambda: len(self.watcher.view().with_tags({"server": self.id()})) == members, "the members")
        return server, port, self.watcher.view().with_tags({"server": self.id()})

    def request(self, port):
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE)
        self.addCleanup(connection.close)
        connection.request("GET", "/")
        return connection.getresponse().read().decode()

    def assert_all_leave(self, server, members):
        server.process.terminate()
        self.assertEqual({self.end_of(member).what for member in members}, {"left"})
        errors = server.finish()[1]
        self.assertFalse("Traceback" in errors, errors)


class PythonServerTest(ServerTest):
    def gunicorn(self, members, *options):
        common = ["--workers=2", "--bind=fd://{fd}", "--no-control-socket", "web_app:application()"]
        return self.serve(members, "-m", "gunicorn", *options, *common)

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
        server, _, members = self.serve(2, "-m", "uvicorn", *options, "web_app:asgi")
        self.assert_all_leave(server, members)
