"""The signed requests equal the test vectors of the protocol's specification."""

import json
import unittest

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from test_member import ROOT

from coterie import own_instances, signing
from coterie.catalog import Service
from coterie.instances import parse_instance
from coterie.run_key import RunKey
from coterie.shard_group import candidacies


def build(message):
    member = signing.parse_id(message)
    if message["type"] == "COTERIE_SET_TAGS":
        return signing.set_tags(member, message["after"], dict(reversed(message["tags"].items())))
    if message["type"] == "COTERIE_SET_CAMPAIGNS":
        campaigns = {it["number"]: it["election"] for it in reversed(message["campaigns"])}
        return signing.set_campaigns(member, message["sequence"], campaigns, message.get("failed", ()))
    if message["type"] == "COTERIE_SET_SERVICES":
        services = {name: Service(it["port"], it["healthy"]) for name, it in message["services"].items()}
        return signing.set_services(member, message["sequence"], services, message["draining"])
    if message["type"] == "COTERIE_SET_RECORD" and "instances" in message["record"]:
        instances = {it["id"]: parse_instance(it) for it in reversed(message["record"]["instances"])}
        return signing.set_record(member, message["sequence"], own_instances.record(instances))
    if message["type"] == "COTERIE_SET_RECORD" and "failing_shard_groups" in message["record"]:
        fields = message["record"]["failing_shard_groups"]
        record = candidacies.record(fields["candidacies"], fields["declined"], fields["failed"])
        return signing.set_record(member, message["sequence"], record)
    if message["type"] == "COTERIE_SET_RECORD":
        items = message["record"]["shard_groups"]
        return signing.set_record(member, message["sequence"], candidacies.record(items, [], []))
    return signing.leave(member)


class SigningTest(unittest.TestCase):
    def test_requests_match_vectors(self):
        page = (ROOT / "docs/reference/wire-extension.md").read_text(encoding="utf-8")
        messages = [json.loads(line) for line in page.split("```vectors\n")[1].split("```")[0].splitlines()[1::2]]
        self.assertEqual(len({message["type"] for message in messages}), 5)
        key = RunKey(Ed25519PrivateKey.from_private_bytes(b"\1" * 32))
        for message in messages:
            request = build(message)
            self.assertEqual({"type": request.kind, **request.fields, "proof": key.prove(request.signed)}, message)
