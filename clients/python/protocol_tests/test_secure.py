"""`coterie.secure` provides the names of `coterie.closed`. These tests need no running nodes."""

import sys
import unittest
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from coterie import closed, secure, wire  # noqa: E402


class SecureModuleTest(unittest.TestCase):
    def test_exports_every_public_name_of_closed(self):
        defined = {name for name, value in vars(closed).items() if getattr(value, "__module__", "") == closed.__name__}
        public = {name for name in defined if not name.startswith("_")} | {"SAID"}
        self.assertEqual(set(secure.__all__), public | {"Authenticator"})
        for name in public:
            self.assertIs(getattr(secure, name), getattr(closed, name))
        self.assertIs(secure.Authenticator, closed.Guard)

    def test_authenticator_verifies_signature_and_rejects_changed_message(self):
        origin = "127.0.0.1:7001"
        sender, receiver = secure.Authenticator({}, None), secure.Authenticator({}, None)
        gossip = {**wire.place("origin_", origin), "id": wire.identity(origin, 4, 1, "hello")}
        gossip["proof"] = sender.sign(gossip)
        public_key = bytes.fromhex(gossip["proof"])[:32]
        self.assertEqual(receiver.teller(gossip), secure.life(public_key, origin))
        self.assertIsNone(receiver.teller({**gossip, "id": wire.identity(origin, 4, 1, "changed")}))
