"""The full-width views with answers that a real cluster does not give on demand. No build is needed."""

from __future__ import annotations

import json

from browser import d3, serve, wait
from page_checks import PageCase
from selenium.webdriver.common.by import By
from test_degraded import P1, P2, S1, STUB, not_ready, ready, seed_list, view

AT = "2026-01-01T10:00:00.000000Z"

HOSTILE = "<img src=x>\u202e"
ESCAPED = r"<img src=x>\\u202e"

# An upper bound for the elements of the document, whatever the size of the cluster.
ELEMENTS_MAX = 5000


def history(*events, **changes):
    return {"starts": {"epoch": 1, "at": AT}, "gaps": [], "has_more": False, "events": events, **changes}


def event(epoch, kind, text, **fields):
    return {"epoch": epoch, "at": AT, "kind": kind, "text": text, "cause": {"kind": "other", "text": "why"}, **fields}


def instance(service, name, **fields):
    return {"service": service, "id": name, "port": 80, "health": "healthy", "draining": False, **fields}


def fleet():
    """Returns 100 members in 4 zones. Each has 50 instances of `web`, and 50 of 1,000 other services."""
    members = [
        {
            "address": f"10.0.0.{host}:6001",
            "incarnation": host,
            "tags": {"name": f"host-{host}", "zone": f"z{host % 4}"},
            "instances": [instance("web", f"web-{host}-{slot}") for slot in range(50)]
            + [instance(f"app-{host % 20 * 50 + slot}", f"app-{slot}") for slot in range(50)],
        }
        for host in range(1, 101)
    ]
    members[76]["instances"][33] |= {"health": "unhealthy", "reason": "ready: status 503"}
    return {"epoch": 100, "members": members}


class StubbedCase(PageCase):
    """A test of the page with a stubbed node."""

    def visit(self, path, answers):
        usual = {"/health": "ok", "error": "no seed answers", "/v1/orders": {"names": {}}, "/v1/ended": []}
        usual |= {"/v1/epochs": [], "/v1/view": view({}, {}), "/v1/seeds": seed_list(ready(S1, cluster_version=6))}
        # An object literal would drop the key `__proto__`.
        source = f"{d3()}\nwindow.answers = JSON.parse({json.dumps(json.dumps(usual | answers))});{STUB}"
        self.browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": source})
        self.browser.get(f"{self.enterContext(serve('integrations/src/ui'))}node.html#/{path}")

    def answer(self, path, body):
        self.browser.execute_script("answers[arguments[0]] = arguments[1]", path, body)

    def assert_bounded(self):
        self.assertLess(self.browser.execute_script("return document.querySelectorAll('*').length"), ELEMENTS_MAX)


class StubbedViewsTest(StubbedCase):
    def test_login_stays_text(self):
        self.visit("", {"/page/login": {"login": {"name": f"<img src=x>{'w' * 52}", "rights": "<img src=y>"}}})
        self.expect("#user", "^logged in as <img src=x>w+ · <img src=y>$")
        self.assertEqual(self.browser.all("img"), [])
        self.assert_view_readable("login-text")

    def test_rejected_token_is_shown_where_reads_need_none(self):
        self.visit("", {"/page/login": {"login": None, "is_rejected": True}})
        self.expect("#user", "^not logged in: the node rejected the token$")
        self.expect("#counters", "^2 members")

    def test_ten_thousand_instances_are_paged_grouped_and_found(self):
        events = [event(epoch, "instance_health", f"event {epoch}", health="healthy") for epoch in range(1, 1001)]
        self.visit("services", {"/v1/view": fleet(), "/v1/history?service=web": history(*events)})
        self.expect("#summary", "^1,001 services, 10,000 instances$")
        self.expect("#content tbody", "^web 4,999 of 5,000 available, 1 unhealthy host-77: ready: status 503 app-0 ")
        self.assert_bounded()
        self.browser.find_element(By.LINK_TEXT, "next").click()
        self.expect("#content", " app-99 5 of 5 .* 101–200 of 1,001 previous next")

        self.expect_view("services/web", "web-77-33.* status 503 .* 1–100 of 5,000 .* event 1000 .* 1–50 of 1,000")
        self.assert_bounded()
        self.expect_view("services/web?by=tag.name", "^name=host-77 49 of 50 available.* 1–20 of 100 ")
        self.assert_bounded()
        self.expect_view("services/web?by=tag.zone", "^zone=z1 1,249 of 1,250 available, 1 unhealthy")
        self.assert_view_readable("fleet")
        self.browser.find_element(By.LINK_TEXT, "show all 1,250").click()
        self.expect("#content", "^all groups zone=z1 .* 1–100 of 1,250 next History")
        self.browser.find_element(By.NAME, "q").send_keys("web-97-49")
        self.expect("#content tbody", r"^10.0.0.97:80 \(web-97-49\) host-97 healthy zone=z1$")
        self.expect(".group h3", "^zone=z1 1,249 of 1,250 available")
        self.expect_view("members", "host-100 .* and 47 more")
        self.assert_bounded()
        self.expect_tab("members", "host-100")
        self.assert_bounded()

    def test_users_text_stays_text(self):
        members = view({"name": HOSTILE, HOSTILE: HOSTILE, "__proto__": "x"}, {})
        labels = {"instance_tags": [HOSTILE], "metadata": {HOSTILE: HOSTILE}}
        name = f"../{HOSTILE}?#%"
        members["members"][0]["instances"] = [instance("web", name, health="unhealthy", reason=HOSTILE, **labels)]
        cause = {"kind": "died", "text": HOSTILE, "evidence": "javascript:alert(1)"}
        fields = {"member": {"address": P1, "incarnation": 1}, "instance": name, "service": "web"}
        told = event(9, HOSTILE, HOSTILE, cause=cause, claim=HOSTILE, actor={"text": f"key {HOSTILE}"}, **fields)
        answer = history(told, gaps=[{"epoch": 1, "at": AT, "text": HOSTILE}])
        paths = ("service=web", "since=1h", "limit=300")
        self.visit("services", {"/v1/view": members} | {f"/v1/history?{path}": answer for path in paths})

        def assert_text(selector, pattern):
            self.expect(selector, pattern)
            self.assertEqual(self.browser.all("img, a:not([href^='#'])"), [])
            self.assertNotIn("\u202e", self.browser.execute_script("return document.body.textContent + document.title"))

        assert_text("#content tbody", f"{ESCAPED}: {ESCAPED} {ESCAPED}$")
        self.expect_view("services/web?by=tag.constructor", "^no constructor ")
        self.expect_view("services/web?by=tag.__proto__", "^__proto__=x ")
        self.browser.all("#content td a")[0].click()
        assert_text("#content dl", f"Tags {ESCAPED} Metadata {ESCAPED}={ESCAPED} ")
        assert_text("#history", f"{ESCAPED} {ESCAPED} · by key {ESCAPED} · {ESCAPED} claims {ESCAPED} Gap .* {ESCAPED}")
        self.open_tab("events")
        assert_text("#panel", f"claims {ESCAPED}")
        for path in ("services/..", "shard-groups/%25", "constructor", "services/web/%E0"):
            self.expect_view(path, "^No such page$", "#title")

    def test_history_names_its_bounds_and_outlasts_the_seeds(self):
        newest = history(event(9, "future_kind", "something new"), has_more=True)
        earlier = history(event(2, "seed_removed", "a seed was removed", actor={"text": "10.0.0.9"}))
        until = AT.replace(":", "%3A")
        self.visit("history", {"/v1/history?": newest, f"/v1/history?until={until}": earlier})
        time = r"Jan \d+ \d\d:\d\d:\d\d"
        heads = f"^last 15 minutes .* 1 event from {time} to {time}, local time epoch time event cause"
        self.expect("#history", f"{heads} 9 {time} something new why earlier events$")
        self.browser.find_element(By.LINK_TEXT, "earlier events").click()
        self.expect("#history", r"a seed was removed why · by 10.0.0.9 The history starts at .*, epoch 1\.$")
        self.assert_view_readable("history")
        self.answer(f"/v1/history?until={until}", earlier | {"stale": True})
        self.expect("#history", "The newest events may be missing")
        self.answer(f"/v1/history?until={until}", None)
        self.expect("#history", "Cannot update the history: no seed answers .* a seed was removed")
        self.expect_view("services/web", "Cannot load the history: no seed answers$")

    def test_views_do_not_show_unconfirmed_state_as_healthy(self):
        members = view({}, {})
        members["members"][1]["instances"] = [instance("web", "web")]
        owner = {"address": P2, "incarnation": 2, "candidacy": 1, "name": None}
        group = {"group": "mail", "epoch": 9, "shards": 4, "unowned": 0, "candidates": [owner | {"owned": 4}]}
        answers = {"/v1/view": members, "/v1/shard-groups": {"groups": [group]}}
        answers["/v1/elections"] = {"elections": [{"election": "cron", "leader": owner | {"token": 7}}]}
        self.visit("elections/cron", answers)
        self.expect("#summary", f"^{P2} leads$")
        self.answer("/v1/seeds", seed_list(not_ready(S1, cluster_version=6), leader=None))
        self.expect("#summary", f"^{P2} is unconfirmed without a quorum$")
        self.expect_view("shard-groups/mail", "4 shards unconfirmed without a quorum$", "#content tbody")
        self.answer("/health", None)
        self.expect("#content", "^The present state is unknown while this node does not answer")
        self.expect_view("services", "^This may be out of date.* web 1 of 1 available")

    def test_held_key_requests_only_the_last_shard(self):
        group = {"group": "mail", "epoch": 9, "shards": 40, "unowned": 40, "candidates": []}
        owners = {"owners": [{"shard": shard, "owner": None} for shard in range(40)]}
        answers = {"/v1/shard-groups": {"groups": [group]}, "/v1/shard-groups/mail/owners": owners}
        self.visit("shard-groups/mail", answers)
        wait("the map", lambda: self.browser.all("#owners:not([hidden])"))
        self.browser.execute_script("""
            window.paths = new Set();
            const send = window.fetch;
            window.fetch = (path) => (path.includes('shard=') && paths.add(path), send(path));
            const canvas = document.querySelector('#owners canvas');
            for (let count = 0; count < 50; count++) {
              canvas.dispatchEvent(new KeyboardEvent('keydown', { key: 'ArrowRight' }));
            }
        """)
        self.expect("#history", "^History of shard 39 Cannot load")
        self.assertEqual(self.browser.execute_script("return [...paths]"), ["/v1/history?shard_group=mail&shard=39"])
