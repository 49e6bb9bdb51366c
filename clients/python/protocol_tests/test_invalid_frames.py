"""An invalid frame closes only its connection. `frames` fails if the member has an unexpected exception."""

import json
import logging
import math
import unittest

import test_member  # noqa: F401 (makes the client importable)

# isort: split
from fuzz_targets import OWN, OWN_ID, PEER, SEED, TARGETS, admission, entry, frame, frames, seventh_version_inputs

from coterie import wire
from coterie.catalog import parse_advertisement

INVALID_ADDRESSES = [("10.0.0.1", 65536), ("10.0.0.1", None), ("a..b", 3), ("\ud800", 3)]


class InvalidFrameTest(unittest.TestCase):
    def setUp(self):
        logging.disable(logging.WARNING)
        self.addCleanup(logging.disable, logging.NOTSET)

    def test_starting_inputs_reach_the_parser_of_a_renewal(self):
        inputs = [it for it in seventh_version_inputs() if b"TOKEN_RENEWED" in it]
        self.assertEqual([frames(it)._token._warning for it in inputs], ["the seeds reject the new token: expired"] * 2)

    def assert_rejected(self, data):
        with self.subTest(data[-200:]):
            member = frames(data)
            self.assertIn("invalid address or answer", member._problems.get(SEED, ""))

    def test_starting_inputs_of_the_fuzzer_pass(self):
        self.assertEqual(set(frames(admission())._view.members), {OWN, PEER})
        for target, inputs in TARGETS.values():
            for data in inputs():
                with self.subTest(data):
                    target(data)

    def test_member_with_invalid_address_is_rejected(self):
        for ip, port in INVALID_ADDRESSES:
            self.assert_rejected(admission(members=[entry(OWN, 5), entry(PEER, 4, ip=ip, port=port)]))

    def test_unusual_addresses_are_accepted(self):
        for ip, port in [("fe80::1%2", 65535), ("my_host.example.", "80"), ("0.0.0.0", 0)]:
            self.assertEqual(wire.at({"ip": ip, "port": port}), wire.join(ip, port))

    def test_number_that_cannot_be_signed_is_rejected(self):
        topic = {"kind": "shard_groups", "name": "jobs", "previous": None, "needs_lease": False, "shards": 4}
        for number in (-1, 1 << 64):
            self.assert_rejected(admission(members=[entry(OWN, 5, updated=number)]))
            self.assert_rejected(admission(incarnation=number, members=[entry(OWN, number, updated=5)]))
            response = frame("s", "REGISTER_RESPONSE", status="ok", epoch=5, incarnation=number, peer_list=[])
            self.assert_rejected(response)
            owned = [{**OWN_ID, "number": 1, "grants": [[1, number, False]]}]
            self.assert_rejected(admission() + frame("s", "COTERIE_TOPIC", **topic, epoch=6, owned=owned, unowned=[]))

    def test_invalid_duration_is_rejected(self):
        for kind in ("COTERIE_PING_EVERY", "COTERIE_SESSION_TIMEOUT", "COTERIE_LEASE"):
            for ms in (math.nan, math.inf, 10**400):
                self.assert_rejected(admission() + frame("s", kind, ms=ms, nonce=1))

    def test_infinite_epoch_is_rejected(self):
        self.assert_rejected(admission(epoch=math.inf))

    def test_grant_with_invalid_seed_is_rejected(self):
        grant = frame("s", "COTERIE_LEASE", granted=5, ms=2000, nonce=1_000_000_000, seed=[], voters=[[0]])
        self.assert_rejected(admission() + grant)

    def test_cluster_with_invalid_unicode_is_rejected(self):
        self.assert_rejected(admission() + frame("s", "COTERIE_CLUSTER", cluster="\ud800"))
        self.assert_rejected(admission() + frame("s", "COTERIE_CLOSE", reason="recovered", cluster="\ud800"))

    def test_invalid_suspect_request_fails_no_task(self):
        for ip, port in INVALID_ADDRESSES:
            frames(frame("p", "SUSPECT_REQUEST", suspect_ip=ip, suspect_port=port))
        frames(frame("p", "SUSPECT_REQUEST", **wire.place("suspect_", PEER), incarnation="\ud800"))

    def test_deeply_nested_gossip_is_dropped(self):
        for depth, accepted in ((127, 1), (128, 0)):
            extra = json.loads("[" * depth + "]" * depth)
            member = frames(frame("p", "GOSSIP", **wire.place("origin_", PEER), content="", extra=extra))
            self.assertEqual(len(member._gossip.core.cache._unnumbered), accepted)

    def test_gossip_that_a_rust_peer_rejects_is_not_kept_for_a_later_link(self):
        valid = [{}, {"hash": wire.digest("")}, {"hash": None, "seq": None, "incarnation": None}, {"seq": 0}]
        invalid = [{"origin_port": port} for port in (False, 1.5, "7001", " 80", "8_0")]
        invalid += [{"hash": "00"}, {"seq": False}, {"incarnation": 1.5}, {"incarnation": "3"}]
        for cases, accepted in ((valid, 1), (invalid, 0)):
            for fields in cases:
                with self.subTest(fields):
                    gossip = frame("p", "GOSSIP", **{**wire.place("origin_", PEER), "content": "", **fields})
                    member = frames(gossip + admission())
                    self.assertEqual(len(member._gossip.core.cache._unnumbered), accepted)
                    self.assertIn(PEER, member._links)

    def test_advertisement_with_invalid_reasons_is_rejected(self):
        fields = {**OWN_ID, "services": {}, "draining": False, "sequence": 1}
        self.assertEqual(parse_advertisement({**fields, "reasons": {"web": "down"}})[1]._reasons, {"web": "down"})
        with self.assertRaises(wire.INVALID_MESSAGE):
            parse_advertisement({**fields, "reasons": [1]})
