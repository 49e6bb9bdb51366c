#!/usr/bin/env python3
"""Makes each `if` condition of some Rust files false in turn, and lists those that their crate's tests do not notice.

One build serves all conditions. The program changes the files only during that build, so do not edit them until it
prints "built". It then runs each test once, to learn which conditions the test makes true. Only those tests can notice
the loss of a condition. The exit status is 1 if a condition goes unnoticed.
"""

import argparse
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

TOKEN = re.compile(r"""//[^\n]*|r(#*)".*?"\1|"(?:\\.|[^"\\])*"|'(?:\\.[^']*|[^'\\])'|\w+|=>|\.\.=|\S""", re.DOTALL)
CONDITIONS_MAX = 4096
# The function that each condition calls once it is true. It records the condition, and selects the mutant.
SELECTOR = f"""
#[allow(warnings)]
pub(crate) fn is_mutant(number: usize) -> bool {{
    use std::io::Write;
    use std::sync::atomic::{{AtomicBool, Ordering}};
    static MUTANT: std::sync::OnceLock<Option<usize>> = std::sync::OnceLock::new();
    static SEEN: [AtomicBool; {CONDITIONS_MAX}] = [const {{ AtomicBool::new(false) }}; {CONDITIONS_MAX}];
    if !SEEN[number].swap(true, Ordering::Relaxed) && let Ok(path) = std::env::var("MUTANT_TRACE") {{
        let mut file = std::fs::File::options().append(true).open(path).unwrap();
        file.write_all(format!("{{number}}\\n").as_bytes()).unwrap();
    }}
    *MUTANT.get_or_init(|| std::env::var("MUTANT").ok()?.parse().ok()) == Some(number)
}}
"""


@dataclass
class Test:
    """One test, with the result of its run without a mutant."""

    command: list[str]
    seconds: float
    true_conditions: set[int]


def find_conditions(source: str) -> Iterator[tuple[int, int, bool]]:
    """Yields the start and end of each condition and match guard before the tests, and whether it binds with `let`."""
    code = source.split("#[cfg(test)]\nmod tests {")[0]
    tokens = [token for token in TOKEN.finditer(code) if not token[0].startswith("//")]
    is_const = False
    for index, keyword in enumerate(tokens):
        if keyword[0] == "fn":
            is_const = tokens[index - 1][0] == "const"
        if keyword[0] != "if" or is_const:
            continue
        depth, binds = 0, False
        # The token up to which a brace does not end the condition: the end of a pattern, or the block of a `match`.
        awaited: str | None = None
        for position in range(index + 1, len(tokens)):
            text = tokens[position][0]
            if depth == 0:
                if awaited is None and text in ("{", "=>", ")", ","):
                    yield tokens[index + 1].start(), tokens[position - 1].end(), binds
                    break
                awaited = None if text == awaited else {"let": "=", "match": "{"}.get(text, awaited)
                binds |= text == "let"
            depth += (text in ("(", "[", "{")) - (text in (")", "]", "}"))


def instrument(path: Path, lines: set[int], labels: list[str]) -> str:
    """Returns the text of `path` with the conditions on `lines`, or all, selectable. Appends their labels."""
    source = path.read_text()
    insertions = []
    for start, end, binds in find_conditions(source):
        line = source.count("\n", 0, start) + 1
        if not lines or line in lines:
            check = f" && !crate::is_mutant({len(labels)})"
            insertions += [(end, check)] if binds else [(start, "("), (end, ")" + check)]
            labels.append(f"{path}:{line} if {' '.join(source[start:end].split())}")
    for offset, text in sorted(insertions, reverse=True):
        source = source[:offset] + text + source[offset:]
    return source


def build(crate: Path, places: list[str], directory: Path) -> None:
    """Builds the crate's tests with selectable conditions, and stores them and the labels in `directory`."""
    lines: dict[Path, set[int]] = {}
    for place in places:
        name, _, line = place.partition(":")
        for path in sorted(Path(name).rglob("*.rs")) if Path(name).is_dir() else [Path(name)]:
            if "tests" not in path.with_suffix("").parts:
                lines.setdefault(path, set()).update([int(line)] if line else [])
    labels: list[str] = []
    changed = {path: instrument(path, numbers, labels) for path, numbers in lines.items()}
    if not 0 < len(labels) <= CONDITIONS_MAX:
        sys.exit(f"found {len(labels)} conditions; name files with 1 to {CONDITIONS_MAX}")
    root = crate / "src/lib.rs"
    changed[root] = root.read_text() + SELECTOR
    originals = {path: path.read_text() for path in changed}
    command = ["cargo", "test", "--no-run", "--lib", "--test=integration", "--message-format=json-render-diagnostics"]
    try:
        for path, text in changed.items():
            path.write_text(text)
        output = subprocess.run(command, cwd=crate, stdout=subprocess.PIPE, text=True, check=True).stdout
    finally:
        for path, text in originals.items():
            path.write_text(text)
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(parents=True)
    for artifact in map(json.loads, output.splitlines()):
        if artifact.get("executable") and artifact["profile"]["test"]:
            shutil.copy(artifact["executable"], directory / f"{artifact['target']['name']}.test")
    (directory / "labels.json").write_text(json.dumps(labels))
    print(f"built with {len(labels)} conditions", flush=True)


def passes(command: list[str], crate: Path, variables: dict[str, str], timeout: float) -> bool:
    """Returns whether a test passes within `timeout` seconds."""
    environment = {**os.environ, "PROPTEST_RNG_SEED": "1", "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1", **variables}
    try:
        run = subprocess.run(command, cwd=crate, env=environment, capture_output=True, timeout=timeout, check=False)
    except subprocess.TimeoutExpired:
        return False
    return run.returncode == 0


def trace_tests(crate: Path, directory: Path, filters: list[str]) -> list[Test]:
    """Runs each test without a mutant. Returns the tests, fastest first."""
    tests, trace = [], directory / "trace"
    for program in directory.glob("*.test"):
        listing = subprocess.run([program, "--list", *filters], capture_output=True, text=True, check=True).stdout
        for name in re.findall(r"^(\S+): test$", listing, re.MULTILINE):
            command, started = [str(program), "--exact", name], time.monotonic()
            trace.write_text("")
            if not passes(command, crate, {"MUTANT_TRACE": str(trace)}, timeout=600):
                sys.exit(f"{name} fails without a mutant")
            tests.append(Test(command, time.monotonic() - started, set(map(int, trace.read_text().split()))))
    return sorted(tests, key=lambda test: test.seconds)


def main() -> int:
    """Tries the conditions that the command line names."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("places", nargs="+", help="files, directories or FILE:LINE of one crate, from the root")
    parser.add_argument("--tests", nargs="+", default=["core::", "golden::"], help="parts of the names of the tests")
    parser.add_argument("--again", action="store_true", help="reuse the last build for the unnoticed conditions, "
                        "after a change to the golden scripts")
    arguments = parser.parse_args()
    # An exit restores the files, and the default action of this signal would not.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    crate = Path(arguments.places[0].split("/src")[0])
    directory = Path("target/mutants").resolve() / crate.name
    if not arguments.again:
        build(crate, arguments.places, directory)
    labels: list[str] = json.loads((directory / "labels.json").read_text())
    saved = directory / "unnoticed.json"
    numbers: list[int] = json.loads(saved.read_text()) if saved.exists() else list(range(len(labels)))
    tests, unnoticed = trace_tests(crate, directory, arguments.tests), []
    for number in numbers:
        reaching = [test for test in tests if number in test.true_conditions]
        # A mutant may loop forever.
        if all(passes(it.command, crate, {"MUTANT": str(number)}, 20 + 10 * it.seconds) for it in reaching):
            unnoticed.append(number)
            print("unnoticed: " if reaching else "never true:", labels[number], flush=True)
    saved.write_text(json.dumps(unnoticed))
    print(f"{len(unnoticed)} of {len(labels)} conditions went unnoticed")
    return 1 if unnoticed else 0


if __name__ == "__main__":
    sys.exit(main())
