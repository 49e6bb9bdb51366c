"""The key from which a member's run ID is derived. Requires the `cryptography` package."""

from __future__ import annotations

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from .closed import life

try:
    Ed25519PrivateKey.generate()
except UnsupportedAlgorithm as error:
    raise ImportError("this build of `cryptography` has no Ed25519") from error


def signer(proof: str, address: str, signed: bytes) -> int | None:
    """Returns the run ID at `address` whose key has made the proof, or None if the proof is invalid."""
    try:
        raw = bytes.fromhex(proof)
        Ed25519PublicKey.from_public_bytes(raw[:32]).verify(raw[32:], signed)
    except (InvalidSignature, ValueError):
        return None
    return life(raw[:32], address)


class RunKey:
    def __init__(self, key: Ed25519PrivateKey | None = None) -> None:
        self._key = key or Ed25519PrivateKey.generate()
        self._public = self._key.public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)

    def run_id(self, address: str) -> int:
        return life(self._public, address)

    def prove(self, signed: bytes) -> str:
        """Returns the `proof` field of a request."""
        return (self._public + self._key.sign(signed)).hex()
