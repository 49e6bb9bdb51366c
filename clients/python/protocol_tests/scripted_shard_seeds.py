"""Model seeds with one shard group, whose owners a test sets by hand. They record the member's updates."""

import time

from model_seeds import Seeds, Session, id_of

GROUP = {"kind": "shard_groups", "name": "jobs"}


class ShardSession(Session):
    is_subscribed = False

    def on_request(self, request):
        kind = request["type"].removeprefix("COTERIE_")
        if self not in self.seeds.sessions:
            return
        if kind == "EXTEND":
            self.send([("EXTENDED", {"version": min(request["version"], self.seeds.version)})])
        elif kind in ("SUBSCRIBE", "UNSUBSCRIBE"):
            assert self.seeds.version >= 5, "the seed would close the session"
            self.seeds.requests.append((kind, request["name"]))
            self.is_subscribed = kind == "SUBSCRIBE"
            if self.is_subscribed:
                self.push_topic(name=request["name"])
        elif kind == "SET_RECORD":
            self.on_update(request)
        elif kind == "SET_CAMPAIGNS":
            self.on_campaigns(request)
        else:
            self.seeds.requests += [(kind, None)] * (kind == "LEAVE")
            super().on_request(request)

    def on_ping(self, nonce):
        super().on_ping(nonce if self.seeds.grants_leases else None)

    def on_campaigns(self, request):
        assert "failed" not in request or self.seeds.accepts_failures(), "the seed would reject the update"
        self.seeds.campaigns.append(([it["number"] for it in request["campaigns"]], request.get("failed")))
        if self.seeds.answers:
            super().on_request(request)

    def on_update(self, request):
        failing = request["record"].get("failing_shard_groups")
        assert not failing or self.seeds.accepts_failures(), "the seed would reject the update"
        items = failing["candidacies"] if failing else request["record"]["shard_groups"]
        self.seeds.failures.append(failing and (failing["declined"], failing["failed"]))
        self.seeds.updates.append((time.monotonic(), request["sequence"], items))
        if self.seeds.rejection:
            self.send([("RECORD_UPDATED", {**GROUP, "sequence": request["sequence"], **self.seeds.rejection})])
        elif self.seeds.answers:
            refused = [it for it in self.seeds.refused if it["number"] in [item["number"] for item in items]]
            self.send([("RECORD_UPDATED", {**GROUP, "sequence": request["sequence"], "refused": refused})])

    def push_topic(self, **fields):
        """Sends the whole state, unless `fields` say otherwise."""
        seeds = self.seeds
        owned = [{**owner, "grants": [[shard, *grant]]} for shard, (owner, *grant) in seeds.owners.items()]
        state = {"epoch": seeds.epoch, "shards": seeds.shards, "owned": owned, "unowned": [], "previous": None}
        self.send([("TOPIC", {**GROUP, "needs_lease": self.seed.log.has_leases, **state, **fields})])


class ShardSeeds(Seeds):
    def __init__(self):
        super().__init__()
        self.version, self.answers, self.grants_leases = 5, True, True
        self.shards, self.epoch, self.owners, self.refused = 4, 100, {}, []
        self.updates, self.requests, self.rejection = [], [], None
        self.failures = []
        """The declined shards and the failed numbers of each update, or None if it has the plain form."""
        self.campaigns = []
        """The numbers and the failed numbers of each update of campaigns."""

    def accepts_failures(self):
        return min(self.version, self.cluster_version) >= 6

    def connect(self, address):
        if address not in self.running:
            raise ConnectionRefusedError
        self.sessions.append(ShardSession(self, self.running[address]))
        return self.sessions[-1].connection

    def record(self):
        """Returns the items of the last update."""
        return self.updates[-1][2]

    def grant(self, shards, number=None, is_requested=False, token=None):
        """Assigns shards to a candidacy of the member, by default the first in its last update."""
        self.epoch += 1
        owner = {**id_of(self.sessions[-1].member), "number": number or self.record()[0]["number"]}
        self.owners.update(dict.fromkeys(shards, (owner, token or self.epoch, is_requested)))
        self.push_topic()

    def request(self, shard):
        owner, token, _ = self.owners[shard]
        self.grant([shard], owner["number"], True, token)

    def free(self, shards):
        self.epoch += 1
        for shard in shards:
            del self.owners[shard]
        self.push_topic()

    def push_topic(self):
        for session in self.sessions:
            if session.is_subscribed:
                session.push_topic()
