"""Validates the arguments of `join` and of the calls that change a member."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Literal, get_args

from .seed_list import read_seeds

TAG_BYTES_MAX = 16 << 10
"""The maximum size of one member's tags. Each tag counts as its key, its value and two more bytes."""

HAND_OVER_TIMEOUT = 30.0
"""Seconds that a leave waits by default for the release of the member's shards."""

PAUSE_TOLERANCE_MAX = 60
"""The longest pause tolerance in seconds."""

Seeds = Iterable[str] | os.PathLike[str]

SocketPath = str | os.PathLike[str]

ChangeSource = Literal["nowhere", "host", "anywhere"]
"""The hosts from which a member accepts `coterie drain`. `host` is its own host and those of the seeds."""


@dataclass(frozen=True)
class Options:
    """The arguments of `join` that need the protocol's extension."""

    tags: Mapping[str, str] = field(default_factory=dict)
    leases: bool = False
    fast_detection: bool = False
    hand_over_timeout: float = HAND_OVER_TIMEOUT
    pause_tolerance: float = 0
    accept_changes_from: ChangeSource | None = None
    witness: SocketPath | None = None

    def __post_init__(self) -> None:
        object.__setattr__(self, "tags", check_tags(self.tags))
        if self.witness is not None:
            object.__setattr__(self, "witness", _check_witness(self.witness))
        if not isinstance(self.hand_over_timeout, int | float) or not self.hand_over_timeout >= 0:
            raise ValueError(f"invalid hand_over_timeout {self.hand_over_timeout!r}: pass seconds, such as 30")
        if (source := self.accept_changes_from) not in (None, *get_args(ChangeSource)):
            raise ValueError(f'invalid accept_changes_from {source!r}: pass "nowhere", "host" or "anywhere"')
        time = self.pause_tolerance
        if isinstance(time, bool) or not isinstance(time, int | float) or not 0 <= time <= PAUSE_TOLERANCE_MAX:
            raise ValueError(f"invalid pause_tolerance {time!r}: pass 0 to {PAUSE_TOLERANCE_MAX} seconds, such as 6")

    def used(self) -> list[str]:
        """Returns the names of the arguments that ask for a feature."""
        names = [name for name in ("tags", "leases", "fast_detection", "pause_tolerance") if getattr(self, name)]
        return names if self.accept_changes_from in (None, "nowhere") else [*names, "accept_changes_from"]


def _check_witness(path: SocketPath) -> str:
    """Returns the absolute path, because the program may change its working directory."""
    text = os.fspath(path) if isinstance(path, os.PathLike) else path
    if not isinstance(text, str) or not text or "\0" in text:
        raise ValueError(f"invalid witness {path!r}: pass the path that the host's peer has as `--socket`")
    return str(Path(text).absolute())


def seed_entries(seeds: Seeds) -> list[str]:
    """Returns the entries of `seeds`, which may also be one string or the path of a seed list."""
    if isinstance(seeds, os.PathLike):
        return read_seeds(seeds)
    entries = list(seeds) if isinstance(seeds, Iterable) and not isinstance(seeds, str | bytes) else [seeds]
    for entry in entries:
        if not isinstance(entry, str):
            raise TypeError(f'invalid seed {entry!r}: pass strings in `seeds`, such as ["10.0.0.1:5011"]')
    return [str(entry) for entry in entries]


def check_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Returns a copy of valid tags."""
    if not isinstance(tags, Mapping):
        raise TypeError(f'invalid tags {tags!r}: pass a mapping, such as {{"role": "worker"}}')
    for key, value in tags.items():
        if not isinstance(key, str) or not isinstance(value, str):
            raise TypeError(f"invalid tag {key!r}: {value!r}; convert the key and the value with `str`")
    size = sum(len(key.encode()) + len(value.encode()) + 2 for key, value in tags.items())
    if size > TAG_BYTES_MAX:
        raise ValueError(f"cannot set tags of {size} bytes: the limit is {TAG_BYTES_MAX} bytes")
    return dict(tags)


def check_name(what: str, name: str) -> None:
    """Checks the name of an election or a shard group."""
    if not isinstance(name, str) or not re.fullmatch(r"[A-Za-z0-9][A-Za-z0-9._-]{0,62}", name):
        raise ValueError(
            f"invalid {what} name {name!r}: use 1 to 63 ASCII letters, digits, '-', '_' and '.', and start with a "
            "letter or a digit"
        )


def check_service_name(name: str) -> None:
    if not isinstance(name, str) or not re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?", name):
        raise ValueError(
            f"invalid service name {name!r}: use 1 to 63 lower-case ASCII letters, digits and '-', and start and end "
            "with a letter or a digit"
        )


def check_service(name: str, port: int) -> None:
    check_service_name(name)
    if type(port) is not int or not 1 <= port <= 65535:
        raise ValueError(f"invalid port {port!r}: pass an integer from 1 to 65535")
