"""A program written against a release works with the current nodes, on the released and the current client."""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from contextlib import ExitStack
from pathlib import Path

from test_member import ROOT, Nodes, first

import coterie

# The options that the program of each release needs at the seeds.
SEED_OPTIONS = {
    "ca2e877": (),
    "5f91e979": ("--lease", "10s"),
    "fcc609fa": ("--lease", "10s"),
    "f8074e71": (),
    "e5bb60ff": (),
}
RUNNER = Path(__file__).with_name("run_released.py")
DEADLINE_SECONDS = 120


class ReleasedTest(unittest.TestCase):
    def run_program(self, release, client):
        for is_secure in (False, True):
            with self.subTest(release=release, is_secure=is_secure), ExitStack() as stack:
                nodes = Nodes(seeds=3, is_closed=is_secure, seed_options=SEED_OPTIONS[release])
                stack.callback(nodes.stop)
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

    def run_with_scoped_token(self, release, *program):
        nodes = Nodes(seeds=3, is_closed=True)
        self.addCleanup(nodes.stop)
        token = nodes.sign("--service web --election jobs --tag team=a --allow-tag role")
        watcher = coterie.join(seeds=nodes.seeds, token=nodes.token, timeout=DEADLINE_SECONDS)
        with watcher, tempfile.TemporaryDirectory() as client:
            changes = watcher.changes()
            shutil.unpack_archive(ROOT / "released" / release / "python-client.tar.gz", client)
            result = subprocess.run(
                [sys.executable, *program, token, *nodes.seeds],
                env={**os.environ, "PYTHONPATH": client},
                cwd=client,
                capture_output=True,
                text=True,
                timeout=DEADLINE_SECONDS,
                check=False,
            )
            self.assertEqual(result.returncode, 0, result.stderr)
            joined = first(changes, what="joined")
        self.assertEqual(joined.view.tags[joined.member.address], {"team": "a"})
        outcomes = json.loads(result.stdout)
        self.assertTrue(outcomes.pop("client").startswith(client), "the program imported another client")
        return outcomes

    def test_scope_binds_released_client_without_repeated_requests(self):
        outcomes = self.run_with_scoped_token("5f91e979", RUNNER.with_name("released_scoped_member.py"))
        expected = {
            "first_tags": {"team": "a"},
            "with_fixed_tag": None,
            "without_fixed_tag": "the token fixes the tag team=a, so it cannot be changed or removed",
            "tags": {"team": "a", "role": "x"},
            # This client takes the update's sequence number in the catalog as a success.
            "service": None,
            "services": {"web": False},
            "campaign": "the token does not allow election cron; it allows jobs",
            "leads": True,
            "repeated": [],
        }
        self.assertEqual(outcomes, expected)
