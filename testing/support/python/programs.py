"""Starts programs on free loopback ports, and sends them HTTP requests."""

import contextlib
import dataclasses
import email.message
import http.client
import json
import os
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

from processes import CommandError, WaitError, kill, reserved_port, run, spawn, wait_until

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

# Answers /health with the status in the file argv[3], and every other path with the name argv[2].
# It listens at the address argv[4], or at 127.0.0.1.
BACKEND = """
import http.server, pathlib, sys

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        body = f'backend_info{{name="{sys.argv[2]}"}} 1\\n' if self.path == "/metrics" else sys.argv[2]
        self.send_response(int(pathlib.Path(sys.argv[3]).read_text()) if self.path == "/health" else 200)
        self.send_header("Content-Type", "text/plain")
        self.end_headers()
        self.wfile.write(body.encode())

host = sys.argv[4] if len(sys.argv) > 4 else "127.0.0.1"
http.server.ThreadingHTTPServer((host, int(sys.argv[1])), Handler).serve_forever()
"""


def wait_for(description, read, expected=True):
    """Calls `read` until it returns `expected`. A program that does not answer yet is asked again."""
    last = None

    def is_expected():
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

    def ok(self):
        if not 200 <= self.status < 300:
            raise NotOk(f"status {self.status}: {self.text}")
        return self

    def json(self):
        return json.loads(self.ok().text)


def request(port, method, path, body=None, headers=None, host=HOST):
    """Sends one request. A body that is not a string is sent as JSON."""
    if body is not None and not isinstance(body, str):
        body = json.dumps(body)
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=DEADLINE)) as connection:
        connection.request(method, path, body and body.encode(), headers or {})
        response = connection.getresponse()
        return Response(response.status, response.headers, response.read().decode())


@dataclasses.dataclass
class Backend:
    """A web server that answers with its name."""

    name: str
    port: int
    status_file: Path
    process: subprocess.Popen | None = None

    def set_health_status(self, status):
        draft = self.status_file.with_suffix(".new")
        draft.write_text(str(status))
        draft.replace(self.status_file)


class Programs(contextlib.ExitStack):
    """Owns a directory, ports and processes. Closing it kills the processes."""

    def __init__(self):
        super().__init__()
        self.directory = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="coterie-consul-")))

    def port(self):
        return self.enter_context(reserved_port())

    def port_at(self, host):
        """Reserves a port of another loopback address."""
        reservation = self.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind((host, 0))
        return reservation.getsockname()[1]

    def write(self, name, content):
        """Writes text, or any other value as JSON, and returns the path."""
        path = self.directory / name
        path.write_text(content if isinstance(content, str) else json.dumps(content))
        return path

    def start(self, name, *command):
        environment = ENVIRONMENT | {"HOME": str(self.directory)}
        process = spawn(command, self.directory / f"{name}.log", cwd=self.directory, env=environment)
        self.callback(kill, process)
        return process

    def run(self, *command):
        """Runs a command that must succeed, and returns its output."""
        return run(*command, cwd=self.directory, env=ENVIRONMENT, timeout=DEADLINE).stdout

    def log(self, name):
        return (self.directory / f"{name}.log").read_text(errors="replace")

    def log_tails(self):
        """Returns the last lines of every program's output."""
        logs = sorted(path.stem for path in self.directory.glob("*.log"))
        return "".join(f"\n--- {name}\n" + "\n".join(self.log(name).splitlines()[-8:]) for name in logs)

    def backend(self, name, host=HOST):
        backend = Backend(name, self.port_at(host), self.directory / f"{name}.status")
        backend.set_health_status(200)
        arguments = (backend.port, name, backend.status_file, host)
        backend.process = self.start(name, sys.executable, "-c", BACKEND, *arguments)
        wait_for(f"backend {name}", lambda: request(backend.port, "GET", "/", host=host).text, name)
        return backend
