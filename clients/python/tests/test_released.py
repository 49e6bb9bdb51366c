"""A program written against a release works with the current nodes, on the released and the current client."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from test_member import ROOT, Nodes

# The options that the program of each release needs at the seeds.
SEED_OPTIONS = {"ca2e877": (), "5f91e979": ("--lease", "10s")}
RUNNER = Path(__file__).with_name("run_released.py")
DEADLINE_SECONDS = 120


class ReleasedTest(unittest.TestCase):
    def run_program(self, release, client):
        for is_secure in (False, True):
            with self.subTest(release=release, is_secure=is_secure):
                nodes = Nodes(seeds=3, is_closed=is_secure, seed_options=SEED_OPTIONS[release])
                self.addCleanup(nodes.stop)
                nodes.peer()
                seed_list = Path(nodes.directory.name) / "python-seeds.txt"
                seed_list.write_text("\n".join(nodes.seeds))
                token = [Path(nodes.directory.name) / "join.token"] if is_secure else []
                program = ROOT / "released" / release / "python_program.py"
                result = subprocess.run(
                    [sys.executable, RUNNER, program, seed_list, *token],
                    env={**os.environ, "PYTHONPATH": str(client)},
                    capture_output=True,
                    text=True,
                    timeout=DEADLINE_SECONDS,
                    check=False,
                )
                self.assertEqual(result.returncode, 0, result.stderr)
                self.assertEqual(result.stdout.strip(), str(client), "the program imported another client")

    def test_released_client_works_with_current_nodes(self):
        for release in SEED_OPTIONS:
            with tempfile.TemporaryDirectory() as client:
                shutil.unpack_archive(ROOT / "released" / release / "python-client.tar.gz", client)
                self.run_program(release, client)

    def test_current_client_runs_released_program(self):
        for release in SEED_OPTIONS:
            self.run_program(release, ROOT / "clients/python")
