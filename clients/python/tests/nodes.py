"""Real seeds and peers on loopback. `cargo build` makes their program."""

import json
import os
import re
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
PROGRAM = os.path.abspath(os.environ.get("COTERIE_TESTED_PROGRAM") or ROOT / "target/debug/coterie")
DEADLINE = 30.0
# .ci/full also tests with the nodes of the last release, whose seeds grant leases only with `--lease`.
IS_LAST_RELEASE = os.environ.get("COTERIE_PROGRAM_64252871") == PROGRAM


class Nodes:
    """Some seeds, and the peers that a test starts. Each node appends its output to a file of its own."""

    def __init__(self, seeds, is_secure=False, seed_options=()):
        self.directory = tempfile.TemporaryDirectory()
        self.reservations, self.running = [], []
        ports = [self.reserve_port() for _ in range(seeds)]
        self.seeds = [f"127.0.0.1:{port}" for port in ports]
        self.config = Path(self.directory.name) / "config.csv"
        self.config.write_text("\n".join(seed.replace(":", ",") for seed in self.seeds))
        self.token = None
        if is_secure:
            self.ask("keygen", "--config", str(self.config))
            self.seeds = self.config.read_text().splitlines()
            self.key_file = f"seed_127.0.0.1_{ports[0]}.key"
            self.token = self.sign("")
            Path(self.directory.name, "join.token").write_text(self.token)
        for port in ports:
            self.run("seed", port, *seed_options, "--data-dir", f"{self.directory.name}/{port}")

    def reserve_port(self):
        """Returns a port that a node can bind, and that Linux gives to no other socket until `stop`."""
        reservation = socket.socket()
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind(("127.0.0.1", 0))
        port = reservation.getsockname()[1]
        self.reservations.append(reservation)
        if sys.platform != "linux":
            # Other systems would not let the node bind the port.
            reservation.close()
        return port

    def sign(self, options):
        """Returns a new token. `options` are those of `coterie token`. By default, a join token has 99 uses."""
        uses = () if "--uses" in options or "--read-only" in options else ("--uses", "99")
        return self.ask("token", "--key-file", self.key_file, *uses, *options.split())

    def ask(self, *arguments):
        """Runs a command that must succeed, and returns its output. It finds the seed list in its directory."""
        done = subprocess.run([PROGRAM, *arguments], check=True, capture_output=True, cwd=self.directory.name)
        return done.stdout.decode().strip()

    def start(self, command):
        role, _, port = command[1:4]
        with Path(self.directory.name, f"{role}-{port}.out").open("a") as output:
            self.running.append(subprocess.Popen(command, stdout=output, cwd=self.directory.name))
        return self.running[-1]

    def run(self, role, port, *options):
        shared = ("--config", str(self.config), "--log-file", os.devnull)
        if IS_LAST_RELEASE and role == "seed" and "--lease" not in options:
            shared += ("--lease", "5s")
        return self.start([PROGRAM, role, "127.0.0.1", str(port), *shared, *options])

    def peer(self, *options):
        token = ("--token-file", "join.token") if self.token else ()
        return self.run("peer", self.reserve_port(), "--messages", "0", *token, *options)

    def kill(self, node):
        node.kill()
        node.wait()

    def restart(self, node, *options, without=()):
        """Kills a node, and starts it with other options."""
        self.kill(node)
        return self.start([*(it for it in node.args if it not in without), *options])

    def data_directory(self, seed):
        return Path(seed.args[seed.args.index("--data-dir") + 1])

    def restore(self, seed):
        """Kills the only seed, and replaces its data by the backup `cluster.backup`."""
        self.kill(seed)
        shutil.rmtree(directory := self.data_directory(seed))
        self.ask("backup", "restore", "cluster.backup", "--address", self.seeds[0], "--data-dir", directory)

    def voters(self):
        """Returns the number of available voters that a seed reports."""
        status = subprocess.run([PROGRAM, "status"], capture_output=True, text=True, cwd=self.directory.name)
        found = re.search(r"^(\d+) of \d+ voters available", status.stdout, re.MULTILINE)
        return int(found[1]) if found else 0

    def applied(self):
        """Returns the index of the first seed's last entry. Only this shows that a waiting campaign is committed."""
        seed = ":".join(self.seeds[0].split(",")[:2])
        return json.loads(self.ask("status", "--seed", seed, "--format", "json"))["applied"]

    def has_logged(self, event, address):
        """Returns whether a seed has logged an event about a member."""
        files = Path(self.directory.name).glob("seed-*.out")
        lines = (line.split() for file in files for line in file.read_text().splitlines())
        return any(event in words and f"peer={address}" in words for words in lines)

    def stop(self):
        for node in self.running:
            self.kill(node)
        for reservation in self.reservations:
            reservation.close()
        self.directory.cleanup()
