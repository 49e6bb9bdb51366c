"""The targets of fuzz.py and their starting inputs. They need no atheris and open no connection."""

import asyncio
import contextlib
import json
import random
import tempfile
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, cast
from unittest import mock

import simulated_loop

import coterie
from coterie import aio, closed, join_token, tokens, wire
from coterie.gossip import core
from coterie.options import Options

ROOT = Path(__file__).resolve().parents[3]

# The recorded frames name these two members.
OWN, PEER, SEED = "10.0.0.1:2", "10.0.0.1:3", "10.0.0.1:1"
OWN_ID = {**wire.place("", OWN), "incarnation": 5}

CALL_ERRORS = (coterie.DeadlineError, coterie.UnsupportedError, coterie.RejectedError, coterie.LeftError)


def files(data: bytes) -> None:
    """Reads `data` as a token, which never fails, and as a token file and a seed list, which may raise `ValueError`."""
    tokens.is_restricted(data.hex())
    tokens.is_restricted(data.decode(errors="surrogateescape"))
    with tempfile.NamedTemporaryFile(buffering=0) as file:
        file.write(data)
        with contextlib.suppress(ValueError):
            tokens.is_restricted(join_token.read_token(Path(file.name)))
        try:
            seeds = wire.seeds(coterie.read_seeds(file.name))
        except ValueError:
            return
    for address in seeds:
        wire.split(address)


class Pipe:
    """A `wire.Connection` in memory. It stands in for the stream writer, and discards the output."""

    def __init__(self) -> None:
        self.reader, self.transport, self.is_closed = asyncio.StreamReader(), self, False
        self.connection = wire.Connection(self.reader, cast(asyncio.StreamWriter, self))

    def close(self) -> None:
        self.is_closed = True
        self.reader.feed_eof()

    def is_closing(self) -> bool:
        return self.is_closed

    def get_write_buffer_size(self) -> int:
        return 0

    def get_extra_info(self, name: str) -> tuple[str, int] | None:
        return {"sockname": wire.split(OWN), "peername": wire.split(PEER)}.get(name)

    def write(self, data: bytes) -> None: ...
    async def wait_closed(self) -> None: ...


async def use(member: aio.Member) -> None:
    """Starts one request of each kind, so that the seed's answers have an effect."""

    async def call(work: Awaitable[object]) -> object:
        with contextlib.suppress(*CALL_ERRORS):
            return await work
        return None

    async def release_shards() -> None:
        async for shard in await member.shard_group("jobs", 4).join():
            await shard.release_requested(0.1)
            shard.release()

    async def read_shards() -> None:
        async for _ in member.shards(coterie.Shards(2)):
            pass

    with contextlib.suppress(*CALL_ERRORS):
        requests = (
            member.election("jobs").campaign(),
            member.set_tags({"role": "web"}),
            member.advertise("db", 80),
            member.register(coterie.ServiceInstance("web", 81)),
            release_shards(),
            read_shards(),
        )
        await asyncio.gather(*map(call, requests))


def frames(data: bytes) -> aio.Member:
    """Plays `data` to a member in simulated time. Fails if a task, a timer or a call has an unexpected exception.

    The first byte of each line gives the meaning of the rest:

    - `s`, `p`, `d`: the payload of a frame from the seed, from a peer that dialled, or from one that was dialled.
    - `S`, `P`, `D`: bytes from the same senders, without an added length.
    - `w`: a second passes.
    - `t`: as a whole line, the member reads a new join token.
    - `k`: in the first line, the cluster is secure.
    - `o`: as a whole line, the member has a pause tolerance and accepts drains.
    """
    options = Options(pause_tolerance=6, accept_changes_from="anywhere") if b"o" in data.split(b"\n") else Options()
    member = aio.Member([f"{'ab' * 32}@{SEED}" if data.startswith(b"k") else SEED], None, options)
    pipes: dict[bytes, Pipe] = {}

    def connect(address: str) -> wire.Connection:
        # These are the conversions of `Connection.open` and `getaddrinfo`.
        wire.split(address)[0].encode("idna")
        if address not in (SEED, PEER):
            raise ConnectionRefusedError
        pipe = pipes[b"s" if address == SEED else b"d"] = Pipe()
        return pipe.connection

    async def dial_without_tls(_guard: closed.Guard, address: str, *_: object) -> wire.Connection:
        return connect(address)

    async def play() -> None:
        await member._listen(OWN)
        calls = None
        for line in data.split(b"\n")[:64]:
            sender, payload = line[:1].lower(), line[1:]
            await asyncio.sleep(1 if sender == b"w" else 0.001)
            if line == b"t":
                member._token._on_read("ab" * 96)
            if calls is None and member.id is not None:
                calls = asyncio.create_task(use(member))
                await asyncio.sleep(0.001)
            if sender == b"p" and (sender not in pipes or pipes[sender].is_closed):
                pipes[sender] = Pipe()
                member._accept(pipes[sender].reader, cast(asyncio.StreamWriter, pipes[sender]))
            if sender in pipes and not pipes[sender].is_closed:
                length = len(payload).to_bytes(4, "big") if line[:1].islower() else b""
                pipes[sender].reader.feed_data(length + payload)
        await asyncio.sleep(1.5)
        await member.leave()
        if calls is not None:
            await calls

    with (
        mock.patch.object(closed.Guard, "dial", dial_without_tls),
        mock.patch("coterie.aio.LEAVE_TIMEOUT", 0.01),
        mock.patch("coterie.aio.random", random.Random(0)),
        mock.patch("coterie.history._random", random.Random(0)),
    ):
        simulated_loop.run(play(), connect)
    return member


def gossip(data: bytes) -> None:
    """Plays `data` to a gossip core with two neighbours. Fails after a duplicate, an invalid output or endless work.

    A line is `p` or `d` and a frame's payload, `b` for a broadcast, `l` for a new link, or `w` for 40 seconds.
    With `k` as the first line, the cluster is secure, and every proof that is not empty is valid.
    """
    neighbours, now, delivered = {b"p": PEER, b"d": "10.0.0.1:4"}, 0.0, set()
    verify = (lambda proof, *_: 7 if proof else None) if data.startswith(b"k") else None
    member, receiver = core.Gossip(verify), core.Gossip(None)
    member.handle_view(now, 5, {OWN: (5, 7), PEER: (4, 7)})
    member.handle_admission(now, coterie.MemberId(OWN, 5), None)
    receiver.handle_link(now, OWN)
    for line in [b"l", *data.split(b"\n")[:64], b"w"]:
        now += 40 if line == b"w" else 0.1
        if line == b"l":
            for neighbour in neighbours.values():
                member.handle_link(now, neighbour)
        elif line == b"b":
            member.broadcast(now, b"own")
        elif line[:1] in neighbours:
            with contextlib.suppress(*wire.INVALID_MESSAGE):
                member.handle_sync(now, neighbours[line[:1]], json.loads(line[1:]))
        for effect in [it for _ in range(8) for it in member.poll(now)]:
            if isinstance(effect, core.Send):
                receiver.handle_sync(now, OWN, json.loads(wire.encode(effect.message)))
            elif isinstance(effect, core.Deliver):
                assert effect.rumor.id() not in delivered
                delivered.add(effect.rumor.id())
        assert member.deadline() > now


def corpus(name: str) -> list[bytes]:
    return [bytes.fromhex(line) for line in (ROOT / f"testing/fuzz/corpus/{name}.hex").read_text().split()]


def file_inputs() -> list[bytes]:
    cases = json.loads((ROOT / "common/tests/seed_lists.json").read_bytes())
    texts = [case[0].encode() for case in cases["accepted"] + cases["rejected"]]
    return [*texts, *corpus("seed_lists"), *corpus("tokens")]


def frame(sender: str, kind: str, /, **fields: Any) -> bytes:
    """Returns one line of an input of `frames`."""
    return f"{sender}{json.dumps({'type': kind, **fields})}\n".encode()


def entry(address: str, incarnation: int, /, **fields: Any) -> dict[str, Any]:
    details = {"incarnation": incarnation, "updated": incarnation, "life": 7, "tags": {}, "wire": "native"}
    return {**wire.place("", address), **details, **fields}


def admission(**fields: Any) -> bytes:
    """Returns the frames that admit the member on an extended session."""
    admitted = {"epoch": 5, "incarnation": 5, "members": [entry(OWN, 5), entry(PEER, 4)], **fields}
    return (
        frame("s", "COTERIE_EXTENDED", version=5)
        + frame("s", "COTERIE_CLUSTER", cluster="ab" * 16)
        + frame("s", "COTERIE_ADMITTED", **admitted)
    )


def sync_frames(sender: str) -> bytes:
    """Returns a frame of each operation."""
    origin, span = {**wire.place("", PEER), "incarnation": 4}, {"low": 1, "high": 3}
    summary = {"origin": origin, "sent": span, "held": span, "expired": {"sequence": 1, "age_ms": 9}, "proof": None}
    operations: dict[str, dict[str, Any]] = {
        "begin": {},
        "summary": {"origins": [summary, {**summary, "origin": OWN_ID}]},
        "rumor": {"origin": origin, "seq": 2, "age_ms": 0, "base64": "/w==", "via": "a", "proof": "ab" * 96},
        "served": {"origin": origin, "span": span},
        "request": {"origin": origin, "spans": [span]},
        "confirm": {"span": {"low": 2, "high": 2}},
        "confirmed": {"seq": 1},
    }
    return b"".join(frame(sender, "COTERIE_SYNC", op=op, **fields) for op, fields in operations.items())


def gossip_inputs() -> list[bytes]:
    inputs = [b"b\n" + sync_frames("p") + pause + sync_frames("d") + b"b\n" for pause in (b"", b"w\n" * 4 + b"l\n")]
    return [*inputs, *(b"k\n" + it.replace(b'"proof": null', b'"proof": "%s"' % (b"ab" * 96)) for it in inputs)]


def seventh_version_inputs() -> list[bytes]:
    """Returns inputs with marks, a tolerance, a token's renewal, a resumed view and an operator's drain."""
    pong = frame("s", "PONG", ready=True)
    extended = frame("s", "COTERIE_EXTENDED", version=7) + frame("s", "COTERIE_CLUSTER", cluster="ab" * 16)
    start = b"o\n" + admission().replace(b'"version": 5', b'"version": 7')
    start += frame("s", "COTERIE_CLUSTER_VERSION", version=7) + pong + pong
    left = frame("s", "COTERIE_CHANGES", previous=5, epoch=6, changes=[entry(PEER, 4, what="left", epoch=6)])
    view = frame("s", "COTERIE_VIEW", epoch=6, members=[entry(OWN, 5)])
    offer = b"s\nw\n" + extended + frame("s", "COTERIE_OFFER")
    resumed = frame("s", "COTERIE_RESUMED", incarnation=5, epoch=6, digest="00000000000000ff")
    order = {"draining": True, "resigns": True, "reason": "new disk", "operator": "alice", "proof": "ab" * 96}
    drain = frame("p", "COTERIE_DRAIN", **OWN_ID, **order)
    endings = [
        frame("s", "COTERIE_MARKS", epoch=6, members=1, includes_receiver=True) + left,
        frame("s", "COTERIE_RECORD_UPDATED", kind="pause_tolerance", sequence=5, refused=[]),
        b"t\n" + pong + frame("s", "COTERIE_TOKEN_RENEWED", sequence=1, reason="not_allowed", detail="expired"),
        offer + left + resumed,
        offer + view + resumed,
        drain,
        frame("p", "COTERIE_CHALLENGE_REQUEST") + drain,
    ]
    return [mode + start + ending for mode in (b"", b"k\n") for ending in endings]


def frame_inputs() -> list[bytes]:
    recorded = (ROOT / "released/5f91e979/extension.txt").read_bytes().splitlines()
    pushes = [b"s" + line.split(b" ", 2)[2] + b"\n" for line in recorded if line.startswith(b"<")]
    links = []
    for payload in corpus("json"):
        if any(kind in payload for kind in (b"_INSTANCES", b"_SCOPE", b"_REFUSED")):
            pushes.append(b"s" + payload + b"\n")
        elif any(kind in payload for kind in (b"PING", b"PONG", b"GOSSIP", b"SUSPECT", b"_EXTEND")):
            links.append(b"p" + payload + b"\nd" + payload + b"\n")

    refused = [{"number": 1, "reason": "limit", "detail": "too many"}]
    topic = {"kind": "shard_groups", "name": "jobs", "previous": None, "needs_lease": False, "shards": 4}
    owned = [{**OWN_ID, "number": 1, "grants": [[1, 7, False], [3, 7, True]]}]
    leaders = {"jobs": {**OWN_ID, "number": 1, "token": 6}}
    services = {**OWN_ID, "sequence": 1, "draining": False, "services": {"db": {"port": 80, "healthy": True}}}
    removal = {"base": 0, "changed": [], "removed": ["web"]}
    pushes += [
        frame("s", "COTERIE_TOPIC", **topic, epoch=6, owned=[], unowned=[])
        + frame("s", "COTERIE_RECORD_UPDATED", kind="shard_groups", sequence=1, refused=[])
        + frame("s", "COTERIE_TOPIC", **topic, epoch=7, owned=owned, unowned=[2]),
        frame("s", "COTERIE_RECORD_UPDATED", kind="instances", sequence=1, refused=refused),
        frame("s", "COTERIE_CAMPAIGNS_REFUSED", refused=refused),
        frame("s", "COTERIE_LEADERS", epoch=6, needs_lease=False, elections=leaders),
        frame("s", "COTERIE_LEASE", granted=5, ms=2000, nonce=1_000_000_000, seed=0, voters=[[0]]),
        frame("s", "COTERIE_CATALOG", members=[services]),
        frame("s", "COTERIE_INSTANCE_CHANGES", members=[{**OWN_ID, "sequence": 1, "changes": removal}])
        + frame("s", "COTERIE_CHANGES", previous=5, epoch=6, changes=[]),
        frame("s", "COTERIE_REJOINING"),
        b"s\nw\n" + admission() + frame("s", "COTERIE_CONFIRMED", epoch=5, is_member=True),
    ]
    pong, hello = frame("s", "PONG", ready=True), frame("p", "HELLO", **wire.place("", PEER))
    update = frame("s", "COTERIE_CHANGES", previous=5, epoch=6, changes=[entry(OWN, 5, what="updated", epoch=6)])
    gossip = {**wire.place("origin_", "10.0.0.1:4"), "content": "hello", "incarnation": 6, "seq": 1}
    gossip["id"] = wire.named(gossip)
    signed = frame("p", "GOSSIP", **gossip, proof=closed.Guard({}, None).sign(gossip))
    sixth_admission = admission().replace(b'"version": 5', b'"version": 6')
    sixth_admission += frame("s", "COTERIE_CLUSTER_VERSION", version=6)
    return [
        *(admission() + pong + pong + push + update for push in pushes),
        *(sixth_admission + pong + pong + push + update for push in pushes),
        *seventh_version_inputs(),
        *(admission() + hello + link for link in links),
        *(mode + admission() + hello + sync_frames("d") + sync_frames("p") + update for mode in (b"", b"k\n")),
        b"k\n" + admission() + hello + signed + update,
        pong
        + frame("s", "REGISTER_RESPONSE", status="ok", epoch=5, incarnation=5, peer_list=[entry(PEER, 4)])
        + frame("s", "DEAD_CONFIRMED", **wire.place("dead_", PEER))
        + frame("s", "PEER_LIST_RESPONSE", epoch=6, peer_list=[]),
        pong + frame("s", "REGISTER_RESPONSE", status="rejected", reason="ended", retry=True),
    ]


TARGETS: dict[str, tuple[Callable[[bytes], object], Callable[[], list[bytes]]]] = {
    "files": (files, file_inputs),
    "frames": (frames, frame_inputs),
    "gossip": (gossip, gossip_inputs),
}
