"""The observations of one trial. All times are seconds on the monotonic clock."""

import json
from dataclasses import asdict, dataclass, field
from pathlib import Path


@dataclass
class Span:
    """A period in which one host worked on one unit without a break."""

    unit: str
    host: str
    token: int
    start: float
    end: float
    # False if the work was failing, or if the host was handing the unit over on request.
    is_productive: bool = True


@dataclass
class Problem:
    kind: str
    severity: str
    names: list[str]


@dataclass
class Sample:
    """The list of problems, and when it has arrived. It is empty if the request has failed."""

    at: float
    problems: list[Problem]


@dataclass
class Stop:
    """The stop of one seed, and the answer that preceded it."""

    seed: str
    is_allowed: bool
    reason: str
    start: float
    end: float
    has_commits: bool


@dataclass
class Record:
    spans: list[Span] = field(default_factory=list)
    # The list of the gateway's peer, during the whole trial.
    samples: list[Sample] = field(default_factory=list)
    stops: list[Stop] = field(default_factory=list)
    # The lists of the gateway's peer and of all seeds together, since all was well.
    final_samples: list[Sample] = field(default_factory=list)
    # The hosts whose fault interrupts work again and again, whether or not a seed stops.
    erratic_hosts: list[str] = field(default_factory=list)
    is_control: bool = False
    started_at: float = 0
    healed_at: float = 0
    # When all nodes were ready and all work ran again. None if that has not happened.
    well_at: float | None = None
    # The longest delay of the judge's own timer. A machine that delays it also delays the nodes.
    stall_seconds: float = 0
    # Evidence that the faults took effect, for people.
    effects: list[str] = field(default_factory=list)

    def save(self, path: Path) -> None:
        path.write_text(json.dumps(asdict(self)) + "\n")

    @staticmethod
    def load(path: Path) -> "Record":
        fields = json.loads(path.read_text())
        fields["spans"] = [Span(**it) for it in fields["spans"]]
        fields["stops"] = [Stop(**it) for it in fields["stops"]]
        for key in ("samples", "final_samples"):
            fields[key] = [Sample(it["at"], [Problem(**each) for each in it["problems"]]) for it in fields[key]]
        return Record(**fields)
