"""The recommended set-up of deploy.md: three seeds with keys and leases, and a peer on each worker's host."""

import secrets
import subprocess
import sys
from pathlib import Path
from typing import Any

from . import layout
from .connections import REQUEST_ERRORS, request
from .hosts import Host, Process, create_bridge, must
from .http_worker import SECRET_FILE
from .layout import GATEWAY, HTTP_PORT, IPS, PEER_PORT, SEED_PORT, SEEDS, WORKERS
from .waiting import POLL_SECONDS, repeat

LEASE_OPTION = f"--lease={layout.LEASE_SECONDS}s"
CONFIG_OPTION = "--config=../config.csv"
# A peer asks the seeds in turn, and each silent one takes seconds.
REQUEST_SECONDS = 20
READY_REQUEST_SECONDS = 2
COMMIT_SECONDS = 3
# Random tags that exceed the limit of a host that drops large packets, even if they are compressed.
LARGE_TAG_COUNT = 10
LARGE_TAG_BYTES = 75


def seed_address(seed: Host) -> str:
    return f"{seed.ip}:{SEED_PORT}"


def key_option(seed: Host) -> str:
    return f"--key-file=../seed_{seed.ip}_{SEED_PORT}.key"


class Cluster:
    def __init__(self, program: str, directory: Path, control_group: Path) -> None:
        create_bridge()
        self.program = program
        # The place for the control groups of this cluster's hosts.
        self.control_group = control_group
        self.hosts = {name: Host(name, directory) for name in IPS}
        self.seeds = [self.hosts[name] for name in SEEDS]
        self.workers = [self.hosts[name] for name in WORKERS]
        self.gateway = self.hosts[GATEWAY]
        # Evidence that the faults took effect, for people.
        self.effects: list[str] = []
        self._secret = secrets.token_hex()

        (directory / "config.csv").write_text("".join(f"{it.ip},{SEED_PORT}\n" for it in self.seeds))
        must(self.gateway.run(program, "keygen", CONFIG_OPTION))
        self._create_token(self.gateway, "--name=operator", "--drain", "--for=90days", "--to=operator.token")
        for seed in self.seeds:
            self._add_seed(seed)
        for host, zone in zip([*self.workers, self.gateway], "abca", strict=True):
            self._add_peer(host, zone)
        for worker in self.workers:
            module = "python_worker" if worker.name == layout.PYTHON_WORKER else "http_worker"
            Process(worker, "program", [sys.executable, "-m", f"judge.{module}", worker.name])
        repeat(self._poll_restarts, POLL_SECONDS)

    def _node_command(self, role: str, address: str) -> list[str]:
        return [self.program, role, address, CONFIG_OPTION, "--log-file=none", f"--http={HTTP_PORT}"]

    def _add_seed(self, seed: Host) -> None:
        (seed.directory / "http.token").write_text(self._secret + "\n")
        options = [key_option(seed), "--data-dir=data", "--changes-from=anywhere", LEASE_OPTION]
        options += ["--http-read-token=http.token"]
        Process(seed, "node", self._node_command("seed", seed_address(seed)) + options)

    def _add_peer(self, host: Host, zone: str) -> None:
        self.issue_join_token(host)
        for file in ("http.token", SECRET_FILE):
            (host.directory / file).write_text(self._secret + "\n")
        options = ["--token-file=join.token", "--http-token=http.token", f"--tag=name={host.name},zone={zone}"]
        options += ["--socket=peer.sock", "--state-dir=state", "--messages=0"]
        if host is not self.gateway:
            options += [f"--service={layout.SERVICE}:{layout.SERVICE_PORT}"]
            options += [f"--health-check={layout.SERVICE}=http:/healthz"]
        Process(host, "node", self._node_command("peer", f"{host.ip}:{PEER_PORT}") + options)

    def _create_token(self, host: Host, *options: str) -> None:
        must(host.run(self.program, "token", key_option(self.seeds[0]), *options))

    def _poll_restarts(self) -> None:
        for host in self.hosts.values():
            for process in list(host.processes.values()):
                process.poll_restart()

    def issue_join_token(self, host: Host, lifetime: str = "90days") -> None:
        self._create_token(host, "--reusable", f"--for={lifetime}", "--to=join.token")

    def operate(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command as an operator on the gateway."""
        return self.gateway.run(self.program, *arguments, CONFIG_OPTION, "--token-file=operator.token")

    def administer(self, seed: Host, *arguments: str) -> subprocess.CompletedProcess[str]:
        """Runs a command on a seed's host, with its key."""
        return seed.run(self.program, *arguments, CONFIG_OPTION, key_option(seed))

    def call(self, host: Host, method: str, path: str, body: object = None, timeout: float = REQUEST_SECONDS) -> Any:
        """Sends a request to the host's node. Returns None if it fails."""
        try:
            return request(host.connect(HTTP_PORT, timeout), method, path, body, self._secret)
        except REQUEST_ERRORS:
            return None

    def change_large_tags(self) -> bool:
        """Sends a large change to every node. An idle cluster of this size has only small packets."""
        tags = {f"digest{it}": secrets.token_urlsafe(LARGE_TAG_BYTES) for it in range(LARGE_TAG_COUNT)}
        return self.call(self.gateway, "PATCH", "/v1/tags", tags, COMMIT_SECONDS) is not None

    def is_ready(self, host: Host) -> bool:
        return self.call(host, "GET", "/ready", timeout=READY_REQUEST_SECONDS) is not None
