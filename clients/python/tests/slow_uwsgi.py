"""The client in the workers of uWSGI, which forks in C. `.ci/full python` installs Debian's build and runs this."""


from test_servers import ServerTest


class UwsgiTest(ServerTest):
    def uwsgi(self, members, application, *options):
        common = ["--plugin=python3", "--http-socket=fd://{fd}", "--master", "--processes=2", "--enable-threads"]
        program = f"--eval=import web_app; application = web_app.{application}()"
        return self.serve(members, *common, "--die-on-term", "--need-app", program, *options, program="uwsgi-core")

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
