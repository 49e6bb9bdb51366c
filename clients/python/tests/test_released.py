"""A program written against release ca2e877 works with the current nodes, on the released and the current client."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from test_member import ROOT, Nodes

RELEASED = ROOT / "released/ca2e877"
RUNNER = Path(__file__).with_name("run_released.py")
DEADLINE_SECONDS = 120


class ReleasedTest(unittest.TestCase):
    def run_program(self, client):
        for is_secure in (False, True):
            with self.subTest(is_secure=is_secure):
                nodes = Nodes(seeds=3, is_closed=is_secure)
                self.addCleanup(nodes.stop)
                nodes.peer()
                seed_list = Path(nodes.directory.name) / "python-seeds.txt"
                seed_list.write_text("\n".join(nodes.seeds))
                token = [Path(nodes.directory.name) / "join.token"] if is_secure else []
                result = subprocess.run(
                    [sys.executable, RUNNER, RELEASED / "python_program.py", seed_list, *token],
                    env={**os.environ, "PYTHONPATH": str(client)},
                    capture_output=True,
                    text=True,
                    timeout=DEADLINE_SECONDS,
                    check=False,
                )
                self.assertEqual(result.returncode, 0, result.stderr)
                self.assertEqual(result.stdout.strip(), str(client), "the program imported another client")

    def test_released_client_works_with_current_nodes(self):
        with tempfile.TemporaryDirectory() as client:
            shutil.unpack_archive(RELEASED / "python-client.tar.gz", client)
            self.run_program(client)

    def test_current_client_runs_released_program(self):
        self.run_program(ROOT / "clients/python")
