"""Records the store archives of a release: `python3 released/record_stores.py PROGRAM DIRECTORY`.

PROGRAM is the `coterie` program of that release. The script never overwrites an archive, because the stores of a
released commit are not regenerated.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "clients/python"))

import coterie.aio

# The stores keep these addresses. They are outside the ephemeral port range, on a loopback address of their own.
IP = "127.0.77.1"
SEED_PORTS = [15011, 15012, 15013]
ADDED_SEED_PORT = 15014
PEER_PORTS = [16001, 16002, 16003, 16004, 16005]
HTTP_PORT_OFFSET = 2000
DEADLINE_SECONDS = 60
# A seed takes a snapshot every 5,000 entries and keeps the last 1,000 of those in its log.
ENTRIES_FOR_SNAPSHOT = 5300


def wait_until(what: str, condition: Callable[[], object]) -> None:
    """Polls the condition. A refused connection or an HTTP error counts as not yet."""
    deadline = time.monotonic() + DEADLINE_SECONDS
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if condition():
                return
        time.sleep(0.05)
    raise TimeoutError(f"waited {DEADLINE_SECONDS} s for {what}")


class Cluster:
    """Seeds and peers that run in one directory with their default file names."""

    def __init__(self, program: Path, directory: Path) -> None:
        self.program = program
        self.directory = directory
        self.processes: dict[int, subprocess.Popen[bytes]] = {}
        self.seeds = list(SEED_PORTS)
        self.list = directory / "config.csv"
        self.list.write_text("".join(f"{IP},{port}\n" for port in self.seeds))

    def run(self, *arguments: str) -> None:
        subprocess.run([self.program, *arguments], cwd=self.directory, check=True)

    def start(self, role: str, port: int, *arguments: str) -> None:
        command = [str(self.program), role, IP, str(port), "--log-file", "none", *arguments]
        self.processes[port] = subprocess.Popen(
            command, cwd=self.directory, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL
        )

    def start_seed(self, port: int, *arguments: str) -> None:
        self.start("seed", port, "--http", f"{IP}:{port + HTTP_PORT_OFFSET}", *arguments)

    def get(self, path: str) -> Any:
        port = self.seeds[-1] + HTTP_PORT_OFFSET
        with urllib.request.urlopen(f"http://{IP}:{port}{path}", timeout=DEADLINE_SECONDS) as response:
            return json.load(response)

    def wait_for_members(self, count: int) -> None:
        wait_until(f"{count} members", lambda: len(self.get("/v1/members")) == count)

    def add_history(self, with_tokens: bool = False) -> None:
        """Five peers join with tags. One dies and one leaves."""
        for port in PEER_PORTS:
            tags = ["--tag", f"name=p{port}", "--tag", "zone=zürich"]
            # Revoking a member also revokes its token, so that peer has one of its own.
            token = "revoked-member.token" if port == PEER_PORTS[2] else "join.token"
            self.start("peer", port, "--messages", "0", *tags, *(["--token-file", token] if with_tokens else []))
        self.wait_for_members(5)
        wait_until("links", lambda: all(self.get("/v1/overlay").get(f"{IP}:{port}") for port in PEER_PORTS))
        self.processes[PEER_PORTS[0]].kill()
        self.wait_for_members(4)
        self.processes[PEER_PORTS[1]].terminate()
        self.wait_for_members(3)

    def keep_one_seed(self) -> None:
        """A single voter can be started again without the other seeds."""
        while len(self.seeds) > 1:
            # Removing the leader would start an election in the middle of the next removal.
            leader = self.get("/v1/seeds")["leader"]
            port = next(port for port in self.seeds if f"{IP}:{port}" != leader)
            self.seeds.remove(port)
            self.run("seed-remove", f"{IP}:{port}", "--seed", f"{IP}:{self.seeds[-1]}")
            self.processes[port].wait(DEADLINE_SECONDS)
            wait_until("the new voters", lambda: len(self.get("/v1/seeds")["seeds"]) == len(self.seeds))
        lines = self.list.read_text().splitlines(keepends=True)
        self.list.write_text("".join(line for line in lines if line.startswith(f"{IP},{self.seeds[0]}")))

    def kill_all(self) -> None:
        # The seeds come first, so that they record no further death.
        for port in sorted(self.processes):
            self.processes[port].kill()
        for process in self.processes.values():
            process.wait()

    def archive(self, target: Path) -> None:
        """Writes down what the cluster answers, kills it, and packs its files."""
        wait_until(
            "all seeds to have applied the same log",
            lambda: len({seed["status"]["applied"] for seed in self.get("/v1/seeds")["seeds"]}) == 1,
        )
        history = {path: self.get(path) for path in ("/v1/ended", "/v1/epochs", "/v1/deaths")}
        for death in history["/v1/deaths"][:20]:
            path = f"/v1/deaths/{death['incarnation']}"
            # Running nodes supply `confirmed`; it is not stored.
            history[path] = {key: value for key, value in self.get(path).items() if key != "confirmed"}
        expected = {
            "cluster": self.get("/v1/seeds")["cluster"],
            "seeds": [f"{IP}:{port}" for port in self.seeds],
            "view": self.get("/v1/view"),
            "history": history,
        }
        self.kill_all()
        (self.directory / "expected.json").write_text(json.dumps(expected, indent=1))
        names = ["config.csv", "expected.json", *(f"data/seed_{IP}_{port}" for port in self.seeds)]
        names += [path.name for pattern in ("*.key", "*.token") for path in self.directory.glob(pattern)]
        with tarfile.open(target, "x:gz") as archive:
            for name in names:
                archive.add(self.directory / name, name)


def record_open(cluster: Cluster) -> None:
    for port in cluster.seeds:
        cluster.start_seed(port)
    cluster.add_history()


def record_secure(cluster: Cluster) -> None:
    cluster.run("keygen")
    key = f"seed_{IP}_{SEED_PORTS[-1]}.key"
    for name in ("join.token", "revoked.token", "revoked-member.token"):
        cluster.run("token", "--key-file", key, "--for", "200years", "--uses", "100", "--to", name)
    for port in cluster.seeds:
        cluster.start_seed(port, "--lease", "500ms")
    cluster.add_history(with_tokens=True)
    cluster.run("revoke", f"{IP}:{PEER_PORTS[2]}")
    cluster.wait_for_members(2)
    cluster.run("revoke", "--token", "revoked.token")


async def fill_log(cluster: Cluster) -> None:
    """Members join and die until the log is long enough for a snapshot."""

    async def join_and_die() -> None:
        seeds = [f"{IP}:{port}" for port in cluster.seeds]
        member = await coterie.aio.join(f"{IP}:0", seeds=seeds, timeout=DEADLINE_SECONDS)
        await member.leave()

    while cluster.get("/v1/view")["epoch"] < ENTRIES_FOR_SNAPSHOT:
        await asyncio.gather(*(join_and_die() for _ in range(10)))


def record_snapshot(cluster: Cluster) -> None:
    record_open(cluster)
    asyncio.run(fill_log(cluster))
    cluster.wait_for_members(3)
    cluster.run("seed-add", f"{IP}:{ADDED_SEED_PORT}")
    cluster.list.write_text(f"{cluster.list.read_text()}{IP},{ADDED_SEED_PORT}\n")
    cluster.start_seed(ADDED_SEED_PORT)
    cluster.seeds.append(ADDED_SEED_PORT)
    wait_until("four voters", lambda: sum(seed["votes"] for seed in cluster.get("/v1/seeds")["seeds"]) == 4)
    cluster.keep_one_seed()
    cluster.processes[PEER_PORTS[2]].kill()
    cluster.wait_for_members(2)


@contextlib.contextmanager
def temporary_cluster(program: Path) -> Iterator[Cluster]:
    with tempfile.TemporaryDirectory() as directory:
        cluster = Cluster(program, Path(directory))
        try:
            yield cluster
        finally:
            cluster.kill_all()


def main() -> None:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    program, output = (Path(argument).resolve() for argument in sys.argv[1:])
    for name, record in (("open", record_open), ("secure", record_secure), ("snapshot", record_snapshot)):
        target = output / f"{name}.tar.gz"
        if target.exists():
            print(f"{target} exists and is left as it is")
            continue
        with temporary_cluster(program) as cluster:
            record(cluster)
            cluster.archive(target)


if __name__ == "__main__":
    main()
