"""The page shows the shard groups, their moves and their outages."""


from page_checks import PageCase

KILL = "fetch('/v1/orders', {method: 'POST', body: `kill ${arguments[0]}`})"


class ShardsTest(PageCase):
    def test_killed_candidates_move_their_shards_and_then_leave_none(self):
        self.browser.get(self.start_up("--peers", "3", "--shard-group", "jobs:12"))
        self.expect("#shards", r"jobs: 12 shards p\d: 4, p\d: 4, p\d: 4$")
        self.browser.execute_script(KILL, "p3")
        self.expect("#panel li.died", "p3 died: its port refuses connections .* 2 related events: shard group jobs$")
        self.browser.all("#panel li.died summary")[0].click()
        self.expect("#panel li.died", r"(shards \d+, \d+ of jobs went to p[12] with fencing token \d+.*){2}")
        self.browser.picture("shards-moved")
        self.browser.execute_script(KILL, "p1 p2")
        self.expect("#agreement", "shard group jobs has shards without an owner")
        self.assertEqual(self.headline_state(), "outage")
        self.assert_readable("shards-unowned", tabs=["events"])
