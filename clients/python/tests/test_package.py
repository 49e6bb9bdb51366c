"""The package installs from Git as the manual says, and the README's first program runs outside the checkout."""

import importlib.metadata
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
import venv
from pathlib import Path

from nodes import DEADLINE, ROOT
from support import ClusterTest, wait_until

PACKAGE = ROOT / "clients/python"
GENERATED = shutil.ignore_patterns("build", "*.egg-info", "__pycache__")
EXAMPLE_URL = "https://example.com/coterie.git"

# The test may have been started with SIGINT ignored, which a child inherits.
PRELUDE = """
import signal
signal.signal(signal.SIGINT, signal.default_int_handler)
"""


def pip(*arguments):
    command = [sys.executable, "-m", "pip", "--quiet", "--disable-pip-version-check", *arguments]
    subprocess.run([*command, "--no-index", "--no-deps"], check=True, timeout=4 * DEADLINE)


def commit_all(directory):
    """Makes `directory` a Git repository with one commit, whatever the user's own settings are."""
    environment = {"PATH": os.environ["PATH"], "GIT_CONFIG_NOSYSTEM": "1"}
    author = ["-c", "user.name=Test", "-c", "user.email=test@example.com"]
    for arguments in (["init"], ["add", "."], [*author, "commit", "--message", "Add the package"]):
        subprocess.run(["git", *arguments], cwd=directory, env=environment, check=True, capture_output=True)


class BuildTest(unittest.TestCase):
    def test_setuptools_has_no_warning(self):
        # Users build with the newest setuptools, so a deprecated setting would later break every released version.
        for kind in ("sdist", "wheel"):
            with self.subTest(kind), tempfile.TemporaryDirectory() as place:
                source = shutil.copytree(PACKAGE, Path(place) / "source", ignore=GENERATED)
                program = f"from setuptools import build_meta; build_meta.build_{kind}({place!r})"
                command = [sys.executable, "-W", "error::UserWarning", "-W", "error::DeprecationWarning", "-c", program]
                built = subprocess.run(command, cwd=source, capture_output=True, text=True, timeout=4 * DEADLINE)
                self.assertEqual(built.returncode, 0, built.stderr)


class PackageTest(ClusterTest):
    def requirement(self, repository):
        """Returns the documented argument of `pip install`, with the URL of a local repository."""
        paths = (PACKAGE / "README.md", ROOT / "docs/integrate/python.md")
        pages = [path.read_text(encoding="utf-8") for path in paths]
        (documented,) = {re.search(r"^pip install '(.* @ git\+.*)'$", page, re.MULTILINE)[1] for page in pages}
        self.assertIn(EXAMPLE_URL, documented)
        # Older versions of pip need a host in the URL.
        return documented.replace(EXAMPLE_URL, f"file://localhost{repository}")

    def install(self, place):
        """Returns the interpreter of a new virtual environment with the wheel and its extra. It needs no network."""
        source = place / "source"
        shutil.copytree(PACKAGE, source / PACKAGE.relative_to(ROOT), ignore=GENERATED)
        commit_all(source)
        pip("wheel", "--no-build-isolation", "--wheel-dir", place, self.requirement(source))
        shutil.rmtree(source)
        venv.create(place / "venv", symlinks=True)
        python = place / "venv/bin/python"
        pip("--python", python, "install", *place.glob("coterie-*.whl"))
        (packages,) = place.glob("venv/lib/*/site-packages")
        self.assertTrue((packages / "coterie/py.typed").exists())
        for name in ["cryptography", "cffi"] + ["typing_extensions"] * (sys.version_info < (3, 11)):
            distribution = importlib.metadata.distribution(name)
            for top in {file.parts[0] for file in distribution.files} - {"..", "__pycache__"}:
                (packages / top).symlink_to(distribution.locate_file(top))
        return python

    def test_readme_programs_run_from_installed_wheel(self):
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        place = Path(directory.name)
        python = self.install(place)
        (place / "coterie-run").mkdir()
        shutil.copy(self.nodes.config, place / "coterie-run/config.csv")
        section = (PACKAGE / "README.md").read_text(encoding="utf-8").split("## First program")[1].split("\n## ")[0]
        programs = re.findall(r"```python\n(.*?)```", section, re.DOTALL)
        self.assertEqual(len(programs), 2)
        for program in programs:
            self.run_program(python, program, place)

    def run_program(self, python, program, place):
        output = place / "output.txt"
        with output.open("w") as file:
            command = [python, "-I", "-u", "-c", PRELUDE + program]
            process = subprocess.Popen(command, cwd=place, stdout=file, stderr=file)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        wait_until(lambda: "\n" in output.read_text(), "the first line")
        first_line = output.read_text()
        with self.join() as other:
            wait_until(lambda: f"{other.address} joined" in output.read_text(), f"a join after {first_line}")
            (member,) = other.view().with_tags({"role": "worker"})
        self.assertIn(str(member), first_line)
        # Python can miss a signal that arrives just before a blocking call, so the program must be idle.
        wait_until(lambda: f"{other.address} left" in output.read_text(), "the leave")
        process.send_signal(signal.SIGINT)
        process.wait(DEADLINE)
        self.assertEqual(self.end_of(member).what, "left")
