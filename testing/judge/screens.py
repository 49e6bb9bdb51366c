"""Saves what an operator can see, for a reviewer who does not know the faults."""

import json
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from .cluster import Cluster
from .layout import GROUP, IPS

# By the name of the screen's file.
COMMANDS = {
    **{it: it for it in ("doctor", "status", "members", "elections", "shards", "services")},
    "shard-candidates": f"shards {GROUP}",
    "explain": "explain --since 5m",
}


def save_screens(cluster: Cluster, directory: Path) -> None:
    def save_command(name: str, command: str) -> None:
        result = cluster.operate(*command.split())
        text = f"$ coterie {command}\n{result.stdout}{result.stderr}[exit status {result.returncode}]\n"
        (directory / f"{name}.txt").write_text(text)

    directory.mkdir(parents=True)
    (directory / "hosts.txt").write_text("".join(f"{ip} {name}\n" for name, ip in IPS.items()))
    # Commands wait for silent seeds. Run together, they show the same moment.
    with ThreadPoolExecutor(len(COMMANDS)) as threads:
        saved = threads.map(save_command, COMMANDS, COMMANDS.values())
        problems = cluster.call(cluster.gateway, "GET", "/v1/problems")
        (directory / "problems.json").write_text(json.dumps(problems, indent=2) + "\n")
        list(saved)
