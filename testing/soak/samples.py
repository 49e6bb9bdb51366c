"""The measurements of a long run, and their file, which has one JSON object per line."""

import dataclasses
import json
from pathlib import Path

KIB = 1 << 10
MIB = 1 << 20
DAY_SECONDS = 86_400

# The size at which a node rotates its event log.
LOG_FILE_BYTES = 64 * MIB

# The measure of heap.py. The measure "memory" is the resident private memory.
IN_USE = "memory in use"

# The classes of the seeds' events, as a gap in /v1/history names them. A class's total is 1 once it is full.
EVENT_CLASSES = (
    "Events of the seeds",
    "Events of the members",
    "Events of all services",
    "Events of all elections",
    "Events of all shard groups",
)


@dataclasses.dataclass
class Failure:
    """An operation that has failed. Its times count from the start of the load."""

    workload: str
    start: float
    end: float
    error: str


@dataclasses.dataclass
class Sample:
    # The time from the start of the load to the start of this sample.
    seconds: float
    # The steady work that is done, as the seconds that it takes at the planned rates. It is 0 while the histories fill.
    work: float
    # That work as a share of the planned work, from 0 to 1.
    progress: float
    # The highest value so far of each counter, and of each input of the formulas.
    totals: dict[str, float]
    # The measures of each node. A node's name starts with its role.
    nodes: dict[str, dict[str, float]]
    # The failures since the previous sample.
    failures: list[Failure]

    def to_line(self) -> str:
        return json.dumps(dataclasses.asdict(self))


def load(path: Path) -> list[Sample]:
    """Raises `ValueError` if a line is not a sample in the present form."""
    samples = []
    for number, line in enumerate(path.read_text().splitlines(), 1):
        try:
            sample = Sample(**json.loads(line))
            sample.failures = [Failure(**failure) for failure in json.loads(line)["failures"]]
        except (TypeError, ValueError) as error:
            remedy = "judge the file at the commit that wrote it, or repeat the run"
            raise ValueError(f"line {number} of {path} is not a sample of this version ({error}); {remedy}") from None
        samples.append(sample)
    return samples
