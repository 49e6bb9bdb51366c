"""py-consul registers services, updates their checks and follows them with blocking queries."""

import concurrent.futures
import os
import unittest
import unittest.mock

import consul
from backends import Backend
from consul_clusters import AGAINST_CONSUL, ClusterTest
from programs import DEADLINE, ENVIRONMENT, HOST


class PyConsul(ClusterTest):
    def setUp(self):
        super().setUp()
        self.enterContext(unittest.mock.patch.dict(os.environ, ENVIRONMENT, clear=True))
        self.local, self.remote = (self.client(agent, self.token) for agent in (self.one, self.two))

    def client(self, agent, token):
        client = consul.Consul(host=HOST, port=agent.port, token=token)
        self.addCleanup(client.http.session.close)
        return client

    def statuses(self, service):
        _, checks = self.remote.health.checks(service)
        return [check["Status"] for check in checks]

    def test_ttl_check_and_blocking_query(self):
        check = consul.Check.ttl("10m")
        self.local.agent.service.register(
            "web", service_id="web/1:a", address="10.0.0.7", port=80, tags=["blue"], meta={"v": "1"}, check=check
        )
        self.assertEqual(self.local.agent.services()["web/1:a"]["Meta"], {"v": "1"})
        self.wait_for("a new check", lambda: self.statuses("web"), ["critical"])
        self.assertIn("blue", self.remote.catalog.services()[1]["web"])

        index, entries = self.remote.health.service("web", passing=True)
        self.assertEqual(entries, [])
        with concurrent.futures.ThreadPoolExecutor() as pool:
            query = pool.submit(self.remote.health.service, "web", passing=True, index=index, wait="60s")
            self.assertTrue(self.local.agent.check.ttl_pass("service:web/1:a", notes="ready"))
            next_index, entries = query.result(DEADLINE)
        self.assertGreater(int(next_index), int(index))
        self.assertEqual(
            [(each["Service"]["Address"], each["Service"]["Port"]) for each in entries], [("10.0.0.7", 80)]
        )
        self.assertEqual(self.remote.health.service("web", tag="green")[1], [])

        self.assertTrue(self.local.agent.check.ttl_warn("service:web/1:a"))
        self.wait_for("a warning", lambda: self.statuses("web"), ["warning"])
        self.assertTrue(self.local.agent.check.ttl_fail("service:web/1:a"))
        self.wait_for("a failure", lambda: self.statuses("web"), ["critical"])
        self.assertTrue(self.local.agent.service.deregister("web/1:a"))
        self.wait_for("the deregistration", lambda: self.remote.catalog.service("web")[1], [])

    def test_ttl_expires(self):
        self.local.agent.service.register("web", port=80, check=consul.Check.ttl("3s"))
        self.wait_for(
            "a passing check",
            lambda: self.local.agent.check.ttl_pass("service:web") and self.statuses("web"),
            ["passing"],
        )
        self.wait_for("the expiry", lambda: self.statuses("web"), ["critical"])

    def test_http_and_tcp_checks(self):
        backend = Backend(self.programs, "a")
        http = consul.Check.http(f"http://{HOST}:{backend.port}/health", "1s", timeout="30s")
        self.local.agent.service.register("web", port=backend.port, check=http)
        self.local.agent.service.register("db", port=backend.port, check=consul.Check.tcp(HOST, backend.port, "1s"))
        both = lambda: self.statuses("web") + self.statuses("db")  # noqa: E731
        self.wait_for("passing checks", both, ["passing", "passing"])
        backend.set_health_status(429)
        self.wait_for("status 429", both, ["warning", "passing"])
        backend.process.kill()
        self.wait_for("a killed backend", both, ["critical", "critical"])

    def test_missing_key_has_an_index(self):
        index, value = self.remote.kv.get("config/web")
        self.assertIsNone(value)
        self.assertEqual(self.remote.kv.get("config/web", index=index, wait="200ms"), (index, None))

    @unittest.skipIf(AGAINST_CONSUL, "Consul has a key-value store and sessions")
    def test_unsupported_calls_raise(self):
        with self.assertRaisesRegex(consul.ConsulException, "key-value store"):
            self.local.kv.put("config/web", "1")
        with self.assertRaisesRegex(consul.ConsulException, "sessions"):
            self.local.session.create()
