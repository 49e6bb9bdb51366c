"""A program written against a release works with the current nodes and the current client."""

import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from contextlib import ExitStack
from pathlib import Path

from nodes import ROOT, Nodes
from support import first

import coterie

# The options that the program of each release needs at the seeds. That of 5f91e979 uses the superseded calls.
SEED_OPTIONS = {
    "ca2e877": (),
    "fcc609fa": ("--lease", "10s"),
    "f8074e71": (),
    "e5bb60ff": (),
}
DEADLINE_SECONDS = 120


class ReleasedTest(unittest.TestCase):
    def run_program(self, release, client):
        for is_secure in (False, True):
            with self.subTest(release=release, is_secure=is_secure), ExitStack() as stack:
                nodes = Nodes(seeds=3, is_secure=is_secure, seed_options=SEED_OPTIONS[release])
                stack.callback(nodes.stop)
                nodes.peer()
                seed_list = Path(nodes.directory.name) / "python-seeds.txt"
                seed_list.write_text("\n".join(nodes.seeds))
                token = [Path(nodes.directory.name) / "join.token"] if is_secure else []
                program = ROOT / "released" / release / "python_program.py"
                result = subprocess.run(
                    [sys.executable, program, seed_list, *token],
                    env={**os.environ, "PYTHONPATH": str(client)},
                    capture_output=True,
                    text=True,
                    timeout=DEADLINE_SECONDS,
                    check=False,
                )
                self.assertEqual(result.returncode, 0, result.stderr)
                self.assertEqual(result.stdout.strip(), str(client), "the program imported another client")

    def test_current_client_runs_released_program(self):
        for release in SEED_OPTIONS:
            self.run_program(release, ROOT / "clients/python")

    def test_scope_gives_first_released_client_its_fixed_tags(self):
        """That client uses only the basic protocol."""
        nodes = Nodes(seeds=3, is_secure=True)
        self.addCleanup(nodes.stop)
        token = nodes.sign("--service web --election jobs --tag team=a --allow-tag role")
        program = (
            "import coterie, sys\n"
            "with coterie.join(seeds=sys.argv[2:], token=sys.argv[1], timeout=30):\n"
            "    print(coterie.__file__)"
        )
        watcher = coterie.join(seeds=nodes.seeds, token=nodes.token, timeout=DEADLINE_SECONDS)
        with watcher, tempfile.TemporaryDirectory() as client:
            changes = watcher.changes()
            shutil.unpack_archive(ROOT / "released/ca2e877/python-client.tar.gz", client)
            command = [sys.executable, "-c", program, token, *nodes.seeds]
            output = subprocess.check_output(command, cwd=client, text=True, timeout=DEADLINE_SECONDS)
            joined = first(changes, what="joined")
        self.assertEqual(joined.view.tags[joined.member.address], {"team": "a"})
        self.assertTrue(output.startswith(client), "the program imported another client")
