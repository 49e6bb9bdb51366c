"""Model seeds that commit records of instances. A test can delay, refuse and reject them."""

from model_seeds import Log, Seeds, Session, id_of


class InstanceLog(Log):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.instances, self.unreachable = {}, set()

    def set_unreachable(self, port, is_unreachable):
        (self.unreachable.add if is_unreachable else self.unreachable.discard)(port)
        self.update(port)

    def published(self, port):
        record = self.instances[port]
        health = {"health": "unhealthy"} if port in self.unreachable else {}
        return {**record, "instances": [{**it, **health} for it in record["instances"]]}

    def set_instances(self, port, sequence, instances):
        if sequence > self.instances.get(port, {}).get("sequence", 0):
            self.instances[port] = {**id_of(self.members[port]), "sequence": sequence, "instances": instances}
            self.update(port)

    def remove(self, port, what):
        super().remove(port, what)
        self.instances.pop(port, None)

    def with_instances(self, messages, previous=0):
        members = [self.published(port) for port in self.instances if self.members[port]["updated"] > previous]
        if not members or messages[0][0] == "INSTANCES":
            return messages
        # Each member has a part of its own.
        return [("INSTANCES", {"members": [it], "more": it is not members[-1]}) for it in members] + messages

    def view(self, *arguments, **fields):
        return self.with_instances(super().view(*arguments, **fields))

    def changes_since(self, previous):
        return self.with_instances(super().changes_since(previous), previous)


class InstanceSession(Session):
    def on_request(self, request):
        kind, seeds = request["type"].removeprefix("COTERIE_"), self.seeds
        if self not in seeds.sessions:
            return
        if kind == "EXTEND":
            self.send([("EXTENDED", {"version": seeds.version})])
        elif kind == "SET_RECORD":
            assert seeds.version >= 5, "the seed would close the session"
            self.on_record(request)
        elif kind == "SET_SERVICES":
            self.on_services(request)
        else:
            super().on_request(request)

    def on_ping(self, nonce):
        if getattr(self, "sent_version", None) != self.seeds.cluster_version:
            self.sent_version = self.seeds.cluster_version
            self.send([("CLUSTER_VERSION", {"version": self.sent_version})])
        self.send([("PONG", {"ready": self.seed.has_quorum})])

    def on_services(self, request):
        log, port = self.seed.log, request["port"]
        if self.seeds.services_rejection:
            self.send([("SERVICES_REJECTED", {"sequence": request["sequence"], **self.seeds.services_rejection})])
        elif self.seeds.commits_services and log.has(request):
            log.set_services(port, request["sequence"], request["services"])
            log.services[port]["draining"] = request["draining"]
            self.seeds.push()

    def on_record(self, request):
        seeds, changes = self.seeds, request["record"].get("instance_changes")
        assert not changes or seeds.version >= 6, "the seed would close the session"
        items = changes["changed"] if changes else request["record"]["instances"]
        seeds.updates.append((request["sequence"], [it["id"] for it in items]))
        answer = {"kind": "instances", "sequence": request["sequence"], "refused": []}
        if seeds.cluster_version < 5:
            answer.update(reason="bad_request", detail="run `coterie upgrade`")
        elif seeds.failure:
            answer.update(reason=seeds.failure)
        elif changes and seeds.changes_failure:
            answer.update(reason=seeds.changes_failure)
        elif changes and request["port"] in self.seed.log.unreachable:
            answer.update(reason="superseded")
        elif self.seed.log.has(request):
            refused = [number for number, it in enumerate(items) if it["id"] in seeds.refused]
            answer["refused"] = [{"number": it, "reason": "limit", "detail": "cluster is full"} for it in refused]
            accepted = [it for it in items if it["id"] not in seeds.refused]
            if changes:
                replaced = changes["removed"] + [it["id"] for it in accepted]
                kept = [it for it in self.seed.log.instances[request["port"]]["instances"] if it["id"] not in replaced]
                accepted = sorted(kept + accepted, key=lambda it: it["id"])
            self.seed.log.set_instances(request["port"], request["sequence"], accepted)
            if seeds.pushes:
                seeds.push()
        if seeds.answers:
            self.send([("RECORD_UPDATED", answer)])


class InstanceSeeds(Seeds):
    def __init__(self):
        super().__init__()
        self.version = self.cluster_version = 5
        self.answers = self.pushes = self.commits_services = True
        self.failure = self.changes_failure = self.services_rejection = None
        self.refused, self.updates = set(), []
        self.logs["a"] = InstanceLog("a", ["1"], False)

    def connect(self, address):
        if address not in self.running:
            raise ConnectionRefusedError
        self.sessions.append(InstanceSession(self, self.running[address]))
        return self.sessions[-1].connection
