"""Records the store archives of a release: `python3 testing/released/record_stores.py PROGRAM DIRECTORY [NAME...]`.

PROGRAM is the `coterie` program of that release. Without a NAME, the script records every archive. It never overwrites
one, because the stores of a released commit are not regenerated.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import resource
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "clients/python"))

import coterie.aio

# The stores keep these addresses. They are outside the ephemeral port range, on a loopback address of their own.
IP = "127.0.77.1"
SEED_PORTS = [15011, 15012, 15013]
ADDED_SEED_PORT = 15014
PEER_PORTS = [16001, 16002, 16003, 16004, 16005]
OPERATED_PEER_PORT = 16006
HTTP_PORT_OFFSET = 2000
# The rejoin period after a restore can last 60 s.
DEADLINE_SECONDS = 120
# This exceeds the lease, and the 3 s in which a seed notices a silent one.
OUTAGE_SECONDS = 8
# A seed takes a snapshot every 5,000 entries and keeps the last 1,000 of those in its log.
ENTRIES_FOR_SNAPSHOT = 5300
# The first cluster versions with elections, with services, with shard groups, instances and scopes, with a history,
# and with operators' tokens.
ELECTIONS_VERSION = 3
SERVICES_VERSION = 4
RECORDS_VERSION = 5
HISTORY_VERSION = 6
OPERATORS_VERSION = 7
LATEST_VERSION = 8
# A seed also takes a snapshot after 8 MiB of entries, which are about 525 changes of tags of this size.
LARGE_TAG_BYTES = 16_000
LARGE_ENTRIES_FOR_SNAPSHOT = 560
# Every HTTP port gets this token, from the file `http.secret`.
HTTP_TOKEN = "the-secret-of-the-recorder"
AUTHORIZATION = {"Authorization": f"Bearer {HTTP_TOKEN}"}
OWNERS = "/v1/shard-groups/jobs/owners"
# This scope has every kind of rule.
SCOPE = (
    "--service web* --election scheduler --shard-group jobs --tag team=a --allow-tag role=db* --allow-tag name "
    "--allow-address 127.0.78.0/24 --allow-address *.a.invalid --quota members=7 --quota shards=64"
)


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Polls the condition. A refused connection or an HTTP error counts as not yet."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError(f"waited {DEADLINE_SECONDS} s for {what}")


def get(url: str, *without: str) -> Any:
    """Returns a JSON answer without the named keys, at any depth."""
    request = urllib.request.Request(url, headers=AUTHORIZATION)
    with urllib.request.urlopen(request, timeout=DEADLINE_SECONDS) as response:
        return json.load(response, object_hook=lambda fields: {k: v for k, v in fields.items() if k not in without})


def without_text(fields: dict[str, Any]) -> dict[str, Any]:
    return {key: value for key, value in fields.items() if key != "text"}


def put(url: str, body: object = None) -> None:
    request = urllib.request.Request(url, json.dumps(body or {}).encode(), AUTHORIZATION, method="PUT")
    urllib.request.urlopen(request, timeout=DEADLINE_SECONDS).close()


class Cluster:
    """Seeds and peers that run in one directory with their default file names."""

    def __init__(self, program: Path, directory: Path, seeds: int) -> None:
        self.program = program
        self.directory = directory
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.seeds = SEED_PORTS[-seeds:]
        # Answers for `expected.json` that only some archives have.
        self.answers: dict[str, Any] = {}
        # What happens after the cluster's answers are written down, and before it is killed.
        self.last_step: Callable[[], None] = lambda: None
        (directory / "http.secret").touch(0o600)
        (directory / "http.secret").write_text(HTTP_TOKEN)
        self.list = directory / "config.csv"
        self.list.write_text("".join(f"{IP},{port}\n" for port in self.seeds))

    def run(self, *arguments: str) -> None:
        subprocess.run([self.program, *arguments], cwd=self.directory, check=True)

    def run_json(self, *arguments: str) -> Any:
        return json.loads(subprocess.check_output([self.program, *arguments, "--json"], cwd=self.directory))

    def start(self, role: str, port: int, *arguments: str) -> None:
        command = [str(self.program), role, IP, str(port), "--log-file", "none", "--failure-timeout", "4s", *arguments]
        if "--http" in arguments:
            command += ["--http-token", "http.secret"]
        self.processes[port] = subprocess.Popen(
            command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL
        )

    def start_seed(self, port: int, *arguments: str) -> None:
        self.start("seed", port, "--http", f"{IP}:{port + HTTP_PORT_OFFSET}", *arguments)

    def get(self, path: str, *without: str) -> Any:
        return get(f"http://{IP}:{self.seeds[-1] + HTTP_PORT_OFFSET}{path}", *without)

    def stop(self, *ports: int) -> None:
        for port in ports:
            self.processes[port].terminate()
            self.processes[port].wait(DEADLINE_SECONDS)

    def kill(self, *ports: int) -> None:
        for port in ports:
            self.processes[port].kill()
            self.processes[port].wait()

    def restart_seeds(self, *arguments: str) -> None:
        for port in list(self.seeds):
            self.stop(port)
            self.start_seed(port, *arguments)
            self.wait_for_voters()

    def move_leader_to_the_end(self) -> None:
        leader = self.get("/v1/seeds")["leader"]
        self.seeds.sort(key=lambda port: f"{IP}:{port}" == leader)

    def have_applied_the_same_log(self) -> bool:
        running = [f"{IP}:{port}" for port in self.seeds if self.processes[port].poll() is None]
        statuses = [it.get("status") for it in self.get("/v1/seeds")["seeds"] if it["seed"] in running]
        return all(statuses) and len({status["applied"] for status in statuses}) == 1

    def wait_for_event(self, kind: str) -> None:
        """Waits until the history has an event or a cause of this kind."""
        wait_until(kind, lambda: f'"kind": "{kind}"' in json.dumps(self.get("/v1/history")))

    def wait_for_voters(self) -> None:
        wait_until("the voters", lambda: sum(it["votes"] for it in self.get("/v1/seeds")["seeds"]) == len(self.seeds))
        for port in self.seeds:
            url = f"http://{IP}:{port + HTTP_PORT_OFFSET}/ready"
            wait_until(url, functools.partial(urllib.request.urlopen, url, timeout=DEADLINE_SECONDS))

    def shards_are_settled(self) -> bool:
        group = self.get("/v1/shard-groups/jobs")
        return bool(group["shards"]) and group["unowned"] == group["releasing"] == 0

    def version(self) -> int:
        return int(self.get("/v1/versions")["cluster_version"] or 0)

    def wait_for_members(self, count: int) -> None:
        wait_until(f"{count} members", lambda: len(self.get("/v1/members")) == count)

    def add_history(self, with_tokens: bool = False) -> None:
        """Five peers join with tags, and with what else the cluster version allows. One dies and one leaves."""
        wait_until("a cluster", self.version)
        version = self.version()
        for port in PEER_PORTS:
            options = ["--messages", "0", "--tag", f"name=p{port}", "--tag", "zone=zürich"]
            if version >= ELECTIONS_VERSION:
                options += ["--campaign", "scheduler", "--campaign", f"own-{port}"]
            if version >= SERVICES_VERSION:
                options += ["--service", f"web:{port + HTTP_PORT_OFFSET}"]
            if version >= RECORDS_VERSION:
                instances = "api:81,id=api-1,tag=canary,meta.version=2,weight=5,db:none,address=db.a.invalid"
                options += ["--shard-group", "jobs:6", "--service", instances]
            # Revoking a member also revokes its token, so that peer has one of its own.
            token = "revoked-member.token" if port == PEER_PORTS[2] else "join.token"
            self.start("peer", port, *options, *(["--token-file", token] if with_tokens else []))
        self.wait_for_members(5)
        wait_until("links", lambda: all(self.get("/v1/overlay").get(f"{IP}:{port}") for port in PEER_PORTS))
        self.processes[PEER_PORTS[0]].kill()
        self.wait_for_members(4)
        self.processes[PEER_PORTS[1]].terminate()
        self.wait_for_members(3)
        if version >= ELECTIONS_VERSION:
            wait_until("the leaders", lambda: len(self.get("/v1/elections")["elections"]) == 4)
        if version >= SERVICES_VERSION:
            wait_until("the instances", lambda: len(self.get("/v1/services/web")["instances"]) == 3)
            self.run("drain", f"{IP}:{PEER_PORTS[-1]}")

    def keep_one_seed(self, *options: str) -> None:
        """A single voter can be started again without the other seeds."""
        while len(self.seeds) > 1:
            # Removing the leader would start an election in the middle of the next removal.
            leader = self.get("/v1/seeds")["leader"]
            port = next(port for port in self.seeds if f"{IP}:{port}" != leader)
            self.seeds.remove(port)
            self.run("seed-remove", f"{IP}:{port}", "--seed", f"{IP}:{self.seeds[-1]}", *options)
            self.processes[port].wait(DEADLINE_SECONDS)
            wait_until("the new voters", lambda: len(self.get("/v1/seeds")["seeds"]) == len(self.seeds))
        lines = self.list.read_text().splitlines(keepends=True)
        self.list.write_text("".join(line for line in lines if line.startswith(f"{IP},{self.seeds[0]}")))

    def kill_all(self) -> None:
        # The seeds come first, so that they record no further death.
        for port in sorted(self.processes):
            self.processes[port].kill()
        for process in self.processes.values():
            process.wait()

    def archive(self, target: Path) -> None:
        """Writes down what the cluster answers, saves a backup, kills the cluster, and packs its files."""
        version = self.version()
        if version >= RECORDS_VERSION:
            wait_until("an owner of each shard", self.shards_are_settled)
        wait_until("the running seeds to have applied the same log", self.have_applied_the_same_log)
        history = {path: self.get(path) for path in ("/v1/ended", "/v1/epochs", "/v1/deaths")}
        for death in history["/v1/deaths"][:20]:
            path = f"/v1/deaths/{death['incarnation']}"
            # Running nodes supply `confirmed`; it is not stored.
            history[path] = {key: value for key, value in self.get(path).items() if key != "confirmed"}
        features = {"/v1/elections": ELECTIONS_VERSION, "/v1/services": SERVICES_VERSION, OWNERS: RECORDS_VERSION}
        if version >= HISTORY_VERSION:
            self.answers["events"] = self.get("/v1/history", "text", "stale")
        self.run("backup", "save", "cluster.backup")
        expected = {
            "cluster_version": version,
            "features": {path: self.get(path) for path, since in features.items() if version >= since},
            "cluster": self.get("/v1/seeds")["cluster"],
            "seeds": [f"{IP}:{port}" for port in self.seeds],
            "view": self.get("/v1/view"),
            "history": history,
            **self.answers,
        }
        self.last_step()
        self.kill_all()
        (self.directory / "expected.json").write_text(json.dumps(expected, indent=1))
        names = ["config.csv", "expected.json", "cluster.backup", *(f"data/seed_{IP}_{port}" for port in self.seeds)]
        patterns = ("*.key", "*.token", "registrations.json", "services", "state", "checkpoint*")
        names += [path.name for pattern in patterns for path in self.directory.glob(pattern)]
        with tarfile.open(target, "x:gz") as archive:
            for name in names:
                archive.add(self.directory / name, name)


def record_open(cluster: Cluster) -> None:
    for port in cluster.seeds:
        cluster.start_seed(port)
    cluster.add_history()


def record_secure(cluster: Cluster, *seed_options: str) -> None:
    cluster.run("keygen")
    key = f"seed_{IP}_{SEED_PORTS[-1]}.key"
    for name in ("join.token", "revoked.token", "revoked-member.token"):
        cluster.run("token", "--key-file", key, "--for", "200years", "--uses", "100", "--to", name)
    for port in cluster.seeds:
        cluster.start_seed(port, "--lease", "500ms", *seed_options)
    cluster.add_history(with_tokens=True)
    cluster.run("revoke", f"{IP}:{PEER_PORTS[2]}")
    cluster.wait_for_members(2)
    cluster.run("revoke", "--token", "revoked.token")


def add_restricted_tokens(cluster: Cluster) -> None:
    """Creates two scoped and two read-only tokens, and revokes one of each. A member joins with the scope."""
    sign = ["token", "--key-file", f"seed_{IP}_{SEED_PORTS[-1]}.key", "--for", "200years"]
    cluster.answers["inspected"] = {}
    for name, options in (("scoped", ["--uses", "100", *SCOPE.split()]), ("read-only", ["--read-only"])):
        for file in (f"{name}.token", f"revoked-{name}.token"):
            cluster.run(*sign, *options, "--name", Path(file).stem, "--to", file)
        cluster.run("revoke", "--token", f"revoked-{name}.token")
        cluster.answers["inspected"][f"{name}.token"] = cluster.run_json("token", "--inspect", f"{name}.token")
    cluster.start("peer", PEER_PORTS[1], "--messages", "0", "--token-file", "scoped.token", "--service", "web-a:80")
    wait_until("the scoped member's service", lambda: cluster.get("/v1/services/web-a")["instances"])
    cluster.answers["tokens"] = cluster.run_json("tokens", "scoped")


def add_operators(cluster: Cluster) -> None:
    """Creates three operators' tokens, and revokes one. Another tags and drains a member with a pause tolerance."""
    sign = ["token", "--key-file", f"seed_{IP}_{SEED_PORTS[-1]}.key", "--for", "200years"]
    tokens = {"alice": "--backup --drain", "bob": "--drain --team scoped", "revoked-operator": "--backup"}
    for name, rights in tokens.items():
        file = f"{name}.token"
        cluster.run(*sign, *rights.split(), "--name", name, "--to", file)
        cluster.answers["inspected"][file] = cluster.run_json("token", "--inspect", file)
    cluster.run("revoke", "--token", "revoked-operator.token")
    options = ["--messages", "0", "--token-file", "join.token", "--pause-tolerance", "6s", "--accept-tag-changes"]
    cluster.start("peer", OPERATED_PEER_PORT, *options)
    read = [str(cluster.program), "members", "--format", "json"]
    wait_until("the tolerance", lambda: b"pause_tolerance_ms" in subprocess.check_output(read, cwd=cluster.directory))
    peer = f"{IP}:{OPERATED_PEER_PORT}"
    cluster.run("tag", peer, "role=db", "--token-file", "alice.token")
    cluster.run("drain", peer, "--reason", "new disk", "--token-file", "alice.token")
    cluster.run("backup", "save", "earlier.backup", "--token-file", "alice.token")
    cluster.wait_for_event("backup_saved")
    members = json.loads(subprocess.check_output(read, cwd=cluster.directory), object_hook=without_text)["members"]
    keys = ("address", "pause_tolerance_ms", "drain")
    cluster.answers["members"] = {"members": [{key: it[key] for key in keys if key in it} for it in members]}


def record_registrations(cluster: Cluster, *peer_options: str) -> None:
    """A peer writes a registrations file with every field of format 1. Its checks probe the seed's HTTP port."""
    record_open(cluster)
    http, target = (f"{IP}:{port + HTTP_PORT_OFFSET}" for port in (PEER_PORTS[0], SEED_PORTS[-1]))
    url = f"http://{http}/v1/registrations"
    options = ["--messages", "0", "--http", http, "--registrations-file", "registrations.json", *peer_options]
    cluster.start("peer", PEER_PORTS[0], *options)
    cluster.wait_for_members(4)
    request = {"method": "POST", "headers": {"X-Probe": "one"}, "body": "ping", "follow_redirects": True}
    schedule = {"interval": "1s 500ms", "timeout": "30s", "rise": 3, "fall": 4, "degraded_fall": 2}
    checks = [
        {"id": "beat", "name": "Heartbeat", "notes": "größe", "ttl": "1h", "deregister_after": "2days"},
        {"http": f"http://{target}/up?full=1", **request, **schedule},
        {"tcp": target, "tls": True, "tls_skip_verify": True, "tls_server_name": "web.a.invalid"},
    ]
    attributes = {"tags": ["canary", "größe"], "metadata": {"version": "2"}, "weight": 5, "degraded_weight": 2}
    for path, body in (
        ("shop-1", {"service": "shop", "port": 8001, "checks": checks, **attributes}),
        ("shop%2F2", {"service": "shop", "address": "shop.a.invalid"}),
        ("shop%2F2/drain?reason=new+disk", {}),
    ):
        put(f"{url}/{path}", body)
    # The results of checks are not stored.
    cluster.answers |= {"registrations": get(url, "output"), "check_target": target}


def record_second_format(cluster: Cluster, *last_paths: str) -> None:
    """The registrations file also has Consul's fields, a gRPC check, reports, and state of the node and of a file."""
    (cluster.directory / "services").mkdir()
    (cluster.directory / "services/mail.hcl").write_text('service {\n  name = "mail"\n  check { ttl = "1h" }\n}\n')
    http, consul = (f"{IP}:{port + HTTP_PORT_OFFSET}" for port in PEER_PORTS[:2])
    record_registrations(cluster, "--consul", consul, "--services-dir", "services")
    fields = {"EnableTagOverride": True, "TaggedAddresses": {"wan": {"Address": "cart.a.invalid", "Port": 443}}}
    grpc = {"GRPC": f"{cluster.answers['check_target']}/cart", "GRPCUseTLS": True, "Interval": "1h", "Timeout": "1s"}
    for path, body in (
        ("service/register", {"Name": "My_Cart.v2", "Port": 80, "Check": {"CheckID": "cart", "TTL": "1h"}, **fields}),
        ("service/register", {"Name": "rpc", "Check": grpc}),
        ("check/register", {"Name": "disk", "TTL": "1h"}),
        ("check/register", {"Name": "queue", "ServiceID": "mail", "TTL": "1h"}),
        ("check/warn/cart?note=slow", None),
        *((f"check/pass/{check}?note=ok", None) for check in ("disk", "queue", "service:mail")),
        ("service/maintenance/mail?enable=true&reason=spam", None),
        ("maintenance?enable=true&reason=new+kernel", None),
    ):
        put(f"http://{consul}/v1/agent/{path}", body)
    for path in last_paths:
        put(f"http://{http}{path}")
    cluster.answers["registrations"] = get(f"http://{http}/v1/registrations", "output")
    paths = ("/v1/agent/services", "/v1/agent/checks")
    cluster.answers["consul"] = {path: get(f"http://{consul}{path}", "Node", "Output") for path in paths}


def record_third_format(cluster: Cluster) -> None:
    """The node's drain also ends its leaderships."""
    record_second_format(cluster, "/v1/drain?persist=true&resign=true&reason=reboot")


def add_member_events(cluster: Cluster) -> None:
    """A peer changes an instance, drains and hangs. A shard and a leader fail, and a candidacy ends on purpose."""
    port = PEER_PORTS[0]
    http = f"{IP}:{port + HTTP_PORT_OFFSET}"
    cluster.start("peer", port, "--messages", "0", "--http", http, "--service", "web:80")
    cluster.wait_for_event("instance_added")
    for number in (1, 2):
        put(f"http://{http}/v1/registrations/db", {"service": "db", "port": number, "checks": [{"ttl": "1h"}]})
    cluster.run("drain", f"{IP}:{port}")
    cluster.run("drain", f"{IP}:{port}", "--undo")
    for sent, kind in ((signal.SIGSTOP, "member_unreachable"), (signal.SIGCONT, "member_reachable")):
        cluster.processes[port].send_signal(sent)
        cluster.wait_for_event(kind)
    cluster.stop(port)
    with contextlib.suppress(subprocess.CalledProcessError):
        cluster.run("lead", "cron", "--address", f"{IP}:0", "--", "false")
    with coterie.join(f"{IP}:0", seeds=cluster.list) as member, member.shard_group("mail", 1).join() as candidacy:
        for _ in range(5):
            next(candidacy).release()
        with next(candidacy):
            cluster.wait_for_event("declined")
            # A shard that is held for 5 s no longer counts as failing.
            time.sleep(6)
    cluster.wait_for_event("shard_group_ended")


def add_replacement(cluster: Cluster) -> None:
    """A peer restarts while the only seed is stopped, so that the seed sees no death."""
    seed, peer = cluster.seeds[0], PEER_PORTS[0]
    cluster.start("peer", peer, "--messages", "0", "--campaign", "replaced")
    wait_until("the leader", lambda: cluster.get("/v1/elections/replaced")["leader"])
    cluster.stop(seed)
    cluster.processes[peer].kill()
    cluster.processes[peer].wait()
    cluster.start("peer", peer, "--messages", "0")
    cluster.start_seed(seed)
    cluster.wait_for_event("member_replaced")
    cluster.stop(peer)


def record_history(cluster: Cluster) -> None:
    """The history gets the kinds of event that the other archives lack."""
    for port in cluster.seeds:
        cluster.start_seed(port, "--max-cluster-version", str(HISTORY_VERSION - 1))
    wait_until("a cluster", cluster.version)
    cluster.stop(*cluster.seeds)
    for port in cluster.seeds:
        cluster.start_seed(port)
    cluster.wait_for_voters()
    cluster.run("upgrade")
    cluster.wait_for_event("upgrade_requested")
    port = cluster.seeds[0]
    cluster.stop(port)
    shutil.rmtree(cluster.directory / f"data/seed_{IP}_{port}")
    cluster.run("seed-replace", f"{IP}:{port}", "--seed", f"{IP}:{cluster.seeds[-1]}")
    cluster.start_seed(port)
    cluster.wait_for_voters()
    cluster.keep_one_seed()
    add_replacement(cluster)

    port = cluster.seeds[0]
    cluster.run("backup", "save", "earlier.backup")
    cluster.stop(port)
    shutil.rmtree(cluster.directory / "data")
    cluster.run("backup", "restore", "earlier.backup", "--address", f"{IP}:{port}")
    cluster.start_seed(port)
    cluster.wait_for_event("cluster_restored")
    name = cluster.get("/v1/seeds")["cluster"]
    cluster.stop(port)
    cluster.start_seed(port, f"--force-new-cluster={name}", "--lease", "20s")
    cluster.wait_for_members(0)
    add_member_events(cluster)
    for command, kind in (("keygen", "cluster_secured"), (f"keygen --exchange {IP}:{port}", "seed_key_changed")):
        cluster.stop(port)
        cluster.run(*command.split())
        cluster.start_seed(port)
        cluster.wait_for_event(kind)
    cluster.run("token", "--key-file", f"seed_{IP}_{port}.key", "--to", "join.token")
    cluster.start("peer", PEER_PORTS[0], "--messages", "0", "--token-file", "join.token", "--shard-group", "jobs:1")
    cluster.wait_for_members(1)


def record_outages(cluster: Cluster) -> None:
    """The history gets each kind of outage of the seeds, and a leader that loses its lease in one."""
    lease = ("--lease", "2s")
    for port in cluster.seeds:
        cluster.start_seed(port, *lease)
    cluster.start("peer", PEER_PORTS[0], "--messages", "0", "--campaign", "cron", "--shard-group", "jobs:1")

    def wait_for_work() -> None:
        cluster.wait_for_voters()
        wait_until("a leader", lambda: cluster.get("/v1/elections/cron")["leader"])
        wait_until("an owner", cluster.shards_are_settled)

    def restart(ports: list[int], *options: str) -> None:
        cluster.stop(*ports)
        time.sleep(OUTAGE_SECONDS)
        for port in ports:
            cluster.start_seed(port, *options)

    wait_for_work()
    for ports, kind in ((cluster.seeds[:2], "quorum_lost"), (cluster.seeds, "seeds_restarted")):
        restart(ports, *lease)
        cluster.wait_for_event(kind)
        wait_for_work()
    for options, kind in (((), "leases_stopped"), (lease, "leases_resumed")):
        for port in cluster.seeds[:2]:
            restart([port], *options)
            cluster.wait_for_voters()
        cluster.wait_for_event(kind)
        time.sleep(OUTAGE_SECONDS)
    cluster.keep_one_seed()
    wait_for_work()
    # A seed that opens the archive records another outage, which would become the cause of a recent loss of the lease.
    time.sleep(OUTAGE_SECONDS)


def record_version(cluster: Cluster, version: int) -> None:
    """A secure cluster stays at a version. From version 4, a reusable token outlasts the revocation of a member."""
    record_secure(cluster, "--max-cluster-version", str(version))
    if version >= SERVICES_VERSION:
        key = f"seed_{IP}_{SEED_PORTS[-1]}.key"
        cluster.run("token", "--key-file", key, "--for", "200years", "--reusable", "--to", "reusable.token")
        cluster.start("peer", PEER_PORTS[0], "--messages", "0", "--token-file", "reusable.token")
        cluster.wait_for_members(3)
        cluster.run("revoke", "--keep-token", f"{IP}:{PEER_PORTS[0]}")
        cluster.wait_for_members(2)
    if version >= RECORDS_VERSION:
        cluster.run("upgrade", "--large-views")
        add_restricted_tokens(cluster)
    if version >= OPERATORS_VERSION:
        add_operators(cluster)


async def fill_log(cluster: Cluster) -> None:
    """Members change their tags until the log is long enough for a snapshot."""
    seeds = [f"{IP}:{port}" for port in cluster.seeds]
    members = [await coterie.aio.join(f"{IP}:0", seeds=seeds, timeout=DEADLINE_SECONDS) for _ in range(10)]
    while (epoch := members[0].view().epoch) < ENTRIES_FOR_SNAPSHOT:
        await asyncio.gather(*(member.set_tags({"after": str(epoch)}, DEADLINE_SECONDS) for member in members))
    await asyncio.gather(*(member.leave() for member in members))


def record_snapshot(cluster: Cluster) -> None:
    record_open(cluster)
    asyncio.run(fill_log(cluster))
    cluster.wait_for_members(3)
    cluster.run("seed-add", f"{IP}:{ADDED_SEED_PORT}")
    cluster.list.write_text(f"{cluster.list.read_text()}{IP},{ADDED_SEED_PORT}\n")
    cluster.start_seed(ADDED_SEED_PORT)
    cluster.seeds.append(ADDED_SEED_PORT)
    cluster.wait_for_voters()
    cluster.keep_one_seed()
    cluster.processes[PEER_PORTS[2]].kill()
    cluster.wait_for_members(2)


def record_kept_tokens(cluster: Cluster) -> None:
    """Each seed signs a token. Two seeds are then removed, and their tokens stay valid."""
    record_secure(cluster)
    cluster.answers["kept_tokens"] = [f"kept-{port}.token" for port in cluster.seeds]
    for port, file in zip(cluster.seeds, cluster.answers["kept_tokens"], strict=True):
        cluster.run("token", "--key-file", f"seed_{IP}_{port}.key", "--for", "200years", "--uses", "9", "--to", file)
    cluster.keep_one_seed("--keep-tokens")


def record_state(cluster: Cluster) -> None:
    """A peer fills its state directory, and its `--on-death` handles the first of two deaths."""
    seed, (port, *others) = cluster.seeds[0], PEER_PORTS[:4]
    http = f"{IP}:{port + HTTP_PORT_OFFSET}"
    cluster.run("keygen")
    cluster.run("token", "--key-file", f"seed_{IP}_{seed}.key", "--for", "200years", "--reusable", "--to", "join.token")
    cluster.start_seed(seed, "--lease", "5s")
    shared = ["--messages", "0", "--token-file", "join.token"]
    for other in others:
        cluster.start("peer", other, *shared, "--service", f"web:{other}", "--shard-group", "jobs:6")
    hook = ["--on-death", "test ! -e blocked", "--on-death-file", "checkpoint"]
    own = [*shared, *hook, "--state-dir", "state", "--http", http, "--tag", "name=keeper"]
    cluster.start("peer", port, *own)
    cluster.wait_for_members(4)
    wait_until("the first save", (cluster.directory / "state/view.bin").exists)
    # The restart leaves a proved exit in the seed's history.
    cluster.kill(port)
    cluster.start("peer", port, *own)
    cluster.wait_for_event("member_exit_proved")
    wait_until("the restarted peer", lambda: get(f"http://{http}/v1/members"))
    url = f"http://{http}/v1/registrations"
    put(f"{url}/shop-1", {"service": "shop", "port": 8001, "tags": ["größe"], "metadata": {"version": "2"}})
    put(f"{url}/shop-2", {"service": "shop", "port": 8002, "weight": 5})
    put(f"{url}/shop-2/drain?reason=new+disk")
    put(f"http://{http}/v1/drain?persist=true&resign=true&reason=reboot")

    def has_checkpoint_at_last_death() -> bool:
        epoch = max(death["epoch"] for death in cluster.get("/v1/deaths"))
        return bool(int((cluster.directory / "checkpoint").read_text().split()[1]) >= epoch)

    cluster.kill(others[0])
    cluster.wait_for_members(3)
    wait_until("the checkpoint", has_checkpoint_at_last_death)
    (cluster.directory / "blocked").touch()
    cluster.kill(others[1])
    cluster.wait_for_members(2)
    view = cluster.directory / "state/view.bin"
    earlier = view.read_bytes()
    wait_until("the next save", lambda: view.read_bytes() != earlier)
    cluster.answers |= {
        "peer": f"{IP}:{port}",
        "registrations": get(url, "output"),
        "saved": {path: get(f"http://{http}{path}") for path in ("/v1/members", "/v1/services/web")},
        "handled_death": f"{IP}:{others[0]}",
        "missed_death": f"{IP}:{others[1]}",
    }


def write_large_entries(cluster: Cluster, count: int) -> None:
    with coterie.join(f"{IP}:0", seeds=cluster.list, timeout=DEADLINE_SECONDS) as member:
        for number in range(count):
            member.set_tags({"text": str(number).ljust(LARGE_TAG_BYTES, ".")}, DEADLINE_SECONDS)
    cluster.wait_for_members(3)


def start_below_the_latest_version(cluster: Cluster) -> None:
    """The cluster runs under the rules of its first version with shard groups, and can be upgraded."""
    for port in cluster.seeds:
        cluster.start_seed(port, "--max-cluster-version", str(RECORDS_VERSION))
    cluster.add_history()
    cluster.restart_seeds()
    cluster.move_leader_to_the_end()


def upgrade_without(cluster: Cluster, ports: list[int]) -> None:
    """Requests an upgrade, whose entry these seeds cannot store. They answer until that write ends them."""
    wait_until("the running seeds to have applied the same log", cluster.have_applied_the_same_log)
    # A seed saves what it knows of the others once a second.
    time.sleep(3)
    for port in ports:
        resource.prlimit(cluster.processes[port].pid, resource.RLIMIT_FSIZE, (0, 0))
    # Without a quorum, the command waits for a commit that never comes.
    command = [str(cluster.program), "upgrade", "--seed", f"{IP}:{cluster.seeds[-1]}"]
    cluster.processes[0] = subprocess.Popen(command, cwd=cluster.directory)
    for port in ports:
        cluster.processes[port].wait(DEADLINE_SECONDS)


def append_without_quorum(cluster: Cluster) -> None:
    """Kills the followers. Two peers then leave, and the leader appends their requests until it notices its loss."""
    cluster.kill(*cluster.seeds[:2])
    cluster.stop(*PEER_PORTS[2:4])


def record_missed_upgrade(cluster: Cluster) -> None:
    """The first seed has a snapshot from before an upgrade, and lacks that entry. The others have one from after it.

    The last seed leads, and has an uncommitted tail.
    """
    start_below_the_latest_version(cluster)
    write_large_entries(cluster, LARGE_ENTRIES_FOR_SNAPSHOT)
    upgrade_without(cluster, cluster.seeds[:1])
    wait_until("the upgrade", lambda: cluster.version() == LATEST_VERSION)
    write_large_entries(cluster, LARGE_ENTRIES_FOR_SNAPSHOT)
    cluster.last_step = lambda: append_without_quorum(cluster)


def record_uncommitted_upgrade(cluster: Cluster) -> None:
    """The seeds have different snapshots. The last one leads, and its uncommitted tail is an upgrade."""
    start_below_the_latest_version(cluster)
    write_large_entries(cluster, LARGE_ENTRIES_FOR_SNAPSHOT - 60)
    # This seed applies the following entries in batches, so it takes its snapshot at another index.
    cluster.stop(cluster.seeds[0])
    write_large_entries(cluster, 120)
    cluster.start_seed(cluster.seeds[0])
    cluster.wait_for_voters()
    cluster.last_step = lambda: upgrade_without(cluster, cluster.seeds[:2])


def record_bundles(program: Path, target: Path) -> None:
    """Packs the bundles of `coterie init`. Their tokens last for months, so the command's clock is set far ahead."""
    seeds = [f"127.0.77.{number}={zone}" for number, zone in enumerate("abc", 1)]
    with tempfile.TemporaryDirectory() as directory:
        command = ["faketime", "-f", "+200y", str(program), "init", *seeds, "--operator", "alice"]
        subprocess.run(command, cwd=directory, check=True)
        with tarfile.open(target, "x:gz") as archive:
            archive.add(Path(directory, "cluster"), "cluster")


@contextlib.contextmanager
def temporary_cluster(program: Path, seeds: int) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(program, Path(directory), seeds)
        try:
            yield cluster
        finally:
            cluster.kill_all()


def main() -> None:
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    program, output = (Path(argument).resolve() for argument in sys.argv[1:3])
    versions = range(2, LATEST_VERSION + 1)
    archives: list[tuple[str, int, Callable[[Cluster], None]]] = [
        ("open", 3, record_open),
        ("secure", 3, record_secure),
        *((f"version-{version}", 1, functools.partial(record_version, version=version)) for version in versions),
        ("registrations", 1, record_registrations),
        ("registrations-2", 1, record_second_format),
        ("registrations-3", 1, record_third_format),
        ("history", 3, record_history),
        ("outages", 3, record_outages),
        ("snapshot", 3, record_snapshot),
        ("kept-tokens", 3, record_kept_tokens),
        ("state", 1, record_state),
        ("missed-upgrade", 3, record_missed_upgrade),
        ("uncommitted-upgrade", 3, record_uncommitted_upgrade),
    ]
    clusters = {name: (seeds, record) for name, seeds, record in archives}
    for name in sys.argv[3:] or [*clusters, "bundles"]:
        target = output / f"{name}.tar.gz"
        if target.exists():
            print(f"{target} exists and is left as it is")
        elif name == "bundles":
            record_bundles(program, target)
        else:
            seeds, record = clusters[name]
            with temporary_cluster(program, seeds) as cluster:
                record(cluster)
                cluster.archive(target)


if __name__ == "__main__":
    main()
