"""Seeds that answer from the logs of a conformance case. peer/tests/conformance/seeds.rs does the same for Rust."""

import asyncio
import copy
import hashlib
import json
from dataclasses import dataclass

from simulated_loop import Connection

from coterie import catalog, pushes, signing

HOST = "127.0.0.1"
SEED_PORTS = 5000
RECOVERY_GAP = 1_000_000
ELECTION = "jobs"
GROUP, SHARDS = "jobs", 3


def seed_address(number):
    return f"{HOST}:{SEED_PORTS + int(number)}"


def id_of(member):
    return {key: member[key] for key in ("ip", "port", "incarnation")}


class Group:
    """The shard group in a log. Only the case's entries grant its shards."""

    def __init__(self):
        self.epoch, self.numbers, self.owners = 0, {}, {}
        self.standby, self.declined = None, []

    def grant(self, member, shard):
        self.epoch += 1
        self.owners[shard] = {**id_of(member), "number": self.numbers.get(member["port"]) or 1}, self.epoch

    def update(self, port, number=None, released=(), **_):
        """Frees the shards of a member that its candidacy does not keep."""
        self.numbers[port], before = number, dict(self.owners)
        for shard, (owner, token) in before.items():
            if owner["port"] == port and (owner["number"] != number or [shard, token] in released):
                del self.owners[shard]
        self.epoch += self.owners != before

    def decline(self, shards):
        """Records the shards that an update declines, and lends those that are free to the standby."""
        self.declined = shards
        for shard in shards:
            if self.standby is not None and shard not in self.owners:
                self.grant(self.standby, shard)

    def push(self, needs_lease):
        owned = [{**owner, "grants": [[shard, token, False]]} for shard, (owner, token) in self.owners.items()]
        state = {"epoch": self.epoch, "previous": None, "shards": SHARDS, "owned": owned, "unowned": []}
        return [("TOPIC", {"kind": "shard_groups", "name": GROUP, "needs_lease": needs_lease, **state})]


class Log:
    """The state that a cluster has committed. Members and changes have their form on the wire."""

    def __init__(self, cluster, seeds, has_leases):
        self.cluster, self.predecessors, self.has_leases = cluster, [], has_leases
        self.seeds, self.seeds_since = seeds, 1
        self.epoch, self.members, self.services, self.advertised_at = 0, {}, {}, {}
        self.floor, self.changes, self.ended, self.ended_runs = 0, [], [], set()
        self.leaders_epoch, self.queue_index, self.queue, self.sequences = 0, 0, [], {}
        self.group = Group()

    def successor(self, cluster, seeds, keeps_members):
        log = copy.deepcopy(self)
        log.cluster, log.predecessors = cluster, [*self.predecessors, self.cluster]
        log.seeds, log.seeds_since = seeds, self.seeds_since + RECOVERY_GAP
        log.queue_index += RECOVERY_GAP
        log.leaders_epoch, log.queue = log.queue_index, []
        log.epoch += RECOVERY_GAP
        if not keeps_members:
            log.ended = []
            for port in list(log.members):
                log.remove(port, "left")
        log.compact()
        return log

    def has(self, member):
        return self.members.get(member["port"], {}).get("incarnation") == member["incarnation"]

    def commit(self, kind, value):
        port, _, tag = value.partition(":")
        if kind == "seeds":
            self.seeds, self.seeds_since = value.split(","), self.seeds_since + 1
        elif kind == "join":
            self.join(int(port), life=self.epoch + 1)
        elif kind in ("leave", "die"):
            self.epoch += 1
            self.remove(int(port), {"leave": "left", "die": "died"}[kind])
        elif kind == "tag":
            self.update(int(port), tags={"role": tag})
        elif kind in ("advertise", "mark"):
            last = self.services.get(int(port), {}).get("sequence", 0)
            self.set_services(int(port), last + 1, {"web": {"port": int(tag or 80), "healthy": kind != "mark"}})
        elif kind == "grant":
            self.group.grant(self.members[int(port)], int(tag))
        elif kind == "standby":
            self.group.standby = self.members[int(port)]
        elif kind == "free":
            self.group.update(int(port))
        elif kind == "lapse":
            self.set_campaigns(int(port), [])
        else:
            assert kind == "campaign", kind
            self.set_campaigns(int(port), [1])

    def join(self, port, life):
        self.epoch += 1
        what = {"what": "joined"}
        if port in self.members:
            what = {"what": "replaced", "replaces": self.members[port]["incarnation"]}
            self.remove(port, "replaced")
            self.changes.pop()
        place = {"ip": HOST, "port": port, "incarnation": self.epoch}
        self.members[port] = {**place, "life": life, "wire": "json", "tags": {}, "updated": self.epoch}
        self.changes.append({"epoch": self.epoch, **what, **self.members[port]})

    def remove(self, port, what):
        self.set_campaigns(port, [])
        self.group.update(port)
        member = self.members.pop(port)
        self.services.pop(port, None)
        self.sequences.pop(port, None)
        certainty = {"certainty": "refused"} if what == "died" else {}
        self.ended.append({"epoch": self.epoch, "what": what, **id_of(member), **certainty})
        self.ended_runs.add((port, member["life"]))
        self.changes.append(self.ended[-1])

    def update(self, port, **fields):
        self.epoch += 1
        self.members[port] = {**self.members[port], **fields, "updated": self.epoch}
        self.changes.append({"epoch": self.epoch, "what": "updated", **self.members[port]})

    def set_services(self, port, sequence, services):
        if sequence > self.services.get(port, {}).get("sequence", 0):
            entry = {"sequence": sequence, "services": services, "draining": False}
            self.services[port] = {**id_of(self.members[port]), **entry}
            self.update(port)
            self.advertised_at[port] = self.epoch

    def set_campaigns(self, port, numbers):
        before = self.queue
        self.queue = [it for it in self.queue if it[0] != port or it[1] in numbers]
        new = [number for number in numbers if all(it[:2] != (port, number) for it in before)]
        self.queue += [(port, number, self.queue_index + 1) for number in new]
        self.queue_index += self.queue != before
        if self.queue[:1] != before[:1]:
            self.leaders_epoch = self.queue_index

    def rebuild(self):
        def is_kept(change):
            is_latest = self.has(change) and self.members[change["port"]]["updated"] == change["epoch"]
            return is_latest if change["what"] == "updated" else "life" not in change or self.has(change)

        kept = filter(is_kept, self.changes)
        self.changes = [{**it, **self.members[it["port"]]} if "life" in it else it for it in kept]

    def compact(self):
        self.floor, self.changes = self.epoch, []

    # ---- messages ----

    def view(self, kind="VIEW", **fields):
        whole = {"epoch": self.epoch, "members": list(self.members.values()), **(fields or {"ended": self.ended})}
        return [("CATALOG", {"members": list(self.services.values())}), (kind, whole)]

    def changes_since(self, previous):
        if previous < self.floor:
            return self.view()
        changes = [change for change in self.changes if change["epoch"] > previous]
        services = [it for port, it in self.services.items() if self.advertised_at[port] > previous]
        batch = {"previous": previous, "epoch": self.epoch, "changes": changes}
        return [("CATALOG", {"members": services}), ("CHANGES", batch)]

    def digest(self):
        total = 0
        for port, member in self.members.items():
            services = [catalog.parse_advertisement(self.services[port])[1]] if port in self.services else []
            details, records = pushes.parse_member(member)[2], catalog.MemberRecords(*services)
            state = signing.member_state(signing.parse_id(member), member["life"], details, records)
            total += int.from_bytes(hashlib.sha256(state).digest()[:8], "big")
        return f"{total % 2**64:016x}"

    def seed_list(self):
        return [("SEEDS", {"since": self.seeds_since, "seeds": list(map(seed_address, self.seeds)), "keys": {}})]

    def leaders(self):
        elections = {}
        for port, number, token in self.queue[:1]:
            elections[ELECTION] = {**id_of(self.members[port]), "number": number, "token": token}
        fields = {"epoch": self.leaders_epoch, "needs_lease": self.has_leases, "elections": elections}
        return [("LEADERS", fields)] if self.leaders_epoch else []


@dataclass
class Seed:
    number: str
    log: Log | None
    has_quorum: bool
    behind: Log | None
    flags: list[str]


class Session:
    def __init__(self, seeds, seed):
        self.seeds, self.seed = seeds, seed
        self.connection = Connection(seed_address(seed.number), self.on_request)
        self.member = None
        self.sent_epoch = None
        self.has_topic = self.holds_view = False
        self.offered = None

    def send(self, messages):
        for kind, fields in messages:
            kind = kind if kind in ("PONG", "REGISTER_RESPONSE") else f"COTERIE_{kind}"
            self.connection.inbound.put_nowait(json.dumps({"type": kind, **fields}))

    def close(self, **fields):
        self.send([("CLOSE", fields)] if fields else [])
        self.connection.inbound.put_nowait(None)
        self.seeds.sessions.remove(self)

    def push(self):
        log = self.seed.log
        if self.member is not None:
            if self.sent_epoch < log.epoch:
                self.send(log.changes_since(self.sent_epoch))
                self.sent_epoch = log.epoch
            self.send(log.seed_list() + log.leaders())
            self.send(log.group.push(log.has_leases) if self.has_topic else [])
            if not log.has(self.member) and self.member["incarnation"] <= log.epoch:
                self.close(reason="ended", epoch=log.epoch)

    def on_request(self, request):
        if self not in self.seeds.sessions or "deaf" in self.seed.flags:
            return
        kind, log = request["type"].removeprefix("COTERIE_"), self.seed.log
        if kind == "EXTEND":
            version = max(self.seeds.version, 6 if "version-6" in self.seed.flags else 0)
            self.send([("EXTENDED", {"version": 4 if "version-4" in self.seed.flags else version})])
        elif kind == "PING":
            self.on_ping(request.get("nonce"))
        elif kind == "CLUSTER" and log is not None:
            if request["cluster"] in (None, log.cluster):
                self.send([("CLUSTER", {"cluster": log.cluster})])
            else:
                is_successor = request["cluster"] in log.predecessors
                self.close(reason="recovered" if is_successor else "other_cluster", cluster=log.cluster)
        elif kind == "HOLD_VIEW":
            self.holds_view = True
        elif kind == "FETCH":
            self.admit(request.get("epoch"))
        elif kind == "OPEN":
            self.member, self.sent_epoch = id_of(request), request["epoch"]
            self.push()
        elif kind == "CHANGES_SINCE":
            self.send(log.changes_since(request["epoch"]))
        elif kind == "SUBSCRIBE":
            self.has_topic = "no-topics" not in self.seed.flags
            self.push()
            self.has_topic &= "topics-once" not in self.seed.flags
        elif self.seed.has_quorum:
            self.on_quorum_request(kind, request)

    def on_ping(self, nonce):
        log, version = self.seed.log, 6 if "version-6" in self.seed.flags else self.seeds.cluster_version
        self.send([("CLUSTER_VERSION", {"version": version})])
        self.send([("PONG", {"ready": self.seed.has_quorum})])
        if nonce and log is not None and log.has_leases:
            granted = self.member["incarnation"] if self.member and log.has(self.member) else None
            grant = {"nonce": nonce, "ms": 1000, "granted": granted, "seed": self.seed.number, "voters": [log.seeds]}
            self.send([("LEASE", grant)])

    def on_quorum_request(self, kind, request):
        if kind in ("CONFIRM", "VIEW_REQUEST"):
            self.seed.log = self.seed.behind or self.seed.log
            self.seeds.push()
        log, port = self.seed.log, request.get("port")
        self.seeds.update_count += kind.startswith("SET_")
        if kind == "REGISTER" and "slow" in self.seed.flags:
            asyncio.get_running_loop().call_later(0.1, self.register, port, request["life"])
        elif kind == "REGISTER":
            self.register(port, request["life"])
        elif kind == "CONFIRM":
            self.send([("CONFIRMED", {**id_of(request), "epoch": log.epoch, "is_member": log.has(request)})])
        elif kind == "VIEW_REQUEST":
            self.send(log.view())
        elif kind == "LEAVE":
            self.close(reason="ended", epoch=log.epoch)
        elif kind == "SET_SERVICES" and log.has(request):
            log.set_services(port, request["sequence"], request["services"])
            self.seeds.push()
        elif kind == "SET_RECORD" and log.has(request):
            record = request["record"]
            failing = record.get("failing_shard_groups") or {"candidacies": record["shard_groups"], "declined": []}
            log.group.update(port, **next(iter(failing["candidacies"]), {}))
            log.group.decline([shard for _, shards in failing["declined"] for shard in shards])
            self.seeds.push()
            self.send([("RECORD_UPDATED", {"kind": "shard_groups", "sequence": request["sequence"], "refused": []})])
        elif kind == "SET_CAMPAIGNS" and log.has(request):
            if request["sequence"] > log.sequences.get(port, 0):
                log.sequences[port] = request["sequence"]
                log.set_campaigns(port, [campaign["number"] for campaign in request["campaigns"]])
            self.seeds.push()
            self.send([("CAMPAIGNS_UPDATED", {"sequence": request["sequence"]})])

    def register(self, port, life):
        log = self.seed.log
        if (port, life) in log.ended_runs:
            return self.send([("REGISTER_RESPONSE", {"status": "rejected", "reason": "ended", "retry": True})])
        if log.members.get(port, {}).get("life") != life:
            log.join(port, life)
            self.seeds.push()
        self.offered = log.members[port]
        if self.holds_view:
            self.send([("OFFER", {})])
        else:
            self.admit(None)

    def admit(self, since):
        log, own = self.seed.log, {"incarnation": self.offered["incarnation"]}
        self.member, self.sent_epoch = self.offered, log.epoch
        self.send([("REJOINING", {})] if "rejoining" in self.seed.flags else [])
        if since is None:
            self.send(log.view("ADMITTED", **own))
        else:
            self.send(log.changes_since(since) if since < log.epoch else [])
            self.send([("RESUMED", {**own, "epoch": log.epoch, "digest": log.digest()})])
        self.send(log.seed_list() + log.leaders())


class Seeds:
    """All logs and seeds of one case."""

    def __init__(self):
        self.logs, self.running, self.sessions = {"empty": None}, {}, []
        self.update_count, self.cluster_version, self.version = 0, 5, 5

    def connect(self, address):
        if address not in self.running:
            raise ConnectionRefusedError
        self.sessions.append(Session(self, self.running[address]))
        return self.sessions[-1].connection

    def push(self):
        for session in list(self.sessions):
            session.push()

    def sessions_of(self, numbers):
        return [session for session in self.sessions if session.seed.number in numbers.split(",")]

    def run(self, verb, words, options):
        """Runs a step that concerns the seeds. `options` has the words of the form KEY=VALUE."""
        seeds = options.get("seeds", "").split(",")
        if verb == "log":
            self.logs[words[0]] = Log(words[0], seeds, "lease" in words)
        elif verb == "copy":
            self.logs[words[1]] = copy.deepcopy(self.logs[words[0]])
        elif verb in ("recover", "restore"):
            self.logs[words[1]] = self.logs[words[0]].successor(words[1], seeds, verb == "recover")
        elif verb == "commit":
            self.commit(self.logs[words[0]], words[1:])
        elif verb in ("rebuild", "compact"):
            getattr(self.logs[words[0]], verb)()
        elif verb == "deafen":
            self.running[seed_address(words[0])].flags.append("deaf")
        elif verb == "isolate":
            seed = self.running[seed_address(words[0])]
            seed.log, seed.has_quorum = self.logs[words[1]], False
        elif verb in ("start", "stop"):
            for session in self.sessions_of(words[0]):
                session.close()
            for number in words[0].split(","):
                self.running.pop(seed_address(number), None)
                if verb == "start":
                    log, behind = self.logs[words[1]], self.logs[options.get("behind", "empty")]
                    has_quorum = log is not None and "no-quorum" not in words
                    self.running[seed_address(number)] = Seed(number, log, has_quorum, behind, list(words))
        else:
            assert verb == "push", verb
            log, (session,) = self.logs[words[1]], self.sessions_of(words[0])
            if "changes" in options:
                session.send(log.changes_since(int(options["changes"])))
            elif "marks" in options:
                count = {"epoch": log.epoch + 1, "members": int(options["marks"]), "includes_receiver": True}
                session.send([("MARKS", count)])
            else:
                session.send({"view": log.view, "seeds": log.seed_list, "leaders": log.leaders}[words[2]]())

    def commit(self, log, entries):
        for entry in entries:
            if entry != "unsent":
                log.commit(*entry.split("="))
        for session in self.sessions:
            if "unsent" in entries and session.seed.log is log:
                session.sent_epoch = log.epoch
        self.push()
