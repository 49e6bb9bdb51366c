"""Keys and TLS, for members of closed clusters. It wants `cryptography`, which knows Ed25519."""

from __future__ import annotations

import datetime
import hashlib
import pathlib
import ssl
import tempfile
from typing import Mapping, Optional

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey, Ed25519PublicKey

from . import signing, wire

SAID = signing.RUMOR_PURPOSE.encode()
"""What a signature of gossip is about, so that it means nothing elsewhere."""


class Guard:
    """This program's key, which it draws for each life, and the keys of the seeds, by address."""

    def __init__(self, seeds: Mapping[str, str], token: Optional[str]) -> None:
        self.token = token
        self._seeds = seeds
        self._announced: dict[str, str] = {}
        self._client, self._server = (ssl.SSLContext(side) for side in (ssl.PROTOCOL_TLS_CLIENT, ssl.PROTOCOL_TLS_SERVER))
        for context in (self._client, self._server):
            context.minimum_version = ssl.TLSVersion.TLSv1_3
            # Nobody vouches for a key. Whose it is, `dial` looks at.
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        self.draw()

    def draw(self) -> None:
        """Draws another key, for another life. Connections that are open keep the former one."""
        self._key = Ed25519PrivateKey.generate()
        pem = serialization.Encoding.PEM
        key = self._key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
        # It can be given as a file only, which nobody else may read and which is gone at once.
        with tempfile.TemporaryDirectory() as place:
            file = pathlib.Path(place) / "key.pem"
            file.write_bytes(key + self._certificate().public_bytes(pem))
            self._client.load_cert_chain(file)
            self._server.load_cert_chain(file)

    def _certificate(self) -> x509.Certificate:
        """In which nothing counts but the key."""
        name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "coterie")])
        begun = datetime.datetime(2000, 1, 1)
        made = x509.CertificateBuilder(name, name, self._key.public_key(), 1, begun, begun.replace(year=9999))
        return made.sign(self._key, None)

    @property
    def key(self) -> Ed25519PrivateKey:
        """The private key of the current run."""
        return self._key

    def is_signed_by_seed(self, proof: str, signed: bytes, seeds: list[str]) -> bool:
        """Returns whether one of `seeds` has made the proof with its current key."""
        try:
            raw = bytes.fromhex(proof)
            Ed25519PublicKey.from_public_bytes(raw[:32]).verify(raw[32:], signed)
        except (InvalidSignature, ValueError):
            return False
        return any(raw[:32].hex() == self._announced.get(seed, self._seeds.get(seed)) for seed in seeds)

    def forget_seed(self, seed: str) -> None:
        self._announced.pop(seed, None)

    def add_seed(self, address: str, key: str) -> None:
        """Accepts a seed that was added to the cluster. Its key in the seed list stays valid, because it may be newer."""
        self._announced[address] = key

    @property
    def server(self) -> ssl.SSLContext:
        """Whoever connects is not asked for a key, for this library cannot look at one that nobody vouches for."""
        return self._server

    async def dial(self, address: str, member: Optional[int], timeout: float) -> wire.Connection:
        """A connection with the seed at that address, or with that life of a member."""
        connection = await wire.Connection.open(address, timeout, self._client)
        key = key_in(connection.certificate())
        if key is not None:
            seed_keys = (self._seeds.get(address), self._announced.get(address))
            if key.hex() in seed_keys if member is None else life(key, address) == member:
                return connection
        connection.close()
        await connection.end()
        raise ConnectionError(f"the node at {address} presented an unexpected key; for a seed, check the seed list")

    def sign(self, gossip: wire.Json) -> str:
        """That this program has said it."""
        return (self._key.public_key().public_bytes_raw() + self._key.sign(said(gossip))).hex()

    def teller(self, gossip: wire.Json) -> Optional[int]:
        """The life that has signed it; none, if nobody has."""
        try:
            proof = bytes.fromhex(gossip["proof"])
            Ed25519PublicKey.from_public_bytes(proof[:32]).verify(proof[32:], said(gossip))
            return life(proof[:32], wire.at(gossip, "origin_"))
        except (InvalidSignature, AttributeError, KeyError, TypeError, ValueError):
            return None


def key_in(certificate: Optional[bytes]) -> Optional[bytes]:
    """The key in what the other end has shown. It may be anything."""
    try:
        key = x509.load_der_x509_certificate(certificate or b"").public_key()
    except Exception:  # of many kinds, some of them of the library's own
        return None
    return key.public_bytes_raw() if isinstance(key, Ed25519PublicKey) else None


def life(key: bytes, address: str) -> int:
    """Which life at that address has this key."""
    return max(1, int.from_bytes(hashlib.sha256(key + address.encode()).digest()[:8], "big"))


def said(gossip: wire.Json) -> bytes:
    """What is signed. The identity stands for the origin, its numbers and the words."""
    return signing.rumor(gossip["id"], gossip.get("via"))


def counted(text: bytes) -> bytes:
    """Its length stands before it: in one byte, or in two after 251."""
    length = len(text)
    return (bytes([length]) if length < 251 else b"\xfb" + length.to_bytes(2, "little")) + text
