"""Under steady load through Traefik, which retries nothing, routine changes fail no request."""

import collections
import contextlib
import dataclasses
import http.client
import json
import sys
import threading
import unittest

from backends import Backend
from consul_clusters import AGAINST_CONSUL, TOKEN, Agent, ClusterTest
from programs import request
from test_traefik import TAGS, start_traefik

CLIENTS = 4

# The pause after each request, in seconds. It leaves CPU time to the programs under test.
PAUSE = 0.01

# An effect counts as visible when this many consecutive responses show it.
WINDOW = 100

# Traefik then applies each state of the catalog that it sees, however brief.
NO_THROTTLE = "1ms"
WATCH = {"watch": True, "refreshInterval": "1h"}

ADDRESSES = {"a": "127.0.0.2", "b": "127.0.0.3", "c": "127.0.0.4"}


def tags(version):
    """Returns tags with which Traefik adds `version` to each response."""
    header = f"traefik.http.middlewares.version.headers.customResponseHeaders.X-Version={version}"
    return [*TAGS, "traefik.http.routers.web.middlewares=version", header]


def send(port):
    """Returns the backend and the version that answered, or the failure as text."""
    try:
        response = request(port, "GET", "/", headers={"Host": "web.test"})
    except (OSError, http.client.HTTPException) as error:
        return repr(error)
    return (response.text, response.headers["X-Version"]) if response.status == 200 else f"status {response.status}"


class Load(contextlib.AbstractContextManager):
    """Sends requests from several threads, and keeps the outcome of each."""

    def __init__(self, port):
        self.port = port
        self.outcomes = []
        self.stopped = threading.Event()
        self.clients = [threading.Thread(target=self.run) for _ in range(CLIENTS)]
        for client in self.clients:
            client.start()

    def run(self):
        while not self.stopped.wait(PAUSE):
            self.outcomes.append(send(self.port))

    def __exit__(self, *_):
        self.stopped.set()
        for client in self.clients:
            client.join()

    def failures(self):
        return collections.Counter(outcome for outcome in list(self.outcomes) if isinstance(outcome, str))


@dataclasses.dataclass
class Host:
    """A loopback address with a peer and a backend."""

    agent: Agent
    at: tuple
    backend_port: int
    options: tuple = ()

    @property
    def name(self):
        return self.agent.name

    def check(self, name):
        url = f"http://{self.at[0]}:{self.backend_port}/health"
        return {"name": name, "http": url, "interval": "1s", "timeout": "30s"}

    def service(self, **fields):
        """Returns the backend's definition. It has no address, so Traefik must use that of the member."""
        return {"name": "web", "port": self.backend_port, "tags": tags("v1"), "checks": [self.check("first")]} | fields


@unittest.skipIf(AGAINST_CONSUL, "it starts peers")
class LoadTest(ClusterTest):
    def host(self, name):
        address = ADDRESSES[name]
        agent = Agent(name, self.programs.port(), self.programs.port(), self.token)
        return Host(agent, (address, self.programs.port(address)), Backend(self.programs, name, address).port)

    def start_peer(self, host):
        host.agent.process = self.cluster.start_peer(host.agent, *host.options, at=host.at)

    def host_with_definition(self, name):
        host = self.host(name)
        (self.programs.directory / name).mkdir()
        self.save_in_place(host, host.service())
        host.options = ("--services-dir", name)
        self.start_peer(host)
        return host

    def host_with_registration(self, name):
        host = self.host(name)
        host.options = ("--registrations-file", f"{name}.json")
        self.start_peer(host)
        self.wait_for(f"the peer {name}", lambda: name in self.members())
        self.wait_for(f"the agent {name}", lambda: host.agent.get("agent/services"), {})
        host.agent.put("agent/service/register", host.service())
        return host

    def save_in_place(self, host, service):
        self.programs.write(f"{host.name}/web.json", {"service": service})

    def save_by_rename(self, host, service):
        draft = self.programs.write(f"{host.name}/web.json.tmp", {"service": service})
        draft.replace(draft.with_suffix(""))

    def members(self):
        """Returns the ID of each node, which changes whenever the member joins."""
        return {node["Node"]: node["ID"] for node in self.server.get("catalog/nodes")}

    def start_load(self, hosts, agent, **provider):
        port = start_traefik(self.programs, agent, NO_THROTTLE, **provider)
        expected = {(host.name, "v1") for host in hosts}
        self.wait_for("the routes", lambda: {send(port) for _ in range(2 * len(hosts))}, expected)
        self.load = self.enterContext(Load(port))
        self.expect_answers("the load", hosts)

    def expect_outcomes(self, description, expected):
        """Waits until the latest requests of the load, all sent after this call, have exactly these outcomes."""
        start = len(self.load.outcomes) + CLIENTS

        def latest():
            window = self.load.outcomes[start:][-WINDOW:]
            return set(window) if len(window) == WINDOW else f"only {len(window)} requests"

        self.wait_for(description, latest, expected)

    def expect_answers(self, description, hosts, version="v1"):
        self.expect_outcomes(description, {(host.name, version) for host in hosts})
        self.assertEqual(self.load.failures(), {}, f"failures up to {description}")

    def finish_load(self):
        self.load.__exit__()
        self.assertEqual(self.load.failures(), {})
        print(f"{self.id()}: none of {len(self.load.outcomes)} requests failed", file=sys.stderr)


class SingleInstance(LoadTest):
    def setUp(self):
        super().setUp()
        self.only = self.host_with_definition("a")
        self.start_load([self.only], self.two, **WATCH)

    def metadata(self):
        return [entry["ServiceMeta"] for entry in self.two.get("catalog/service/web")]

    def passed_checks(self):
        """Returns the names of the checks that have passed a probe."""
        checks = self.only.agent.get("agent/checks").values()
        return sorted(check["Name"] for check in checks if check["Status"] == "passing" and "200" in check["Output"])

    def test_edits_fail_no_request(self):
        host, service, members = self.only, self.only.service(), self.members()
        for version, save in (("v2", self.save_in_place), ("v3", self.save_by_rename)):
            service["tags"] = tags(version)
            save(host, service)
            self.expect_answers(f"the tag of {version}", [host], version)

            service["meta"] = {"version": version}
            save(host, service)
            self.wait_for("the metadata", self.metadata, [service["meta"]])
            self.expect_answers(f"the metadata of {version}", [host], version)

            service["checks"].append(host.check(version))
            save(host, service)
            self.wait_for("the new check", self.passed_checks, [check["name"] for check in service["checks"]])
            self.expect_answers(f"the check of {version}", [host], version)
        self.finish_load()
        self.assertEqual(self.members(), members)

    def test_half_written_file_fails_no_request(self):
        text = json.dumps({"service": self.only.service(tags=tags("v2"))})
        start = len(self.programs.log("coterie-a"))
        self.programs.write("a/web.json", text[: len(text) // 2])
        self.wait_for("the error", lambda: "web.json" in self.programs.log("coterie-a")[start:])
        self.expect_answers("the first half", [self.only])
        self.programs.write("a/web.json", text)
        self.expect_answers("the whole file", [self.only], "v2")
        self.finish_load()

    def test_load_detects_an_outage(self):
        """The control: an edit that takes the only instance out of service does fail requests."""
        self.save_by_rename(self.only, self.only.service(checks=[{"ttl": "1h"}]))
        self.expect_outcomes("the outage", {"status 404"})
        self.only.agent.put("agent/check/pass/service:web")
        self.expect_outcomes("the recovery", {("a", "v1")})
        self.assertGreaterEqual(self.load.failures()["status 404"], WINDOW)
        self.assertRaises(AssertionError, self.finish_load)


class TokenRenewal(LoadTest):
    token = TOKEN

    def test_renewal_fails_no_request(self):
        # With one instance, no other can hide a gap. The peer that Traefik reads renews its token too.
        host = self.host_with_definition("a")
        self.start_load([host], self.two, **WATCH)
        members = self.members()

        def renewals():
            return {name: self.programs.log(f"coterie-{name}").count("TOKEN_RENEWED") for name in members}

        self.assertEqual(renewals(), {"a": 0, "one": 0, "two": 0})
        for count in (1, 2):
            self.programs.create_token("new.token", "--reusable")
            (self.programs.directory / "new.token").replace(self.programs.directory / "join.token")
            self.wait_for(f"renewal {count}", renewals, dict.fromkeys(members, count))
            self.expect_answers(f"renewal {count}", [host])
        self.finish_load()
        self.assertEqual(self.members(), members)


class RollingRestart(LoadTest):
    def await_return(self, host, old_id):
        def is_back():
            nodes = [entry["Node"] for entry in self.server.get("health/service/web?passing")]
            return any(node["Node"] == host.name and node["ID"] != old_id for node in nodes)

        self.wait_for(f"the new member on {host.name}", is_back)

    def test_traefik_follows_each_stop_and_start(self):
        hosts = [self.host_with_definition(name) for name in ADDRESSES]
        self.start_load(hosts, self.server, **WATCH)
        members = self.members()
        for host in hosts:
            host.agent.process.terminate()
            self.expect_answers(f"the stop of {host.name}", [other for other in hosts if other is not host])
            self.start_peer(host)
            self.await_return(host, members[host.name])
            self.expect_answers(f"the start of {host.name}", hosts)
        self.finish_load()

    def test_traefik_reads_a_peer_that_restarts(self):
        hosts = [self.host_with_registration(name) for name in ADDRESSES]
        self.start_load(hosts, hosts[0].agent, refreshInterval="50ms")
        members = self.members()
        for host in hosts:
            host.agent.process.terminate()
            self.start_peer(host)
            self.await_return(host, members[host.name])
            self.expect_answers(f"the restart of {host.name}", hosts)
        # A Traefik that had stopped reading the catalog would pass the steps above.
        hosts[-1].agent.put("agent/service/deregister/web")
        self.expect_answers("a later change", hosts[:-1])
        self.finish_load()
