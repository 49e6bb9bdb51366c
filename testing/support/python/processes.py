"""Processes, ports and waits for the Python test suites."""

import os
import socket
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any, TypeVar

T = TypeVar("T")

ROOT = Path(__file__).resolve().parents[3]
PROGRAM = Path(os.environ.get("COTERIE_TESTED_PROGRAM") or ROOT / "target/debug/coterie").resolve()

# Long enough for a busy machine. Only a failing test waits for all of it.
DEADLINE_SECONDS = 60


class CommandError(AssertionError):
    """A command that had to succeed has failed."""


class WaitError(AssertionError):
    """A condition was still false at its deadline."""


def wait_until(
    description: str, condition: Callable[[], T | None], timeout: float = DEADLINE_SECONDS, interval: float = 0.1
) -> T:
    """Returns the first true result of `condition`. The times are in seconds."""
    deadline = time.monotonic() + timeout
    while not (result := condition()):
        if time.monotonic() >= deadline:
            raise WaitError(f"waited {timeout} s for {description}")
        time.sleep(interval)
    return result


@contextmanager
def reserved_port(option: int = socket.SO_REUSEADDR, host: str = "127.0.0.1") -> Iterator[int]:
    """Binds a TCP port on loopback without listening.

    A program that sets the same socket option can bind the port, also after a restart. Linux gives it to no other.
    """
    with socket.socket() as reservation:
        reservation.setsockopt(socket.SOL_SOCKET, option, 1)
        reservation.bind((host, 0))
        yield reservation.getsockname()[1]


def run(
    *command: object, check: bool = True, timeout: float = DEADLINE_SECONDS, **options: Any
) -> subprocess.CompletedProcess[Any]:
    """Runs a command and captures its output. With `check`, a failure raises an error that shows the output."""
    options.setdefault("text", True)
    if "input" not in options:
        options["stdin"] = subprocess.DEVNULL
    words = [str(word) for word in command]
    result = subprocess.run(words, capture_output=True, timeout=timeout, **options)
    if check and result.returncode != 0:
        raise CommandError(f"{words} exited with {result.returncode}:\n{result.stdout}{result.stderr}")
    return result


def spawn(command: Iterable[object], log: Path, **options: Any) -> subprocess.Popen[bytes]:
    """Starts a command that appends its output to `log`. The caller must end the process."""
    with log.open("ab") as output:
        words = [str(word) for word in command]
        return subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=output, stderr=output, **options)


def kill(process: subprocess.Popen[bytes]) -> None:
    """Kills a process unless it has ended, and waits for its end."""
    process.kill()
    process.wait()
