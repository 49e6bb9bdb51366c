"""The signed requests equal the test vectors of the protocol's specification."""

import json
import unittest

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from test_member import ROOT

from coterie import MemberId, ServiceInstance, View, own_instances, signing, steps
from coterie.catalog import Advertisement, Catalog, MemberRecords, Service
from coterie.history import Details, Roster
from coterie.instances import Registration, parse_instance
from coterie.resume import Resume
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
    def test_digest_matches_the_vector_of_the_nodes(self):
        # common/src/wire/message/transfer.rs has the same vector.
        own, other = MemberId("10.0.0.9:6001", 4), MemberId("[::1]:6001", 3)
        details = dict.fromkeys((own.address, other.address), Details({"role": "web"}, 8, True))
        roster = Roster(9, 4, {other.address: (3, 7)}, details)

        def check(port, expected):
            registered = Registration({"api": ServiceInstance("api", port)})
            records = MemberRecords(Advertisement({"web": Service(80, True)}), registered)
            resume = Resume(own.address, roster, View.of(9, [own, other]), Catalog(9, {}, {own: records}))
            resumed = {"incarnation": 4, "epoch": 9, "digest": "72d40f7b982a6b58"}
            self.assertEqual((yield from resume.finish(resumed, 7)), expected)

        steps.finish(check(81, roster))
        steps.finish(check(82, None))

    def test_requests_match_vectors(self):
        page = (ROOT / "docs/reference/wire-extension.md").read_text(encoding="utf-8")
        messages = [json.loads(line) for line in page.split("```vectors\n")[1].split("```")[0].splitlines()[1::2]]
        self.assertEqual(len({message["type"] for message in messages}), 5)
        key = RunKey(Ed25519PrivateKey.from_private_bytes(b"\1" * 32))
        for message in messages:
            request = build(message)
            self.assertEqual({"type": request.kind, **request.fields, "proof": key.prove(request.signed)}, message)
