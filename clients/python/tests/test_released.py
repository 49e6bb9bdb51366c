"""A program written against the last release works with the current nodes and the current package."""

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

DEADLINE_SECONDS = 120


class ReleasedTest(unittest.TestCase):
    def test_current_package_runs_released_program(self):
        client = ROOT / "clients/python"
        for is_secure in (False, True):
            with self.subTest(is_secure=is_secure), ExitStack() as stack:
                nodes = Nodes(seeds=3, is_secure=is_secure, seed_options=("--lease", "10s"))
                stack.callback(nodes.stop)
                nodes.peer()
                seed_list = Path(nodes.directory.name) / "python-seeds.txt"
                seed_list.write_text("\n".join(nodes.seeds))
                token = [Path(nodes.directory.name) / "join.token"] if is_secure else []
                program = ROOT / "testing/released/64252871/python_program.py"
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

    def test_scope_gives_independent_json_client_its_fixed_tags(self):
        """That client has its own TLS, and uses only the JSON protocol."""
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
            shutil.unpack_archive(ROOT / "testing/released/independent-json-client.tar.gz", client)
            command = [sys.executable, "-c", program, token, *nodes.seeds]
            output = subprocess.check_output(command, cwd=client, text=True, timeout=DEADLINE_SECONDS)
            joined = first(changes, what="joined")
        self.assertEqual(joined.view.tags[joined.member.address], {"team": "a"})
        self.assertTrue(output.startswith(client), "the program imported another client")
