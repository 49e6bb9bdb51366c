"""Checks the types of the arguments of `join`. The native module checks their values."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterable, Mapping
from typing import Literal

from . import _native

LEASE_MAX = 60.0
"""The longest lease in seconds. A member that asks for it gets the length of the seeds."""

HAND_OVER_TIMEOUT = 30.0
"""Seconds that a leave waits by default for the release of the member's shards."""

Seeds = Iterable[str] | os.PathLike[str]

Token = str | os.PathLike[str] | None
"""A token's text, or the path of its file."""

SocketPath = str | os.PathLike[str]

ChangeSource = Literal["nowhere", "host", "anywhere"]
"""The hosts from which a member accepts `coterie drain`. `host` is its own host and those of the seeds."""

Network = Literal["default", "lan", "wan"]
"""A preset of timeouts, as `--network` selects it."""


def read_seeds(file: str | os.PathLike[str]) -> list[str]:
    """Returns the lines of a seed list file, for the `seeds` of `join`."""
    with open(file, "rb") as content:
        return re.split(r"\r\n?|\n", _native.decode_seed_list(file, content.read()))


def check_text(what: str, value: str) -> str:
    if not isinstance(value, str):
        raise TypeError(f"invalid {what} {value!r}: pass a string")
    # A lone surrogate raises `UnicodeEncodeError`.
    value.encode()
    return value


def check_tags(tags: Mapping[str, str]) -> dict[str, str]:
    """Returns a copy of `tags`."""
    if not isinstance(tags, Mapping):
        raise TypeError(f'invalid tags {tags!r}: pass a mapping, such as {{"role": "worker"}}')
    for key, value in tags.items():
        if not isinstance(key, str) or not isinstance(value, str):
            raise TypeError(f"invalid tag {key!r}: {value!r}; convert the key and the value with `str`")
    return {check_text("tag", key): check_text("tag", value) for key, value in tags.items()}


def _seconds(name: str, value: float) -> float:
    if isinstance(value, bool) or not isinstance(value, int | float) or not value >= 0:
        raise ValueError(f"invalid {name} {value!r}: pass a number of seconds that is not negative")
    return value


def _readable(path: os.PathLike[str]) -> str:
    """Raises the `OSError` of an unreadable file, which the native module would report as a `ValueError`."""
    # Opening a pipe would disturb its writer.
    if not stat.S_ISFIFO(os.stat(path).st_mode):
        open(path, "rb").close()
    return os.fspath(path)


def _seed_entries(seeds: Iterable[str]) -> list[str]:
    entries = list(seeds) if isinstance(seeds, Iterable) and not isinstance(seeds, str | bytes) else [seeds]
    for entry in entries:
        if not isinstance(entry, str):
            raise TypeError(f'invalid seed {entry!r}: pass strings in `seeds`, such as ["10.0.0.1:5011"]')
    return [check_text("seed", str(entry)).rstrip("\r\n") for entry in entries]


def _witness(path: SocketPath) -> str:
    text = os.fspath(path) if isinstance(path, os.PathLike) else path
    if not isinstance(text, str) or not text or "\0" in text:
        raise ValueError(f"invalid witness {path!r}: pass the path that the host's peer has as `--socket`")
    return text


class Options:
    """The arguments of `join`, in the form that the native module reads."""

    def __init__(
        self,
        *,
        address: str,
        seeds: Seeds,
        token: Token,
        timeout: float | None,
        tags: Mapping[str, str] | None,
        hand_over_timeout: float,
        lease: float | None,
        pause_tolerance: float | None,
        accept_changes_from: ChangeSource | None,
        witness: SocketPath | None,
        network: Network,
        failure_timeout: float | None,
    ) -> None:
        if not isinstance(token, str | os.PathLike | None):
            # The message omits the value, which is secret.
            raise TypeError(f"invalid token of type {type(token).__name__}: pass its text, or the `Path` of its file")
        self.address = check_text("address", address)
        self.seed_list = _readable(seeds) if isinstance(seeds, os.PathLike) else None
        self.seeds = [] if isinstance(seeds, os.PathLike) else _seed_entries(seeds)
        self.token_file = _readable(token) if isinstance(token, os.PathLike) else None
        self.token = token if isinstance(token, str) and token else None
        self.timeout = None if timeout is None else max(timeout, 0)
        self.tags = check_tags({} if tags is None else tags)
        self.hand_over_timeout = _seconds("hand_over_timeout", hand_over_timeout)
        self.lease = None if lease is None else _seconds("lease", lease)
        self.pause_tolerance = None if pause_tolerance is None else _seconds("pause_tolerance", pause_tolerance)
        self.accept_changes_from = None if accept_changes_from is None else str(accept_changes_from)
        self.witness = None if witness is None else _witness(witness)
        self.network = str(network)
        self.failure_timeout = None if failure_timeout is None else _seconds("failure_timeout", failure_timeout)
