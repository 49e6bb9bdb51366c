"""The history groups events under their cause, and has a time range. The node is a stub."""

from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from test_degraded import P2, view
from test_views_stubbed import AT, StubbedCase, event, history

MEMBER = {"address": P2, "incarnation": 2}


def change(epoch, kind):
    """Returns a change of `MEMBER`, and its effect on an instance."""
    cause = {"kind": kind, "text": kind, "member": MEMBER}
    effect = event(epoch, "instance_health", f"effect {epoch}", service="web", health="unhealthy", cause=cause)
    return [event(epoch, f"member_{kind}", kind, member=MEMBER), effect]


class HistoryTest(StubbedCase):
    def epochs(self):
        return [int(it.text) for it in self.browser.all(".events > li > span")]

    def test_lost_host_is_one_row_that_stays_expanded(self):
        events = [*change(5, "unreachable"), *change(6, "reachable"), *change(7, "unreachable"), *change(8, "died")]
        answers = {"/v1/view": view({}), "/v1/ended": [MEMBER | {"epoch": 8, "how": "died", "certainty": "silent"}]}
        self.visit("history", answers | {f"/v1/history?{query}": history(*events) for query in ("", "limit=300")})
        self.expect("#history li", "died why 3 related events: service web$")
        self.assertEqual(self.epochs(), [8, 6, 5])
        self.browser.all("#history summary")[0].send_keys(Keys.ENTER)
        self.answer("/v1/history?", history(*events, event(9, "backup_saved", "newer")))
        self.expect(".events", "^9 .* newer .* service web .* unreachable .* effect 7 .* effect 8 6 ")
        self.assertEqual(self.browser.switch_to.active_element.tag_name, "summary")
        self.assert_view_readable("consequences")
        self.expect_view("history?q=reachable", "effect 7 .* effect 6 .* effect 5")
        self.expect_tab("events", f"{P2} stopped answering explain 3 related events: service web .* effect 8 6 ")
        self.browser.all("#panel summary")[0].send_keys(Keys.SPACE)
        self.expect("#panel li.died", "service web$")

    def test_effects_of_a_lost_quorum_are_grouped_across_epochs(self):
        def effect(epoch, start):
            cause = {"kind": "quorum_lost", "text": "no quorum", "from": start}
            return event(epoch, "leader_changed", "no leader", election="cron", cause=cause)

        outage = event(5, "quorum_lost", "the quorum was lost", **{"from": AT})
        events = (effect(2, "2025-01-01T00:00:00Z"), effect(3, AT), event(4, "any", "recovery"), outage, effect(7, AT))
        self.visit("history", {"/v1/history?": history(*events)})
        self.expect("#history li.unhealthy", "the quorum was lost why 2 related events: election cron$")
        self.assertEqual(self.epochs(), [4, 5, 2])

    def test_time_range_is_kept_in_the_url(self):
        old, new = event(1, "any", "old"), event(2, "any", "new")
        self.visit("history", {"/v1/history?": history(old, new), "/v1/history?since=1h": history(new)})
        self.expect(".range", "2 events from")
        self.browser.find_element(By.LINK_TEXT, "last hour").click()
        self.browser.refresh()
        self.expect(".range b", "^last hour$")
        self.assertEqual(self.epochs(), [2])
