"""Injects a leak into real nodes, to test the long run itself. It needs `cc` and a dynamically linked program."""

import os
from pathlib import Path

from monitored_nodes import Node
from programs import NotOk, Programs
from samples import DAY_SECONDS, MIB


class Leaks:
    def __init__(self, programs: Programs, nodes: list[str], mib_per_day: float) -> None:
        self._nodes = nodes
        self._bytes_per_second = mib_per_day * MIB / DAY_SECONDS
        self._library = programs.directory / "leak.so"
        self._file = programs.write("leaked", "")
        if nodes:
            source = Path(__file__).absolute().with_name("leak.c")
            programs.run("cc", "-shared", "-fPIC", "-pthread", "-o", self._library, source)

    def variables(self, node: str) -> dict[str, str]:
        """Returns the environment variables for the start of a node."""
        return {"LD_PRELOAD": str(self._library), "SOAK_LEAK_FILE": str(self._file)} if node in self._nodes else {}

    def check(self, nodes: list[Node]) -> None:
        """Fails unless each chosen node has loaded the library. A static program ignores it."""
        for node in nodes:
            mappings = Path(f"/proc/{node.process.child.pid}/maps").read_text()
            if node.name in self._nodes and self._library.name not in mappings:
                raise NotOk(f"{node.name} has not loaded the leak; use a dynamically linked program")

    def advance(self, work: float) -> None:
        """Lets each chosen node leak the amount for that many seconds of work in all."""
        os.truncate(self._file, round(work * self._bytes_per_second))
