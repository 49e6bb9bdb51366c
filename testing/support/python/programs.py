"""The launcher of the Python test suites. It starts programs on free loopback ports, and sends them HTTP requests."""

import contextlib
import dataclasses
import email.message
import http.client
import json
import os
import re
import signal
import tempfile
import unittest
from collections.abc import Callable
from pathlib import Path
from typing import Any

from processes import PROGRAM, CommandError, WaitError, kill, reserved_port, run, spawn, wait_until

# Vault and Traefik need many seconds to start on a busy machine.
DEADLINE = 90.0

HOST = "127.0.0.1"

# No program may follow the user's settings to another agent or proxy, or look for updates.
ENVIRONMENT = {
    name: value
    for name, value in os.environ.items()
    if not name.upper().startswith(("COTERIE_", "CONSUL_", "NOMAD_", "VAULT_", "TRAEFIK_"))
    and "PROXY" not in name.upper()
} | {"CHECKPOINT_DISABLE": "1"}


def wait_for(description: str, read: Callable[[], object], expected: object = True) -> None:
    """Calls `read` until it returns `expected`. A program that does not answer yet is asked again."""
    last: object = None

    def is_expected() -> bool:
        nonlocal last
        try:
            last = read()
        except (OSError, http.client.HTTPException, NotOk, CommandError) as error:
            last = error
        return last == expected

    try:
        wait_until(description, is_expected, DEADLINE)
    except WaitError as error:
        raise WaitError(f"{error}: expected {expected!r}, but got {last!r}") from None


class NotOk(AssertionError):
    """A request that had to succeed has failed."""


@dataclasses.dataclass
class Response:
    status: int
    headers: email.message.Message
    text: str

    def ok(self) -> "Response":
        if not 200 <= self.status < 300:
            raise NotOk(f"status {self.status}: {self.text}")
        return self

    def json(self) -> Any:
        return json.loads(self.ok().text)


def request(
    port: int, method: str, path: str, body: Any = None, headers: dict[str, str] | None = None, host: str = HOST
) -> Response:
    """Sends one request. A body that is not a string is sent as JSON."""
    if body is not None and not isinstance(body, str):
        body = json.dumps(body)
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=DEADLINE)) as connection:
        connection.request(method, path, body and body.encode(), headers or {})
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode())


class Process:
    """A command that can be started repeatedly. It runs in the directory of `log`, and appends its output to it."""

    def __init__(self, command: tuple[object, ...], log: Path, environment: dict[str, str]) -> None:
        self.command, self.log, self.environment = command, log, environment
        log.touch()
        self.start()

    def start(self) -> None:
        self.skip_output()
        self.child = spawn(self.command, self.log, cwd=self.log.parent, env=self.environment)

    def skip_output(self) -> None:
        self.skipped = self.log.stat().st_size

    def output(self) -> str:
        """Returns the output since the last call of `start` or `skip_output`."""
        return self.log.read_bytes()[self.skipped :].decode(errors="replace")

    def wait_for_output(self, pattern: str) -> re.Match[str]:
        return wait_until(f"{pattern!r} in {self.log}", lambda: re.search(pattern, self.output(), re.MULTILINE))

    def kill(self) -> None:
        kill(self.child)

    def pause(self) -> None:
        self.child.send_signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.child.send_signal(signal.SIGCONT)

    def terminate(self) -> None:
        self.child.terminate()
        assert self.child.wait(DEADLINE) == 0, f"{self.log} ends with an error"


class Programs(contextlib.ExitStack):
    """Owns ports, processes and, by default, a temporary directory. Closing it kills the processes."""

    def __init__(self, directory: Path | None = None, program: Path = PROGRAM) -> None:
        super().__init__()
        self.directory = directory or Path(self.enter_context(tempfile.TemporaryDirectory(prefix="coterie-")))
        self.program = program.absolute()

    def port(self, host: str = HOST) -> int:
        return self.enter_context(reserved_port(host=host))

    def write(self, name: str, content: object) -> Path:
        """Writes text, or any other value as JSON, and returns the path."""
        path = self.directory / name
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return path

    def start(self, name: str, *command: object, **variables: str) -> Process:
        environment = ENVIRONMENT | {"HOME": str(self.directory)} | variables
        process = Process(command, self.directory / f"{name}.log", environment)
        self.callback(process.kill)
        return process

    def run(self, *command: object) -> str:
        """Runs a command that must succeed, and returns its output."""
        return str(run(*command, cwd=self.directory, env=ENVIRONMENT, timeout=DEADLINE).stdout)

    def write_seed_list(self, seeds: int) -> list[int]:
        """Writes the seed list that every command reads by default, and returns its ports."""
        self.seed_ports = [self.port() for _ in range(seeds)]
        self.write("config.csv", "".join(f"{HOST},{port}\n" for port in self.seed_ports))
        return self.seed_ports

    def create_token(self, file: str, *options: object) -> None:
        """Signs a token with the key that `coterie keygen` has made for the first seed."""
        self.run(self.program, "token", "--key-file", f"seed_{HOST}_{self.seed_ports[0]}.key", "--to", file, *options)

    def start_node(
        self, name: str, role: str, port: int, *options: object, host: str = HOST, **variables: str
    ) -> Process:
        """Starts a `seed`, or a `peer` that sends no demo messages."""
        quiet = ("--messages", 0) if role == "peer" else ()
        return self.start(name, self.program, role, host, port, *quiet, *options, **variables)

    def log(self, name: str) -> str:
        return (self.directory / f"{name}.log").read_text(errors="replace")

    def log_tails(self) -> str:
        """Returns the last lines of every program's output."""
        logs = sorted(path.stem for path in self.directory.glob("*.log"))
        return "".join(f"\n--- {name}\n" + "\n".join(self.log(name).splitlines()[-8:]) for name in logs)


class ProgramsTest(unittest.TestCase):
    """Gives each test a launcher. If the test fails, pytest shows the end of every program's output."""

    def setUp(self) -> None:
        self.programs = self.enterContext(Programs())
        self.addCleanup(lambda: print(self.programs.log_tails()))
