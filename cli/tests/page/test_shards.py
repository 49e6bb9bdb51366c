"""The page shows the shard groups, their moves and their outages."""

import subprocess
import tempfile

from page_checks import PageCase
from test_page import PROGRAM

KILL = "fetch('/v1/orders', {method: 'POST', body: `kill ${arguments[0]}`})"


class ShardsTest(PageCase):
    def test_killed_candidates_move_their_shards_and_then_leave_none(self):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        command = [PROGRAM, "up", "--dir", directory, "--peers", "3", "--shard-group", "jobs:12"]
        up = self.enterContext(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True))
        self.addCleanup(up.terminate)
        self.browser.get(next(line for line in up.stdout if line.startswith("web page: ")).split()[-1])
        self.expect("#shards", r"jobs: 12 shards p\d: 4, p\d: 4, p\d: 4$")
        self.browser.execute_script(KILL, "p3")
        self.expect("#panel", r"(shards \d+, \d+ of jobs went to p[12] with token \d+ p3 died .*){2}")
        self.browser.picture("shards-moved")
        self.browser.execute_script(KILL, "p1 p2")
        self.expect("#agreement", "shard group jobs has 12 shards without an owner")
        self.assertEqual(self.headline_state(), "outage")
        self.assert_readable("shards-unowned", tabs=["events"])
