"""Reads the resources that a process uses, on Linux."""

import os
import re
from pathlib import Path

from processes import run


def _field(pid: int, file: str, name: str) -> int:
    match = re.search(rf"^{name}:\s+(\d+)", Path(f"/proc/{pid}/{file}").read_text(), re.MULTILINE)
    if not match:
        raise ProcessLookupError(f"process {pid} has exited")
    return int(match[1])


def private_memory(pid: int) -> int:
    """Returns the bytes of anonymous memory. They exclude the program's code and the page cache."""
    return (_field(pid, "status", "RssAnon") + _field(pid, "status", "VmSwap")) * 1024


def threads(pid: int) -> int:
    return _field(pid, "status", "Threads")


def descriptors(pid: int) -> int:
    return len(os.listdir(f"/proc/{pid}/fd"))


def cpu_seconds(pid: int) -> float:
    user, system = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def written_bytes(pid: int) -> int:
    """Returns the bytes written to a disk. Writes to tmpfs do not count."""
    return _field(pid, "io", "write_bytes")


def tcp_bytes(port: int) -> tuple[int, int]:
    """Returns the bytes that a server has received and sent on its open connections."""
    sockets = run("ss", "-Htin", "state", "established", f"sport = :{port}").stdout
    received, sent = (sum(map(int, re.findall(rf"bytes_{key}:(\d+)", sockets))) for key in ("received", "acked"))
    return received, sent


def files(directory: Path) -> dict[str, os.stat_result]:
    """Returns the status of each file, except those that are renamed or deleted during the call."""
    found = {}
    for path in directory.iterdir():
        try:
            found[path.name] = path.stat()
        except FileNotFoundError:
            continue
    return found
