"""The views of members and seeds, the reasons of drains, and waiting candidates. The node is a stub."""

from selenium.webdriver.common.by import By
from test_degraded import P1, P2, S1, S2, S3, down, not_ready, ready, seed_list, view
from test_views_stubbed import AT, ESCAPED, HOSTILE, StubbedCase, instance


class NodesTest(StubbedCase):
    def test_keys_open_every_view(self):
        self.visit("", {})
        titles = ("Services", "Elections", "Shard groups", "History", "Members", "Seeds", "Problems")
        for key, title in enumerate(titles, 2):
            self.browser.all("body")[0].send_keys(str(key))
            self.expect("#title", f"^{title}$")

    def test_dead_seed_comes_first_and_is_marked(self):
        log = {"applied": 20, "last": 21}
        self.visit("seeds", {"/v1/seeds": seed_list(ready(S1, **log), ready(S2, **log), down(S3))})
        self.expect("#summary .degraded", "^2 of 3 ready$")
        self.expect("#content tbody", f"^{S3} does not answer: .* {S1} leader term 2, 20 of 21 applied 1 session {S2}")
        self.expect("#content .unhealthy", "^does not answer")
        self.assert_view_readable("seeds")
        self.browser.find_element(By.LINK_TEXT, S2).click()
        self.expect("#content dl", f"^Leader {S1} Raft log term 2")
        self.assert_view_readable("seed")
        self.open_tab("seeds")
        self.expect("#panel .unhealthy", "^does not answer")

    def test_members_are_unconfirmed_without_a_quorum(self):
        self.visit("members", {"/v1/seeds": seed_list(not_ready(S1), leader=None)})
        self.expect("#content td .degraded", "^unconfirmed without a quorum$")
        self.expect_view("members/[::1]:6001", "^not a member$", "#summary")
        self.expect_view("members/..", "^No such page$", "#title")

    def test_drain_shows_its_reason_in_every_view(self):
        members = view({}, {})
        members["members"][0] |= {"draining": True, "instances": [instance("web", "web", draining=True)]}
        seeds = seed_list(ready(S1)) | {"drains": {P1: {"since": AT, "reason": HOSTILE, "text": ""}}}
        self.visit("", {"/v1/view": members, "/v1/seeds": seeds})
        self.expect_tab("members", f"draining: {ESCAPED}")
        for path in ("members", f"members/{P1}", "services", "services/web", f"services/web/{P1}/web"):
            self.expect_view(path, f"draining: {ESCAPED}", "#view")

    def test_elections_show_their_programs(self):
        leader = {"address": P1, "incarnation": 1, "token": 7, "program": {"name": "db-7", "address": "db:5432"}}
        queue = {"count": 1, "waiting": [P2], "candidates": [{"address": P2, "program": {"name": "db-8"}}]}
        seeds = seed_list(ready(S1)) | {"candidates": {"cron": queue}}
        answers = {"/v1/view": view({"name": "p1"}, {"name": "p2"}), "/v1/seeds": seeds}
        self.visit("", answers | {"/v1/elections": {"elections": [{"election": "cron", "leader": leader}]}})
        self.expect("#elections", "cron: db-7 on ")
        self.expect_view("elections", "db-7 on p1 leads .* db-8 on p2")
        self.expect_view("elections/cron", "db-7 at db:5432")

    def test_elections_show_the_waiting_candidates(self):
        leader = {"address": P1, "incarnation": 1, "token": 7}
        queues = {"cron": {"count": 9, "waiting": [P2]}, "solo": {"count": 0, "waiting": []}}
        answers = {"/v1/view": view({}, {"name": "p2"}), "/v1/seeds": seed_list(ready(S1)) | {"candidates": queues}}
        self.visit("", answers | {"/v1/elections": {"elections": [{"election": n, "leader": leader} for n in queues]}})
        self.expect("#elections", "cron: .* 9 candidates wait solo: .* no candidate waits$")
        for path in ("elections", "elections/cron"):
            self.expect_view(path, "9 candidates wait: p2 and 8 more")
