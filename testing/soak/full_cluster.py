"""The cluster of the long run: secure, and with every integration."""

import sys
from pathlib import Path

from leak import Leaks
from monitored_nodes import HTTP_TOKEN, Node, Nodes, registration
from processes import ROOT
from programs import Programs
from samples import KIB, LOG_FILE_BYTES

NODES = ("seed-1", "seed-2", "seed-3", "peer-host", "peer-worker", "peer-reader", "python")
INSTANCES = 100
LOG_FILE = "outputfile_events.txt"


class FullCluster(Nodes):
    def __init__(self, programs: Programs, leaks: Leaks) -> None:
        super().__init__(programs, seeds=3)
        self.leaks = leaks
        # The nodes with every integration, once the peers have started.
        self.servers: list[Node] = []
        self.command("keygen")
        self.create_token("join.token", "--reusable")
        programs.write("http.token", HTTP_TOKEN)
        programs.write("members.j2", "{% for member in members %}{{ member.ip }}\n{% endfor %}")
        self.seeds = [
            self._start(f"seed-{number}", "seed", port, "--lease", "5s", "--data-dir", f"seed-{number}/data")
            for number, port in enumerate(programs.seed_ports, 1)
        ]
        self.wait_for_members(0)

    def start_members(self) -> None:
        # Has the large record, whose instances change their health.
        self.host = self._start_peer("peer-host")
        # Registers and deregisters instances, and sends broadcasts.
        self.worker = self._start_peer("peer-worker")
        # Runs the hooks, and streams the broadcasts.
        self.reader = self._start_peer(
            "peer-reader",
            *("--hosts-file", "peer-reader/data/hosts", "--template", "members.j2:peer-reader/data/members"),
            *("--on-event", "true", "--on-file-change", "true"),
            *("--on-death", "true", "--on-death-file", "peer-reader/data/deaths"),
        )
        self.servers = list(self.all)
        script = Path(__file__).absolute().with_name("python_member.py")
        # The programs set this threshold themselves. Without it, the heap keeps the space of freed large buffers.
        variables = {"PYTHONPATH": str(ROOT / "clients/python"), "MALLOC_MMAP_THRESHOLD_": str(128 * KIB)}
        python = self.programs.start("python", sys.executable, script, **variables, **self.leaks.variables("python"))
        self.all.append(Node("python", "python", {}, python))
        self.wait_for_members(len(self.all) - len(self.seeds))
        for index in range(INSTANCES):
            self.host.request("PUT", "/v1/agent/service/register", registration(f"app-{index}"), "consul")

    def command(self, *words: object) -> None:
        """Runs an operator's command that must succeed."""
        self.programs.run(self.programs.program, *words)

    def create_token(self, file: str, *options: object) -> None:
        self.programs.create_token(file, "--for", "30days", *options)

    def _start_peer(self, name: str, *options: object) -> Node:
        options += ("--token-file", "join.token", "--registrations-file", f"{name}/data/registrations.json")
        return self._start(name, "peer", self.programs.port(), *options)

    def _start(self, name: str, role: str, port: int, *options: object) -> Node:
        for directory in ("data", "logs"):
            (self.programs.directory / name / directory).mkdir(parents=True)
        # A node logs too little in one run to fill the file, so the file starts almost full.
        log = self.programs.directory / name / "logs" / LOG_FILE
        with log.open("wb") as file:
            file.truncate(LOG_FILE_BYTES - 256 * KIB)
        # A secure cluster logs no broadcasts by default, and their lines help to fill the rest in time.
        options += ("--http-token", "http.token", "--log-file", log, "--log-events", "all")
        servers = ["http", "http-monitor", "dns", "consul"]
        return self.start(name, role, port, servers, *options, **self.leaks.variables(name))
