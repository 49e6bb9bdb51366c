"""The intended differences between Coterie's answers and those of Consul 1.7.3."""

import dataclasses
import re

ABSENT = "(absent)"

# Stands for any value of ours, where the values vary with the case.
VARIES = "(varies)"


@dataclasses.dataclass(frozen=True)
class Difference:
    """In the patterns for the case and the field, `*` matches any text and `|` separates alternatives."""

    case: str
    field: str
    ours: object
    reason: str

    def matches(self, case, field, ours):
        return is_match(self.case, case) and is_match(self.field, field) and self.ours in (ours, VARIES)


def is_match(pattern, text):
    return any(re.fullmatch(".*".join(map(re.escape, each.split("*"))), text) for each in pattern.split("|"))


def differences(reason, *entries):
    return [Difference(case, field, ours, reason) for case, field, ours in entries]


INTENDED = [
    *differences(
        "There is no key-value store and there are no sessions. Only a member registers its instances.",
        ("PUT kv/key *", "status", 501),
        ("DELETE kv/key", "status", 501),
        ("PUT session/create", "status", 501),
        ("PUT catalog/register", "status", 501),
        ("register at the server", "status", 501),
    ),
    *differences(
        "Coterie lacks these features, and says so.",
        ("GET query", "status", 501),
        ("GET event/list", "status", 501),
        ("GET coordinate/nodes", "status", 501),
        ("GET connect/intentions", "status", 501),
        ("register: alias check", "status", 400),
    ),
    *differences(
        "A field that is not implemented is rejected, because it could change the result.",
        ("register: service mesh", "status", 400),
    ),
    *differences(
        "An invalid filter is a fault of the request. Consul answers 500.",
        ("GET *?filter=Service.Colour*|GET *?filter=Service.Port%20%3D%3D", "status", 400),
    ),
    *differences(
        "Both refuse a script check over HTTP. Coterie takes one only from a file, so the request is at fault.",
        ("register: script check*", "status", 400),
    ),
    *differences(
        "A service's name is at most 63 letters and digits, with `-`, `_` and `.` between them. A port has 16 bits.",
        ("register: punctuation around the name", "status", 400),
        ("register: name of 64 characters", "status", 400),
        ("register: space in the name", "status", 400),
        ("register: port out of range", "status", 400),
    ),
    *differences(
        "A client whose index comes from another node or cluster would otherwise miss changes.",
        ("blocking: an index from the future", "expired", False),
    ),
    *differences(
        "A dead member leaves the catalog. Consul keeps the node, with a critical check.",
        ("after a death: GET health/service/db|after a death: GET catalog/service/db", "body", []),
    ),
    *differences(
        "Seeds are not members, so they are no nodes and have no service.",
        ("GET catalog/nodes|GET agent/members", "body.[server]", ABSENT),
        ("GET health/state/*", "body.[server serfHealth]", ABSENT),
        ("GET catalog/services*", "body.consul", ABSENT),
    ),
    *differences(
        "The catalog has one health for each instance, which is one check even if the instance has none.",
        ("GET health/*", "body*.[one service:db]", VARIES),
        ("GET health/checks/db", "body", VARIES),
        ("GET health/*", "body*.[* service:*].Type", ""),
        ("GET health/*", "body*.[* serfHealth].Output", ""),
        ("GET health/* maintenance", "body*_maintenance*].Notes", ""),
    ),
    *differences(
        "The output in the catalog is the instance's reason, which never quotes a check.",
        ("GET health/*", "body*.[* service:web-*].Output", "Health of web: no result yet"),
        ("GET health/state/*", "body.[two service:down].Output", "Health of down: no result yet"),
    ),
    *differences(
        "The catalog has one weight for each instance, which is that of its present health.",
        ("GET health/service/*|GET catalog/*", "body*web-1*Weights.Warning", 5),
    ),
    *differences(
        "The default names of checks are Coterie's own words.",
        ("GET health/*", "body*.[* serfHealth].Name", "Cluster membership"),
        ("GET health/*", "body*.[* service:*].Name", "Health of the instance"),
        ("GET agent/checks*", "body.service:web-*.Name", "Health of web"),
        ("register: *", "checks.own.Name|checks.service:new*.Name", "Health of new"),
        ("GET agent/checks as written|GET agent/checks from files *", "body.service:*.Name", VARIES),
        ("step *", "checks.service:w/1:a.Name", "Health of w"),
    ),
    *differences(
        "The output of a script check is one line, which has the exit status after a failure.",
        ("GET agent/checks from files *", "body.service:job-0.Output", "status 0"),
        ("GET agent/checks from files *", "body.service:job-1.Output", "the command failed (exit status: 1): status 1"),
        ("GET agent/checks from files *", "body.service:job-2.Output", "the command failed (exit status: 2): status 2"),
        ("GET agent/checks from files *", "body.shop-script.Output", "the command failed (exit status: 1)"),
    ),
    *differences(
        "Every check has its type. Consul omits that of a file's top-level check.",
        ("GET agent/checks from files *", "body.disk.Type|body.queue-depth.Type", "ttl"),
        ("GET agent/checks from files *", "body.memory.Type", "script"),
    ),
    *differences(
        "A node's metadata are the member's tags, which include its name. There are no network segments.",
        ("GET *", "body*Meta.name", VARIES),
        ("GET *", "body*Meta.consul-network-segment", ABSENT),
    ),
    *differences(
        "Empty metadata is always an object. Consul writes null on some routes.",
        ("GET health/service/*|GET catalog/node*/*", "body.*.Service.Meta|body.Services.*.Meta", {}),
    ),
    *differences(
        "These describe the program and its gossip protocol.",
        ("GET agent/self", "body.Config.Version|body.Stats.*", VARIES),
        ("GET agent/self", "body.DebugConfig.*", ABSENT),
        ("GET agent/self|GET agent/members", "body.*.Tags.build", "1.8.0:coterie"),
        ("GET agent/self|GET agent/members", "body.*.Tags.acls|body.*.Tags.vsn_m*", ABSENT),
        ("GET agent/self|GET agent/members", "body.*.Tags.name|body.*.Tags.zone|body.*.Port", VARIES),
    ),
    *differences(
        "Each agent has its own port. Another case compares these fields without it.",
        ("GET agent/self", "body.DebugConfig.DNSPort|body.DebugConfig.DNSAddrs", VARIES),
    ),
    *differences(
        "The hash is opaque to clients.",
        ("GET agent/service/*", "body.ContentHash|headers.x-consul-contenthash", VARIES),
    ),
    *differences(
        "A node answers from its own view, unless the request has `consistent`.",
        ("*GET *", "headers.x-consul-effective-consistency", "stale"),
        ("GET *?cached", "headers.x-cache", "HIT"),
        ("GET *?cached", "headers.age", "0"),
    ),
    *differences(
        "The port has the headers and methods of Coterie's HTTP API, and every error has a text but no index.",
        ("*", "headers.cache-control", "no-store"),
        ("*", "headers.x-content-type-options", "nosniff"),
        ("POST catalog/services", "headers.allow", "GET,HEAD"),
        ("GET agent/service/register", "headers.allow", "PUT"),
        ("GET no/such/route", "body", "some text"),
        ("GET no/such/route", "headers.content-type", "text/plain; charset=utf-8"),
        ("GET *?dc=other", "headers.x-consul-index|headers.x-consul-knownleader|headers.x-consul-lastcontact", ABSENT),
    ),
    *differences(
        "A cluster is one datacenter, so a name in another does not exist.",
        ("DNS web.service.other.consul A", "status", "NXDOMAIN"),
    ),
    *differences(
        "DNS finds a service whose name has a dot. Consul reads the text before the dot only as a tag.",
        ("DNS catalog.api.service.consul SRV", "status", "NOERROR"),
    ),
    *differences(
        "A node never forwards a query, so it refuses a name outside its domain.",
        ("DNS outside.test A", "status", "REFUSED"),
    ),
]
