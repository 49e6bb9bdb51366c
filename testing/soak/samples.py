"""The measurements of a long run, and their file, which has one JSON object per line."""

import dataclasses
import json
from pathlib import Path

KIB = 1 << 10
MIB = 1 << 20

# The size at which a node rotates its event log.
LOG_FILE_BYTES = 64 * MIB

# The measure of heap.py. The measure "memory" is the resident private memory.
IN_USE = "memory in use"


@dataclasses.dataclass
class Sample:
    # The time since the start of the load.
    seconds: float
    # The share of the planned work that is done, from 0 to 1.
    progress: float
    # The highest value so far of each counter, and of each input of the formulas.
    totals: dict[str, float]
    # The measures of each node. A node's name starts with its role.
    nodes: dict[str, dict[str, float]]

    def to_line(self) -> str:
        return json.dumps(dataclasses.asdict(self))


def load(path: Path) -> list[Sample]:
    return [Sample(**json.loads(line)) for line in path.read_text().splitlines()]
