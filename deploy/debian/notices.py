#!/usr/bin/env python3
"""Writes deploy/debian/copyright, with the notices of the libraries that the programs contain on Linux.

The Debian package and the container image both include that file. With --check, fails if it is out of date.
With --python, prints the notices of the libraries in the Python package's wheel instead.
"""

import argparse
import json
import re
import subprocess
import sys
import textwrap
from collections.abc import Iterable, Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
OUTPUT = ROOT / "deploy/debian/copyright"
PACKAGES = ["coterie-cli", "coterie-peer", "coterie-seed"]
PYTHON_MANIFEST = "--manifest-path=clients/python/Cargo.toml"
TARGETS = ["aarch64-unknown-linux-gnu", "x86_64-unknown-linux-gnu"]
NOTICE_FILE = re.compile(r"(?i)(licen[cs]e|copying|copyright|notice)([-._].*)?")
# If a crate offers the MIT licence as one choice, these files are the other choices.
OTHER_CHOICE = re.compile(r"(?i)licen[cs]e-(apache|isc|zlib).*")

EXPAT = "Permission" + (ROOT / "LICENSE").read_text().split("Permission", 1)[1]
EXPAT_PATTERN = re.compile(r"\s+".join(map(re.escape, EXPAT.split())))
APACHE_PATTERN = re.compile(r"Apache License\s+Version 2\.0, January 2004.*?END OF TERMS AND CONDITIONS", re.DOTALL)
APACHE_APPENDIX = re.compile(r"APPENDIX: How to apply.*?third-party archives\.", re.DOTALL)

COPYRIGHT = """\
Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: Coterie
Comment: deploy/debian/notices.py generates this file.
 .
 The programs contain the libraries below. In their notices, [Expat] and
 [Apache-2.0] stand for the licence texts at the end of this file.
 .
 They also contain Rust's standard library, which is Copyright The Rust Project
 Contributors and licensed under Expat or Apache-2.0. The statically linked
 programs also contain the GNU C Library, which is Copyright Free
 Software Foundation, Inc. and licensed under the LGPL, version 2.1 or later.
 On Debian systems, that text is in /usr/share/common-licenses/LGPL-2.1.
 .
{notices}

Files: *
Copyright: 2026 The Coterie authors
License: Expat or Apache-2.0

License: Apache-2.0
 The text is in /usr/share/common-licenses/Apache-2.0.

License: Expat
{expat}
"""

PYTHON_NOTICES = """\
The native module contains the libraries below, and Rust's standard library,
which is Copyright The Rust Project Contributors and licensed under Expat or
Apache-2.0. [Apache-2.0] stands for the text in LICENSE-APACHE, and [Expat] for
the text at the end of this file.
 .
{notices}
 .
 == Expat
{expat}
"""


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked"], cwd=ROOT, text=True)


def libraries(packages: list[str], *manifest: str) -> Iterator[tuple[str, str]]:
    """Yields the name and the notice of each library. Macros and build scripts are not part of a program."""
    selection = [f"--package={package}" for package in packages] + [f"--target={target}" for target in TARGETS]
    tree = cargo("tree", *manifest, *selection, "--edges=normal,no-proc-macro", "--prefix=none")
    linked = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
    metadata = cargo("metadata", *manifest, "--format-version=1", *(f"--filter-platform={it}" for it in TARGETS))
    for crate in json.loads(metadata)["packages"]:
        if crate["source"] and (crate["name"], crate["version"]) in linked:
            yield crate["name"], notice_of(Path(crate["manifest_path"]).parent, crate["license"], crate["authors"])


def notice_of(directory: Path, licence: str, authors: list[str]) -> str:
    files = sorted(file for file in directory.iterdir() if file.is_file() and NOTICE_FILE.fullmatch(file.name))
    if " AND " not in licence and any("MIT" in file.name for file in files):
        files = [file for file in files if not OTHER_CHOICE.fullmatch(file.name)]
    if not files:
        for name, reference in [("Apache-2.0", "[Apache-2.0]"), ("MIT", "[Expat]")]:
            if name in licence.split(" OR "):
                return f"Authors: {', '.join(authors)}\n\n{reference}"
        sys.exit(f"{directory.name} has no licence file; add its notice to {Path(__file__).name}")
    text = "\n\n".join(file.read_text() for file in files)
    return EXPAT_PATTERN.sub("[Expat]", APACHE_PATTERN.sub("[Apache-2.0]", APACHE_APPENDIX.sub("", text)))


def as_field(text: str) -> str:
    """Formats text as the continuation lines of a field."""
    lines = "\n".join(line.strip() for line in text.strip().splitlines())
    return "\n".join(f" {line or '.'}" for line in re.sub(r"\n{3,}", "\n\n", lines).splitlines())


def render(template: str, notices: Iterable[tuple[str, str]]) -> str:
    names_by_notice: dict[str, list[str]] = {}
    for name, notice in sorted(set(notices)):
        names_by_notice.setdefault(as_field(notice), []).append(name)
    sections = [
        f"{as_field(textwrap.fill('== ' + ', '.join(names), 78, break_on_hyphens=False))}\n{notice}"
        for notice, names in names_by_notice.items()
    ]
    return template.format(notices="\n .\n".join(sections), expat=as_field(EXPAT))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="change nothing")
    parser.add_argument("--python", action="store_true", help="print the notices of the wheel")
    options = parser.parse_args()
    if options.python:
        print(render(PYTHON_NOTICES, libraries([], PYTHON_MANIFEST)).replace("\n .\n", "\n\n"), end="")
        return
    text = render(COPYRIGHT, [*libraries(PACKAGES), ("d3", (ROOT / "integrations/src/ui/page/d3/LICENSE").read_text())])
    if not options.check:
        OUTPUT.write_text(text)
    elif OUTPUT.read_text() != text:
        sys.exit("deploy/debian/copyright is out of date; run deploy/debian/notices.py")


if __name__ == "__main__":
    main()
