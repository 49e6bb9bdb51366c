"""Fuzzes the client's parsers with atheris.

    fuzz.py files|frames|gossip -max_total_time=SECONDS    search, and save a failing input in target/python-fuzz
    fuzz.py files|frames|gossip FILE                       replay an input
"""

import logging
import random
import re
import sys
from pathlib import Path

import atheris  # type: ignore

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

with atheris.instrument_imports(include=["coterie"], enable_loader_override=False):
    from fuzz_targets import ROOT, TARGETS

VALUE = re.compile(rb'(?<=[:,\[]) ?(?=("[^"]*"(?!:)|[\w.-]+|\[[^\[\]]*\]|\{[^{}]*\}))')
"""Finds the JSON values that have no value of the same kind inside."""

EDGE_VALUES = [
    *rb'null true false 0 1 6 -1 0.5 65536 1e308 1e999 NaN "" "6" "-1" "a..b" "\ud800" [] [[]] {} {"a":1}'.split(),
    *(b"%d" % number for number in (2**64 - 1, 2**64, 10**400)),
    *(b"[" * depth + b"]" * depth for depth in (980, 3000)),
]


def mutate(data: bytes, size_max: int, seed: int) -> bytes:
    """Mostly replaces a JSON value or copies a line, because changed bytes rarely get past the JSON decoder."""
    rng = random.Random(seed)
    choice = rng.random()
    if choice < 0.6 and (values := list(VALUE.finditer(data))):
        start, end = rng.choice(values).span(1)
        return (data[:start] + rng.choice([*EDGE_VALUES, rng.choice(values)[1]]) + data[end:])[:size_max]
    if choice > 0.85:
        lines = data.split(b"\n")
        lines.insert(rng.randint(0, len(lines)), rng.choice([*lines, b"w"]))
        return b"\n".join(lines)[:size_max]
    return bytes(atheris.Mutate(data, size_max))


def main() -> None:
    if len(sys.argv) < 2 or sys.argv[1] not in TARGETS:
        sys.exit(__doc__)
    program, name, *arguments = sys.argv
    target, inputs = TARGETS[name]
    corpus = ROOT / "target/python-fuzz" / name
    corpus.mkdir(parents=True, exist_ok=True)
    if all(argument.startswith("-") for argument in arguments):
        for number, data in enumerate(inputs()):
            (corpus / f"start-{number}").write_bytes(data)
        arguments.append(str(corpus))
    logging.disable(logging.WARNING)
    options = ["-max_len=16384", "-timeout=30", f"-artifact_prefix={corpus}-"]
    atheris.Setup([program, *options, *arguments], target, custom_mutator=mutate)
    atheris.Fuzz()


if __name__ == "__main__":
    main()
