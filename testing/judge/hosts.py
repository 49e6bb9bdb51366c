"""Hosts as network namespaces on one bridge, and the processes that a service manager would run on them.

The caller must already be in network, mount and PID namespaces of its own. Their end removes all of this.
"""

import ctypes
import os
import signal
import socket
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .layout import GATEWAY, IPS

CLONE_NEWNET = 0x40000000
NAMESPACES = Path("/run/netns")
# The delay of the shipped unit of a seed.
RESTART_SECONDS = 2
# A peer may wait 5 s for its programs. After this time, a stop becomes a kill.
STOP_SECONDS = 8
COMMAND_SECONDS = 90


class TrialError(Exception):
    """The trial could not be carried out, so it has no verdict."""


def must(result: subprocess.CompletedProcess[str]) -> str:
    if result.returncode != 0:
        raise TrialError(f"{' '.join(result.args)} exited with {result.returncode}: {result.stderr.strip()}")
    return result.stdout


def run_here(command: str) -> None:
    must(subprocess.run(command.split(), capture_output=True, text=True))


def create_bridge() -> None:
    """Creates the network, with the calling process on the gateway."""
    if os.getpid() != 1:
        raise TrialError("a trial needs namespaces of its own; start it with `python -m testing.judge`")
    NAMESPACES.mkdir(exist_ok=True)
    run_here(f"mount -t tmpfs judge {NAMESPACES}")
    run_here("ip link set lo up")
    run_here("ip link add bridge0 address 02:00:00:00:01:15 up type bridge")
    run_here(f"ip address add {IPS[GATEWAY]}/24 dev bridge0")


class Host:
    def __init__(self, name: str, directory: Path) -> None:
        self.name = name
        self.ip = IPS[name]
        self.directory = directory / name
        self.directory.mkdir()
        self.processes: dict[str, Process] = {}
        # The control group that new processes enter.
        self.control_group: Path | None = None
        # `ip netns exec` would hide the control groups from a node.
        self.prefix = [] if name == GATEWAY else ["nsenter", f"--net={NAMESPACES / name}"]
        if name != GATEWAY:
            run_here(f"ip netns add {name}")
            run_here(f"ip link add {name} up master bridge0 type veth peer name eth0 netns {name}")
            for command in ("link set lo up", "link set eth0 up", f"address add {self.ip}/24 dev eth0"):
                run_here(f"ip -netns {name} {command}")

    def run(self, *command: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run(
            [*self.prefix, *command], cwd=self.directory, capture_output=True, text=True, timeout=COMMAND_SECONDS
        )

    def connect(self, port: int, timeout: float) -> socket.socket:
        """Connects to a port of this host's loopback."""

        def connect_inside() -> socket.socket:
            if self.name != GATEWAY:
                with (NAMESPACES / self.name).open() as namespace:
                    if ctypes.CDLL(None, use_errno=True).setns(namespace.fileno(), CLONE_NEWNET) != 0:
                        raise TrialError(f"cannot enter {self.name}: {os.strerror(ctypes.get_errno())}")
            return socket.create_connection(("127.0.0.1", port), timeout)

        # A namespace belongs to a thread, so a short-lived one enters it.
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(connect_inside).result()


class Process:
    """A program that is restarted after each failure, until it is stopped."""

    def __init__(self, host: Host, name: str, command: list[str]) -> None:
        self.command = command
        self.is_paused = False
        self.failure_count = 0
        self._host = host
        self._log = host.directory / f"{name}.log"
        self._child: subprocess.Popen[bytes] | None = None
        self._restart_at: float | None = None
        self._lock = threading.RLock()
        host.processes[name] = self

    def is_running(self) -> bool:
        child = self._child
        return child is not None and child.poll() is None and not self.is_paused

    def start(self) -> None:
        with self._lock, self._log.open("ab") as log:
            self._restart_at = None
            self._child = subprocess.Popen(
                [*self._host.prefix, *self.command],
                cwd=self._host.directory,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
            )
            if self._host.control_group:
                self.enter(self._host.control_group)

    def stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        with self._lock:
            child, self._child = self._child, None
        if child:
            child.send_signal(number)
            try:
                child.wait(STOP_SECONDS)
            except subprocess.TimeoutExpired:
                child.kill()
                child.wait()

    def restart(self) -> None:
        self.stop()
        self.start()

    def send_signal(self, number: signal.Signals) -> None:
        with self._lock:
            if self._child:
                self._child.send_signal(number)

    def set_paused(self, is_paused: bool) -> None:
        self.is_paused = is_paused
        self.send_signal(signal.SIGSTOP if is_paused else signal.SIGCONT)

    def enter(self, control_group: Path) -> None:
        with self._lock:
            if self._child and self._child.poll() is None:
                (control_group / "cgroup.procs").write_text(str(self._child.pid))

    def poll_restart(self) -> None:
        with self._lock:
            if self._child is None or self._child.poll() in (None, 0):
                return
            if self._restart_at is None:
                self.failure_count += 1
                self._restart_at = time.monotonic() + RESTART_SECONDS
            elif time.monotonic() >= self._restart_at:
                self.start()
