"""The page shows the shard groups, their moves and their outages."""


from page_checks import PageCase

KILL = "fetch('/v1/orders', {method: 'POST', body: `kill ${arguments[0]}`})"


class ShardsTest(PageCase):
    def test_killed_candidates_move_their_shards_and_then_leave_none(self):
        self.browser.get(self.start_up("--peers", "3", "--shard-group", "jobs:12"))
        self.expect("#shards", r"jobs: 12 shards p\d: 4, p\d: 4, p\d: 4$")
        self.browser.execute_script(KILL, "p3")
        self.expect("#panel", r"(shards \d+, \d+ of jobs went to p[12] with token \d+ p3 died .*){2}")
        self.browser.picture("shards-moved")
        self.browser.execute_script(KILL, "p1 p2")
        self.expect("#agreement", "shard group jobs has 12 shards without an owner")
        self.assertEqual(self.headline_state(), "outage")
        self.assert_readable("shards-unowned", tabs=["events"])
