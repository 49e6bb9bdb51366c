"""The client in the workers of uWSGI, which forks in C. `.ci/full python` installs Debian's build and runs this."""

from pathlib import Path

from support import wait_until
from test_servers import ServerTest


class UwsgiTest(ServerTest):
    def uwsgi(self, members, application, *options):
        common = ["--plugin=python3", "--http-socket=fd://{fd}", "--master", "--processes=2", "--enable-threads"]
        program = f"--eval=import web_app; application = web_app.{application}()"
        accepting = Path(self.nodes.directory.name, f"{self.id()}.accepting")
        accepting.touch()
        common += ["--die-on-term", "--need-app", f"--hook-accepting=appendn:{accepting} worker"]
        started = self.serve(members, *common, program, *options, program="uwsgi-core")
        # A worker installs its signal handlers after it has joined. It would lose an earlier order to stop.
        wait_until(lambda: accepting.read_text().count("worker") == 2, "both workers")
        return started

    def test_each_worker_joins_at_import_with_lazy_apps(self):
        server, port, members = self.uwsgi(2, "application", "--lazy-apps")
        self.assertIn(self.request(port), map(str, members))
        self.assert_all_leave(server, members)

    def test_each_worker_joins_after_the_fork(self):
        server, port, members = self.uwsgi(2, "application_with_hook")
        self.assertIn(self.request(port), map(str, members))
        self.assert_all_leave(server, members)

    def test_workers_cannot_use_the_member_of_the_master_or_hide_its_crash(self):
        server, port, (member,) = self.uwsgi(1, "application")
        self.assertIn(f"belongs to process {server.process.pid}", self.request(port))
        server.process.kill()
        self.assertEqual(self.end_of(member).certainty, "refused")
