"""The page shows who leads each election, and each takeover."""

from __future__ import annotations

import json

from browser import d3, serve, wait
from page_checks import PageCase
from test_degraded import (
    P1,
    P2,
    RECORD_LABELS,
    S1,
    S2,
    S3,
    STUB,
    agreement,
    down,
    not_ready,
    problem,
    ready,
    report,
    seed_list,
    view,
)
from test_page import AXE


def leaders(*elections):
    """Builds an answer of `/v1/elections` from each election's name, address, incarnation, token and `name` tag."""
    keys = ("address", "incarnation", "token", "name")
    entries = [{"election": name, "leader": dict(zip(keys, rest, strict=True))} for name, *rest in elections]
    return {"elections": entries}


class ElectionsTest(PageCase):
    def visit(self, elections):
        """Opens the page of a stubbed node."""
        answers = {"/health": "ok", "/v1/view": view({}, {}), "/v1/orders": {"names": {}}, "/v1/elections": elections}
        answers["/v1/seeds"] = seed_list(ready(S1), ready(S2), ready(S3))
        source = f"{d3()}\nwindow.answers = {json.dumps(answers)};{STUB}"
        self.browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": source})
        self.browser.get(f"{self.enterContext(serve('integrations/src/ui'))}node.html")

    def answer(self, path, body):
        self.browser.execute_script("answers[arguments[0]] = arguments[1]", path, body)

    def test_killing_the_leader_shows_the_takeover(self):
        self.browser.get(self.start_up("--peers", "3", "--election", "scheduler"))
        self.expect("#elections", r"^Elections scheduler: p\d leads with fencing token \d+ 2 candidates wait$")
        first = self.browser.text("#elections button")
        self.browser.execute_script(RECORD_LABELS)
        self.browser.execute_script("document.querySelector('#elections button').click()")
        self.browser.all("#orders button[value=kill]")[0].click()
        self.expect("#elections .changed", rf"^scheduler: (?!{first})p\d leads .* took over from {first} at \d")
        label = f"{self.browser.text('#elections button')} leads scheduler"
        # A selected member is drawn with its plain name, so clear the selection.
        self.open_tab("events")
        script = "return labels.filter((label) => label.includes('leads'))"
        wait("only the new leader's label", lambda: self.browser.execute_script(script) == [label], deadline=5)
        self.browser.execute_script(AXE.read_text())
        self.assertEqual(self.browser.execute_async_script("axe.run().then(arguments[0])")["violations"], [])
        self.assertEqual(self.browser.get_log("browser"), [])
        self.assert_readable("takeover", tabs=["events"])

    def test_names_are_text_and_a_vacancy_is_shown(self):
        self.visit(leaders(("jobs", P1, 1, 20, "<img src=x>"), ("mail", P2, 2, 21, None)))
        leads = "leads with fencing token"
        self.expect("#elections", f"jobs: <img src=x> {leads} 20 mail: {P2} {leads} 21$")
        self.answer("/v1/elections", leaders(("mail", P2, 2, 21, None)))
        self.expect("#elections .changed", r"^jobs: no leader <img src=x> led until \d")
        self.assertEqual(self.browser.all("#elections img"), [])
        self.answer("/health", None)
        wait("the stale list to be hidden", lambda: not self.browser.all("#elections")[0].is_displayed())

    def test_leaders_and_owners_are_unconfirmed_without_a_quorum(self):
        self.visit(leaders(("jobs", P1, 1, 20, "p1")))
        owner = {"address": P1, "incarnation": 1, "candidacy": 1, "name": "p1", "owned": 4, "hanging": False}
        group = {"group": "mail", "epoch": 9, "shards": 4, "unowned": 0, "candidates": [owner]}
        self.answer("/v1/shard-groups", {"groups": [group]})
        self.browser.execute_script(RECORD_LABELS)
        script = "return labels.some((label) => label.includes('leads'))"
        # `None` stands for a peer that reaches no seed.
        for seeds in (seed_list(not_ready(S1), down(S2), down(S3), leader=None), None):
            self.answer("/v1/seeds", seed_list(ready(S1), ready(S2), down(S3)))
            self.expect("#elections", "jobs: p1 leads with fencing token 20$")
            self.expect("#shards", "mail: 4 shards p1: 4$")
            wait("the leader's label", lambda: self.browser.execute_script(script))
            self.answer("/v1/seeds", seeds)
            self.expect("#elections", "jobs: p1 is unconfirmed without a quorum$")
            self.expect("#shards", "mail: 4 shards; owners are unconfirmed without a quorum p1: 4$")
            wait("no leader's label", lambda: not self.browser.execute_script(script))
        self.answer("/health", None)
        sections = self.browser.all("#elections, #shards")
        wait("both lists to be hidden", lambda: not any(section.is_displayed() for section in sections))

    def test_stopped_unreachable_and_failing_work_is_not_shown_as_working(self):
        self.visit(leaders(("jobs", P1, 1, 20, "p1")))
        seeds = seed_list(ready(S1), ready(S2), ready(S3))
        self.answer("/v1/agreement", agreement())
        owner = {"address": P1, "incarnation": 1, "candidacy": 1, "name": "p1", "owned": 3, "unreachable": True}
        failing = {"address": P2, "incarnation": 2, "candidacy": 1, "name": "<img src=x>", "owned": 0, "failing": 2}
        group = {"group": "mail", "epoch": 9, "shards": 4, "unowned": 1, "failing_shards": [3]}
        self.answer("/v1/shard-groups", {"groups": [group | {"candidates": [owner, failing]}]})
        self.answer("/v1/seeds", seeds | {"unreachable": [P1], "stopped_elections": ["cron"]})
        self.browser.execute_script(RECORD_LABELS)
        self.answer("/v1/problems", report(problem("outage", "election cron has stopped", "election", "cron")))
        self.expect("#agreement", "^election cron has stopped$")
        self.expect("#elections", "cron: stopped, because its last .* jobs: p1 is first, but is unreachable$")
        self.expect("#shards", "1 without an owner; unreachable owner p1; failing shard 3; failing candidate <img")
        self.expect_tab("members", f"{P1} .* unreachable; its removal waits for its lease or pause tolerance {P2}")
        script = "return labels.length > 0 && !labels.some((label) => label.includes('leads'))"
        wait("no leader's label", lambda: self.browser.execute_script(script))
        self.assertEqual(self.browser.all("#shards img"), [])
        self.assert_readable("failures", tabs=["members"])

        candidates = [owner | {"owned": 4, "unreachable": False}, failing]
        lent = group | {"unowned": 0, "failing_shards": [], "candidates": candidates}
        self.answer("/v1/shard-groups", {"groups": [lent]})
        self.answer("/v1/seeds", seeds | {"unreachable": [P2]})
        self.answer("/v1/problems", report(problem("warning", f"member {P2} is unreachable", "member", P2)))
        self.expect("#agreement", f"^member {P2} is unreachable$")
        self.expect("#shards", "mail: 4 shards; failing candidate <img")
        self.assertEqual(self.headline_state(), "behind")
        self.expect("#elections", "^Elections jobs: p1 leads with fencing token 20$")

    def test_many_long_names_leave_room_for_the_panel(self):
        self.visit(leaders(*((f"{number:063}", P1, 1, 2**53 - 1, "n" * 200) for number in range(256))))
        wait("all elections", lambda: len(self.browser.all("#elections li")) == 256)
        self.assert_readable("many-elections", tabs=["members"])
