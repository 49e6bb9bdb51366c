"""The `consul` command line works with a peer as its agent."""

import json
import subprocess
import unittest

from consul_clusters import AGAINST_CONSUL, ClusterTest
from programs import DEADLINE, ENVIRONMENT, HOST


def run(agent, *words, token=None):
    """Runs a command, and returns its exit status and its output."""
    variables = {"CONSUL_HTTP_ADDR": agent.address, "CONSUL_HTTP_TOKEN": token or ""}
    done = subprocess.run(
        ["consul", *map(str, words)],
        env=ENVIRONMENT | variables,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        timeout=DEADLINE,
    )
    return done.returncode, done.stdout


class CommandLine(ClusterTest):
    def consul(self, agent, *words):
        status, output = run(agent, *words, token=self.token)
        self.assertEqual(status, 0, output)
        return output

    def assert_fails(self, reason, *words):
        status, output = run(self.one, *words, token=self.token)
        self.assertNotEqual(status, 0, output)
        self.assertIn(reason, output)

    def test_services_and_catalog(self):
        self.consul(self.one, "services", "register", "-name=web", "-id=web-1", "-port=80", "-tag=blue", "-meta=v=1")
        check = {"ttl": "10m", "status": "passing"}
        file = self.programs.write("db.json", {"service": {"name": "db", "port": 5432, "check": check}})
        self.consul(self.two, "services", "register", file)
        self.wait_for("both services", lambda: self.two.passing("web") + self.one.passing("db"), ["web-1", "db"])

        self.assertLessEqual({"db", "web"}, set(self.consul(self.two, "catalog", "services").split()))
        self.assertRegex(self.consul(self.two, "catalog", "services", "-tags"), r"(?m)^web +.*\bblue\b")
        self.assertEqual(self.consul(self.two, "catalog", "services", "-node=one").split(), ["web"])
        self.assertEqual(self.consul(self.two, "catalog", "datacenters").split(), ["dc1"])
        self.assertRegex(self.consul(self.two, "catalog", "nodes", "-detailed"), rf"(?m)^one .*{HOST} +dc1 .*zone=a")
        for selection in ("-service=db", "-node-meta=zone=b"):
            rows = self.consul(self.one, "catalog", "nodes", selection).splitlines()[1:]
            self.assertEqual([row.split()[0] for row in rows], ["two"])

        self.consul(self.one, "services", "deregister", "-id=web-1")
        self.consul(self.two, "services", "deregister", file)
        self.wait_for("no service", lambda: {"db", "web"} & set(self.server.get("catalog/services")), set())

    def test_maintenance(self):
        self.consul(self.one, "services", "register", "-name=web", "-port=80")
        self.wait_for("the service", lambda: self.two.passing("web"), ["web"])
        for scope, heading in ((["-service=web"], "Service:"), ([], "Node:")):
            self.consul(self.one, "maint", "-enable", "-reason=new disk", *scope)
            self.wait_for("maintenance", lambda: self.two.passing("web"), [])
            listed = self.consul(self.one, "maint")
            self.assertIn(heading, listed)
            self.assertIn("new disk", listed)
            self.consul(self.one, "maint", "-disable", *scope)
            self.wait_for("the end of maintenance", lambda: self.two.passing("web"), ["web"])
            self.assertEqual(self.consul(self.one, "maint").strip(), "")

    def test_members(self):
        members = self.consul(self.one, "members")
        for name in ("one", "two"):
            self.assertRegex(members, rf"(?m)^{name} +{HOST}:\d+ +alive +client .* dc1\b")

    def test_watch_runs_its_handler_for_each_change(self):
        output = self.programs.write("watched.txt", "")
        options = (f"-http-addr={self.two.address}", f"-token={self.token or ''}", "-type=service", "-service=web")
        # Each run of the handler appends one line.
        self.programs.start("watch", "consul", "watch", *options, f"cat >>{output}")

        def last_seen():
            lines = output.read_text().split("\n")[:-1]
            return [entry["Service"]["ID"] for entry in json.loads(lines[-1])] if lines else None

        self.wait_for("the first run", last_seen, [])
        self.one.put("agent/service/register", {"Name": "web", "Port": 80})
        self.wait_for("the registration", last_seen, ["web"])
        self.assertIn("web", json.loads(self.consul(self.two, "watch", "-type=services")))
        self.assertIn("one", [node["Node"] for node in json.loads(self.consul(self.two, "watch", "-type=nodes"))])
        checks = json.loads(self.consul(self.two, "watch", "-type=checks", "-state=passing"))
        self.assertIn(("one", "serfHealth"), [(check["Node"], check["CheckID"]) for check in checks])
        self.one.put("agent/service/deregister/web")
        self.wait_for("the deregistration", last_seen, [])

    def test_kv_get_finds_nothing(self):
        self.assert_fails("No key exists at: config/web", "kv", "get", "config/web")
        self.assertEqual(self.consul(self.one, "kv", "get", "-recurse", "config/"), "")

    @unittest.skipIf(AGAINST_CONSUL, "Consul has a key-value store and sessions")
    def test_kv_put_and_lock_name_what_is_missing(self):
        self.assert_fails("key-value store", "kv", "put", "config/web", "1")
        marker = self.programs.directory / "ran"
        self.assert_fails("sessions", "lock", "jobs", f"touch {marker}")
        self.assertFalse(marker.exists())
