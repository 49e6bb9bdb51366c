"""The requests of the differential test. `observe` sends them to one cluster, and returns what came back."""

import concurrent.futures
import json
import re
import signal
import subprocess
import time
from urllib.parse import quote

import definitions
from consul_clusters import Agent
from programs import DEADLINE, HOST, wait_for

PASSING = {"TTL": "1h", "Status": "passing"}

# What each agent registers before the reads.
SERVICES = {
    "one": [
        {
            "ID": "web-1",
            "Name": "web",
            "Address": "10.0.0.1",
            "Port": 8001,
            "Tags": ["blue", "v=1"],
            "Meta": {"version": "1.2"},
            "Weights": {"Passing": 5, "Warning": 1},
            "Check": PASSING,
        },
        {"ID": "web-2", "Name": "web", "Port": 8002, "Tags": ["green"], "Check": {"TTL": "1h", "Status": "warning"}},
        {"Name": "db", "Port": 5432},
    ],
    "two": [
        {"ID": "web-3", "Name": "web", "Address": "10.0.0.3", "Port": 8003, "Tags": ["blue"], "Check": {"TTL": "1h"}},
        {"Name": "v6", "Address": "fd00::7", "Port": 80, "Check": PASSING},
        {"Name": "down", "Port": 80, "Check": {"TTL": "1h"}},
    ],
}

FILTERS = {
    "health/service/web": [
        '"blue" in Service.Tags',
        "Service.Tags not contains blue",
        'Service.Meta.version == "1.2"',
        'Service.Meta["version"] != `1.2`',
        "version in Service.Meta or Node.Meta.zone == b",
        "Service.Meta is empty and not Service.Port == 8002",
        'not (Node.Node == one and Service.Address != "")',
        'Service.ID matches "-[12]$"',
        '"0.0.3" in Service.Address',
        "Checks.Status == warning",
        "Checks.Status != passing",
        "Service.Port == 8001 or Service.Port == 8002 and Node.Node == two",
        "Service.Colour == blue",
        "Service.Port ==",
    ],
    "health/checks/web": ["Status != critical"],
    "health/node/one": ["ServiceName == web"],
    "catalog/service/web": ["NodeMeta.zone == a and green not in ServiceTags"],
    "catalog/nodes": ["Meta.zone == b"],
    "catalog/node/one": ["Port == 5432"],
}

READS = [
    *(f"{route}?filter={quote(text, safe='')}" for route, filters in FILTERS.items() for text in filters),
    "status/leader",
    "status/peers",
    "catalog/datacenters",
    "catalog/services",
    "catalog/services?node-meta=zone:b",
    "catalog/services?stale=",
    "catalog/services?consistent=",
    "catalog/nodes",
    "catalog/nodes?node-meta=zone:a",
    "catalog/nodes?node-meta=zone:none",
    "catalog/node/one",
    "catalog/node/missing",
    "catalog/node/",
    "catalog/service/web",
    "catalog/service/db",
    "catalog/service/WEB",
    "catalog/service/missing",
    "catalog/service/",
    "catalog/service/web?tag=blue",
    "catalog/service/web?tag=blue&tag=v%3D1",
    "catalog/service/web?node-meta=zone:b",
    "health/service/web",
    "health/service/db",
    "health/service/v6",
    "health/service/missing",
    "health/service/",
    "health/service/no_such.name",
    "health/service/web?passing",
    "health/service/web?passing=1",
    "health/service/web?passing=false",
    "health/service/web?passing=maybe",
    "health/service/web?tag=green",
    "health/service/web?tag=BLUE",
    "health/service/web?tag=blue&tag=green",
    "health/service/web?tag=blue&passing=true",
    "health/service/web?node-meta=zone:a",
    "health/service/db?dc=dc1",
    "health/service/db?dc=other",
    "health/service/db?stale",
    "health/service/db?stale&consistent",
    "health/service/db?near=_agent",
    "health/service/db?pretty",
    "health/service/db?cached",
    "health/service/db?unknown=1",
    "health/service/db?merge-central-config",
    "catalog/service/web?passing",
    "health/service/db?index=soon",
    "health/service/db?index=1&wait=soon",
    "health/service/db?index=0&wait=1m",
    "health/service/web?filter=Service.Port%3D%3D8001",
    "health/checks/web",
    "health/checks/db",
    "health/checks/missing",
    "health/node/one",
    "health/node/missing",
    "health/state/any",
    "health/state/passing",
    "health/state/warning",
    "health/state/critical",
    "health/state/",
    "kv/missing",
    "kv/missing?recurse",
    "kv/missing/?keys",
    "kv/missing?raw",
    "query",
    "event/list",
    "coordinate/nodes",
    "connect/intentions",
    "no/such/route",
]

AGENT_READS = [
    "agent/services",
    "agent/service/web-1",
    "agent/service/missing",
    "agent/checks",
    "agent/members",
    "agent/self",
    "agent/services?filter=Port%3D%3D8001",
    "agent/checks?filter=Status%3D%3Dwarning&wait=30s",
]

GRPC_ENDPOINT = {"grpc": {"Address": "grpc://10.0.0.5:9000", "Port": 9000}}

# go-micro writes one tag of this size for each method.
METHOD_TAGS = [f"e-{number:02}-".ljust(336, "f") for number in range(25)]

# Registrations that must read back as they were written. `Orders` has two spellings, and `node_exporter` a near twin.
AS_WRITTEN = {
    "one": [
        {"Name": "Orders", "Port": 81, "Tags": ["Blue"], "EnableTagOverride": True},
        {"Name": "node_exporter", "Port": 9100},
        {"Name": "node-exporter", "Port": 9101},
        {"Name": "Catalog.API", "Port": 82},
        {"Name": "go.micro.server", "Port": 83, "Tags": METHOD_TAGS},
        {"Name": "hello", "Address": "10.0.0.5", "Port": 9000, "TaggedAddresses": GRPC_ENDPOINT},
    ],
    "two": [{"ID": "orders-2", "Name": "ORDERS", "Port": 84, "Tags": ["green"]}],
}

AS_WRITTEN_READS = [
    "catalog/services",
    "catalog/node/one",
    "catalog/node-services/one",
    *(f"health/service/{name}" for name in ("Orders", "orders", "NODE_EXPORTER", "node-exporter", "node.exporter")),
    *(f"health/service/{name}" for name in ("catalog.api", "go.micro.server", "hello")),
    *(f"catalog/service/{name}" for name in ("oRDERS", "node_exporter", "go.micro.server", "hello")),
    "health/checks/orders",
    "health/service/orders?filter=Service.Service%3D%3DOrders",
    "health/service/orders?filter=Service.EnableTagOverride%3D%3Dtrue",
    "health/service/hello?filter=grpc%20in%20Service.TaggedAddresses",
    f"health/service/go.micro.server?tag={METHOD_TAGS[-1]}",
]

AS_WRITTEN_AGENT_READS = ["agent/services", "agent/service/Orders", "agent/service/hello", "agent/checks"]

AS_WRITTEN_QUESTIONS = [
    "orders.service.consul SRV",
    "Blue.Orders.service.consul SRV",
    "node_exporter.service.consul SRV",
    "node-exporter.service.consul SRV",
    "_node_exporter._tcp.service.consul SRV",
    "catalog.api.service.consul SRV",
    "hello.service.consul SRV",
]

# Each of these is registered under the ID `new`, read back from the agent, and deregistered.
REGISTRATIONS = {
    "no port": {},
    "host name": {"Address": "db.example.com", "Port": 1},
    "null fields": {"Tags": None, "Meta": None, "Check": None, "Checks": None, "Weights": None},
    "empty check": {"Check": {}},
    "two checks": {"Checks": [PASSING, {"TTL": "1h", "Name": "second", "Notes": "a note"}]},
    "check with an ID": {"Check": {"CheckID": "own", "TTL": "90s", "DeregisterCriticalServiceAfter": "1h"}},
    "text": {"Tags": ["<b>", "a b", "größe"], "Meta": {"note": 'a "b"\n'}},
    "check that names its service": {"Check": PASSING | {"ServiceID": "new"}},
    "no name": {"Name": ""},
    "upper-case name": {"Name": "MyService"},
    "underscore in the name": {"Name": "my_service"},
    "dots in the name": {"Name": "go.micro.Server"},
    "punctuation around the name": {"Name": "_my-service."},
    "name of one character": {"Name": "X"},
    "name of 63 characters": {"Name": "N" * 63},
    "name of 64 characters": {"Name": "N" * 64},
    "space in the name": {"Name": "my service"},
    "tag override": {"EnableTagOverride": True},
    "tagged address": {"TaggedAddresses": GRPC_ENDPOINT},
    "tagged address without a port": {"TaggedAddresses": {"wan": {"Address": "example.com"}}},
    "tagged address that has a default": {
        "Address": "10.0.0.5",
        "Port": 80,
        "TaggedAddresses": {"wan_ipv4": {"Address": "198.51.100.5", "Port": 8080}},
    },
    "no tagged addresses": {"TaggedAddresses": {}},
    "25 long tags": {"Tags": METHOD_TAGS},
    "port out of range": {"Port": 70000},
    "port as text": {"Port": "80"},
    "any address": {"Address": "0.0.0.0"},
    "weight 0": {"Weights": {"Passing": 0, "Warning": 0}},
    "unknown field": {"Colour": "blue"},
    "invalid TTL": {"Check": {"TTL": "soon"}},
    "invalid status": {"Check": {"TTL": "1h", "Status": "fine"}},
    "no interval": {"Check": {"TCP": f"{HOST}:1"}},
    "script check": {"Check": {"Args": ["true"], "Interval": "10s"}},
    "alias check": {"Check": {"AliasService": "db"}},
    "service mesh": {"Port": 80, "Connect": {"Native": True}},
}

# These run in order on the agent `one`. The agent's checks of the instance `w/1:a` are compared after each.
CHECK_WRITES = [
    ("agent/service/register", {"id": "w/1:a", "name": "w", "port": 80, "check": {"ttl": "1h"}}),
    ("agent/check/pass/service:w/1:a?note=fine", None),
    ("agent/check/warn/service:w%2F1:a", None),
    ("agent/check/fail/service:w/1:a", None),
    ("agent/check/update/service:w/1:a", {"Status": "passing", "Output": "fine"}),
    ("agent/check/update/service:w/1:a", {"Status": "fine"}),
    ("agent/check/register", {"ID": "extra", "Name": "Extra", "ServiceID": "w/1:a", "TTL": "1h"}),
    ("agent/check/deregister/extra", None),
    ("agent/service/maintenance/w/1:a?enable=true&reason=disk", None),
    ("agent/service/maintenance/w/1:a?enable=false", None),
    ("agent/service/maintenance/w/1:a", None),
    ("agent/service/deregister/w/1:a", None),
]

OTHER_WRITES = [
    ("PUT", "agent/service/register", "{"),
    ("PUT", "agent/service/register", ""),
    ("GET", "agent/service/register", None),
    ("POST", "catalog/services", None),
    ("PUT", "agent/service/deregister/missing", None),
    ("PUT", "agent/service/maintenance/missing?enable=true", None),
    ("PUT", "agent/check/pass/missing", None),
    ("PUT", "agent/check/deregister/missing", None),
    ("PUT", "agent/check/register", {"Name": "orphan", "ServiceID": "missing", "TTL": "1h"}),
    ("PUT", "agent/maintenance", None),
    ("PUT", "kv/key", "value"),
    ("DELETE", "kv/key", None),
    ("PUT", "session/create", {}),
    ("PUT", "catalog/register", {"Node": "external", "Address": "10.0.0.9"}),
]

QUESTIONS = [
    "web.service.consul A",
    "web.service.consul SRV",
    "WEB.Service.Consul A",
    "web.service.dc1.consul A",
    "web.service.other.consul A",
    "blue.web.service.consul A",
    "blue.web.service.consul SRV",
    "green.web.service.dc1.consul SRV",
    "red.web.service.consul A",
    "_web._tcp.service.consul SRV",
    "_web._blue.service.consul SRV",
    "_web._tcp.consul SRV",
    "db.service.consul SRV",
    "db.service.consul AAAA",
    "v6.service.consul AAAA",
    "v6.service.consul SRV",
    "down.service.consul A",
    "missing.service.consul A",
    "one.node.consul A",
    "one.node.dc1.consul A",
    "missing.node.consul A",
    "0a000001.addr.dc1.consul A",
    "outside.test A",
]

# These depend on the HTTP server, and no client reads them.
TRANSPORT_HEADERS = {"date", "content-length", "transfer-encoding", "connection", "vary"}


def identity(item):
    """Returns what identifies a node, an instance or a check in a list."""
    if "CheckID" in item:
        return f"{item['Node']} {item['CheckID']}"
    if "Service" in item:
        return item["Service"]["ID"] if isinstance(item["Service"], dict) else item["ID"]
    return item.get("ServiceID") or item.get("Node") or item["Name"]


def normalize(value, key=""):
    """Replaces the values that differ between any two clusters with their kind, and indexes lists of objects."""
    if isinstance(value, dict):
        return {name: normalize(item, name) for name, item in value.items()}
    if isinstance(value, list) and value and all(isinstance(item, dict) for item in value):
        indexed = {f"[{identity(item)}]": normalize(item) for item in value}
        assert len(indexed) == len(value), f"a list has duplicates: {value}"
        return indexed
    if isinstance(value, list):
        return sorted(normalize(item) for item in value)
    if key.lower().endswith("index") and re.fullmatch(r"[1-9]\d*", str(value)):
        return f"a positive {type(value).__name__}"
    if key == "x-consul-lastcontact" and value.isdigit():
        return "a number"
    if isinstance(value, str):
        value = re.sub(r"^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$", "a UUID", value)
        return re.sub(rf"^{re.escape(HOST)}:\d+$", "an address", value)
    return value


def describe(response):
    """Returns the status, the headers and the body. Of an error's text, only its presence is compared."""
    headers = {name.lower(): value for name, value in response.headers.items()}
    headers = {name: value for name, value in headers.items() if name not in TRANSPORT_HEADERS}
    if response.text and headers.get("content-type", "").startswith("application/json"):
        body = json.loads(response.text)
    else:
        body = "some text" if response.text else "no text"
    return normalize({"status": response.status, "headers": headers, "body": body})


def dig(agent, question):
    """Returns the response code, the flags and the records. An SRV record has its target's addresses, not its name."""
    command = ["dig", "-r", f"@{HOST}", "-p", str(agent.dns_port), "+time=20", "+noall", "+comments", "+answer"]
    output = subprocess.check_output([*command, "+additional", *question.split()], text=True, timeout=DEADLINE)
    records = [line.lower().split() for line in output.splitlines() if line and not line.startswith(";")]
    name, _ = question.lower().split()
    answers = []
    for owner, ttl, _, kind, *data in records:
        if kind == "srv":
            data[3:] = sorted({each[4] for each in records if each[0] == data[3] and each[3] in ("a", "aaaa")})
        if owner == f"{name}." and kind != "txt":
            answers.append(" ".join([ttl, kind, *data]))
    return {
        "status": re.search(r"status: (\w+)", output)[1],
        "flags": re.search(r";; flags: ([a-z ]*);", output)[1],
        "answers": sorted(answers),
    }


class Scenario:
    def __init__(self, cluster):
        self.cluster = cluster
        self.server, self.one, self.two = cluster.server, cluster.one, cluster.two
        self.seen = {}

    def record(self, case, value):
        assert case not in self.seen, f"two cases have the name {case}"
        self.seen[case] = value

    def send(self, agent, method, path, body=None, case=None):
        self.record(case or f"{method} {path}", describe(agent.request(method, path, body)))

    def register_services(self):
        for agent in (self.one, self.two):
            for service in SERVICES[agent.name]:
                agent.put("agent/service/register", service)
        expected = {"web-1": ["passing"], "web-2": ["warning"], "web-3": ["critical"]}
        expected |= {"v6": ["passing"], "down": ["critical"]}
        for agent in (self.server, self.one, self.two):
            wait_for("the checks", lambda agent=agent: self.statuses(agent, "web", "v6", "down"), expected)
            wait_for("the service without a check", lambda agent=agent: agent.passing("db"), ["db"])

    @staticmethod
    def statuses(agent, *services):
        entries = [entry for service in services for entry in agent.get(f"health/service/{service}")]
        return {
            entry["Service"]["ID"]: [check["Status"] for check in entry["Checks"] if check["ServiceID"]]
            for entry in entries
        }

    def reads(self):
        for path in READS:
            self.send(self.two, "GET", path)
        for path in AGENT_READS:
            self.send(self.one, "GET", path)
        for path in ("health/service/web", "catalog/services", "status/leader"):
            self.send(self.server, "GET", path, case=f"GET {path} at the server")
        config, port = self.one.get("agent/self")["DebugConfig"], str(self.one.dns_port)
        own_dns = {key: json.dumps(config[key]).replace(port, "PORT") for key in ("DNSPort", "DNSAddrs")}
        self.record("the agent's DNS addresses", own_dns)
        for question in QUESTIONS:
            self.record(f"DNS {question}", dig(self.two, question))

    def blocking_query(self, case, path, wait, change=lambda: None, index_offset=0):
        """Records whether a query waits for all of `wait` seconds, and how its index and its body change."""
        before = self.two.request("GET", path)
        index = int(before.headers["X-Consul-Index"])
        query = f"{path}{'&' if '?' in path else '?'}index={index + index_offset}&wait={wait}s"

        def timed():
            start = time.monotonic()
            return self.two.request("GET", query), time.monotonic() - start

        with concurrent.futures.ThreadPoolExecutor() as pool:
            pending = pool.submit(timed)
            # If the change still overtakes the query, the query must give the same result.
            time.sleep(0.3)
            change()
            after, elapsed = pending.result()
        next_index = int(after.headers["X-Consul-Index"])
        outcome = {
            "status": after.status,
            "expired": elapsed >= wait,
            "index": "same" if next_index == index else "higher" if next_index > index else "lower",
            "body changed": describe(after)["body"] != describe(before)["body"],
        }
        self.record(f"blocking: {case}", outcome)

    def blocking_queries(self):
        def register(name, **fields):
            return lambda: self.one.put("agent/service/register", {"Name": name, "Port": 80} | fields)

        def put(path):
            return lambda: self.one.put(path)

        for path in ("health/service/web", "health/service/missing", "catalog/services", "kv/missing"):
            self.blocking_query(f"{path} without a change", path, 1)
        self.blocking_query("an index from the future", "health/service/web", 10, index_offset=1_000_000)
        self.blocking_query("another service changes", "health/service/web", 3, register("other"))
        self.blocking_query("a new service", "health/service/first", 30, register("first"))
        self.blocking_query("a new service in the list", "catalog/services", 30, register("second", Check=PASSING))
        self.blocking_query("new tags", "catalog/service/first", 30, register("first", Tags=["blue"]))
        self.blocking_query("the same registration", "health/service/first", 3, register("first", Tags=["blue"]))
        wait_for("the check", lambda: self.statuses(self.two, "second"), {"second": ["passing"]})
        self.blocking_query("a renewed TTL", "health/service/second", 3, put("agent/check/pass/service:second"))
        self.blocking_query("a failure", "health/service/second?passing", 30, put("agent/check/fail/service:second"))
        self.blocking_query("a recovery", "health/state/any", 30, put("agent/check/pass/service:second"))
        self.blocking_query("the last instance", "health/service/first", 30, put("agent/service/deregister/first"))

    def maintenance(self):
        for scope, path in (("service", "agent/service/maintenance/db"), ("node", "agent/maintenance")):
            self.send(self.one, "PUT", f"{path}?enable=true&reason=disk")
            wait_for("maintenance", lambda: self.two.passing("db"), [])
            self.send(self.two, "GET", "health/service/db", case=f"GET health/service/db in {scope} maintenance")
            self.record(f"DNS db.service.consul A in {scope} maintenance", dig(self.two, "db.service.consul A"))
            self.send(self.one, "PUT", f"{path}?enable=false")
            wait_for("the end of maintenance", lambda: self.two.passing("db"), ["db"])

    def write(self, case, instance, path, body):
        """Records the response to a write, and what the agent then has for the instance."""
        outcome = describe(self.one.request("PUT", path, body))
        checks = self.one.get("agent/checks")
        outcome["service"] = normalize(self.one.get("agent/services").get(instance))
        outcome["checks"] = normalize({key: check for key, check in checks.items() if check["ServiceID"] == instance})
        self.record(case, outcome)

    def writes(self):
        for case, fields in REGISTRATIONS.items():
            self.write(f"register: {case}", "new", "agent/service/register", {"ID": "new", "Name": "new"} | fields)
            self.one.request("PUT", "agent/service/deregister/new")
        for step, (path, body) in enumerate(CHECK_WRITES, 1):
            self.write(f"step {step}: PUT {path}", "w/1:a", path, body)
        for method, path, body in OTHER_WRITES:
            suffix = f" with the body '{body}'" if isinstance(body, str) else ""
            self.send(self.one, method, path, body, case=f"{method} {path}{suffix}")
        self.write("a check of the node", "", "agent/check/register", {"Name": "disk", "TTL": "1h"})
        wait_for("the check of the node", lambda: self.two.passing("db"), [])
        self.write("its report", "", "agent/check/pass/disk", None)
        wait_for("the report", lambda: self.two.passing("db"), ["db"])
        self.write("its deregistration", "", "agent/check/deregister/disk", None)
        self.send(self.server, "PUT", "agent/service/register", {"Name": "new"}, case="register at the server")

    def registrations_as_written(self):
        for agent in (self.one, self.two):
            for service in AS_WRITTEN[agent.name]:
                agent.put("agent/service/register", service | {"Check": PASSING})
        for service in AS_WRITTEN["one"]:
            name = service["Name"]
            expected = {name: ["passing"]} | ({"orders-2": ["passing"]} if name == "Orders" else {})
            wait_for(name, lambda name=name: self.statuses(self.two, name), expected)
        for agent, paths in ((self.two, AS_WRITTEN_READS), (self.one, AS_WRITTEN_AGENT_READS)):
            for path in paths:
                self.send(agent, "GET", path, case=f"GET {path} as written")
        for question in AS_WRITTEN_QUESTIONS:
            self.record(f"DNS {question}", dig(self.two, question))

        def register(**fields):
            return lambda: self.one.put("agent/service/register", {"ID": "cart", "Name": "Cart", "Port": 80} | fields)

        self.blocking_query("a name in another case", "health/service/CART", 30, register())
        self.blocking_query("a new spelling", "catalog/services", 30, register(Name="CART"))
        tagged = register(Name="CART", TaggedAddresses=GRPC_ENDPOINT)
        self.blocking_query("a new tagged address", "health/service/CART", 30, tagged)

    def definition_files(self):
        programs = self.cluster.programs
        directory = programs.directory / "definitions"
        directory.mkdir()
        three = Agent("three", programs.port(), programs.port(), None)

        def save(files):
            for name, content in files.items():
                if content is None:
                    (directory / name).unlink()
                else:
                    programs.write("draft", content).replace(directory / name)

        def compare(stage, statuses):
            def at_agent():
                return {key: check["Status"] for key, check in three.get("agent/checks").items()}

            def instances(services):
                return {key: (service["Port"], service["Tags"]) for key, service in services.items()}

            def in_catalog():
                return instances((self.two.get("catalog/node/three") or {}).get("Services", {}))

            wait_for(f"the checks {stage}", at_agent, statuses)
            wait_for(f"the catalog {stage}", in_catalog, instances(three.get("agent/services")))
            for agent, path in ((three, "agent/services"), (three, "agent/checks"), (self.two, "catalog/node/three")):
                self.send(agent, "GET", path, case=f"GET {path} from files {stage}")

        save(definitions.FILES)
        three.process = self.cluster.start_with_definitions(three, directory)
        compare("at the start", definitions.STATUSES)
        wait_for("the health of the scripts", lambda: self.two.passing("job"), ["job-0"])
        script = {"Name": "new", "Check": {"Args": ["true"], "Interval": "10s"}}
        self.send(three, "PUT", "agent/service/register", script, case="register: script check beside files")

        # The reload must keep this report and this registration.
        three.put("agent/check/pass/service:Billing_API?note=reported")
        three.put("agent/service/register", {"Name": "registered", "Port": 80})
        save(definitions.EDITS)
        three.process.child.send_signal(signal.SIGHUP)
        compare("after an edit", definitions.STATUSES_AFTER_EDITS)

        save(definitions.INVALID_EDITS)
        three.process.child.send_signal(signal.SIGHUP)
        log = f"{type(self.cluster).__name__.lower()}-three"
        wait_for("an error that names the file", lambda: "broken.hcl" in programs.log(log))
        compare("after an invalid edit", definitions.STATUSES_AFTER_EDITS)

    def death(self):
        self.one.process.kill()
        wait_for("the death", lambda: self.two.passing("db"), [])
        for path in ("health/service/db", "health/service/db?passing", "catalog/service/db"):
            self.send(self.two, "GET", path, case=f"after a death: GET {path}")
        self.record("after a death: DNS db.service.consul A", dig(self.two, "db.service.consul A"))


def observe(cluster):
    """Returns the outcome of each case, by the case's name."""
    scenario = Scenario(cluster)
    scenario.register_services()
    scenario.reads()
    scenario.blocking_queries()
    scenario.maintenance()
    scenario.registrations_as_written()
    scenario.writes()
    scenario.definition_files()
    scenario.death()
    return scenario.seen
