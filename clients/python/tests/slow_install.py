"""The package installs outside the checkout as the manual says, and then runs the README's first programs.

`.ci/full wheel` runs these tests, because each compiles the package. They need Git, Rust and maturin.
"""

import json
import os
import re
import subprocess
import tempfile
import venv
from pathlib import Path

from nodes import ROOT
from readme import GUIDE, README, FirstProgramTest

EXAMPLE_URL = "https://example.com/coterie.git"
BUILD_SECONDS = 1800
# These tests check the files and the metadata, so they save the time of the optimization.
ENVIRONMENT = {
    **{name: value for name, value in os.environ.items() if name != "PYTHONPATH"},
    "CARGO_TARGET_DIR": str(ROOT / "target/python-build"),
    "MATURIN_PEP517_ARGS": "--profile dev",
    "PIP_DISABLE_PIP_VERSION_CHECK": "1",
}
DESCRIBE = """
import coterie, importlib.metadata as metadata, json
print(json.dumps({
    "path": coterie.__file__,
    "files": {str(file): str(file.locate()) for file in metadata.files("coterie")},
    "tag": metadata.distribution("coterie").read_text("WHEEL").split("Tag: ")[1],
    "requires": metadata.requires("coterie"),
    "installed": sorted({it.name for it in metadata.distributions()} - {"pip", "setuptools"}),
}))
"""


class InstallTest(FirstProgramTest):
    def setUp(self):
        super().setUp()
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.place = Path(directory.name)
        venv.create(self.place / "venv", symlinks=True, with_pip=True)
        self.python = self.place / "venv/bin/python"

    def run_outside(self, *command):
        options = {"capture_output": True, "text": True, "timeout": BUILD_SECONDS}
        done = subprocess.run(command, cwd=self.place, env=ENVIRONMENT, **options)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def assert_complete(self):
        package = json.loads(self.run_outside(self.python, "-I", "-c", DESCRIBE))
        self.assertTrue(package["path"].startswith(str(self.place)), package["path"])
        self.assertEqual((package["installed"], package["requires"]), (["coterie"], None))
        self.assertRegex(package["tag"], "^cp310-abi3-")
        self.assertIn("coterie/py.typed", package["files"])
        self.assertTrue([name for name in package["files"] if name.endswith(".pyi")], "the native module has no types")
        licences = [Path(path).read_text() for name, path in package["files"].items() if "/licenses/" in name]
        self.assertIn((ROOT / "LICENSE").read_text(), licences)
        self.assert_first_programs_run(self.python, "-I")

    def test_wheel_installs_without_an_index(self):
        options = ("--locked", "--profile", "dev", "--out", self.place)
        subprocess.run(["maturin", "build", *options], cwd=README.parent, env=ENVIRONMENT, check=True)
        (wheel,) = self.place.glob("coterie-*.whl")
        self.run_outside(self.python, "-m", "pip", "install", "--no-index", wheel)
        self.assert_complete()

    def test_documented_command_installs_the_last_commit_from_git(self):
        pages = [path.read_text(encoding="utf-8") for path in (README, GUIDE)]
        (documented,) = {re.search(r"^pip install '(.* @ git\+.*)'$", page, re.MULTILINE)[1] for page in pages}
        self.assertIn(EXAMPLE_URL, documented)
        # Older versions of pip need a host in the URL.
        self.run_outside(self.python, "-m", "pip", "install", documented.replace(EXAMPLE_URL, f"file://localhost{ROOT}"))
        self.assert_complete()
