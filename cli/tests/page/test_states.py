"""The whole page in states to which a real cluster comes seldom or late: its node is made here, and tells what is to be seen.

The page is read from the tree: no build is needed.
"""

from __future__ import annotations

import json
import unittest

from browser import Browser, d3, serve, wait
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

NODE = """
const told = TOLD;
window.EventSource = class extends EventTarget {
  constructor() {
    super();
    setTimeout(() => {
      this.onopen();
      const data = JSON.stringify(told.view);
      if (told.view) this.dispatchEvent(new MessageEvent('view', { data }));
    });
  }
  close() {}
};
window.fetch = async (path) => {
  const said = told[path.replace('/v1/', '')];
  return { ok: said !== undefined, json: async () => said ?? { detail: 'this node has no view of the members' } };
};
"""


def member(number):
    """p7, at 10.0.0.7:6001."""
    address = f"10.0.{number // 250}.{number % 250 + 1}:6001"
    return {"address": address, "incarnation": number + 1, "tags": {"name": f"p{number}"}}


def seeds(*are_well):
    status = {"epoch": 14, "members": 9, "sessions": 3, "term": 2, "health_score": 1, "behind_seconds": 0}
    status["health_warnings"] = []
    has_quorum = sum(are_well) * 2 > len(are_well)
    status |= {"leader": "10.1.0.1:5011"} if has_quorum else {"leader": None, "behind_seconds": 7.5}
    told = [
        {"seed": f"10.1.0.{number}:5011", "votes": True, "status": status if is_well else None, "error": "refused"}
        for number, is_well in enumerate(are_well, 1)
    ]
    return {"leader": status["leader"], "suspected": [], "seeds": told}


class StatesTest(unittest.TestCase):
    def open(self, **told):
        """The page of a node that tells this."""
        usual = {"/health": "ok", "orders": {"taken": False, "names": {}}, "epochs": [], "ended": [], "overlay": {}, "seeds": seeds(True, True, True)}
        usual["problems"] = {"problems": []}
        node = NODE.replace("TOLD", json.dumps({**usual, **told}))
        browser = self.enterContext(Browser())
        browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": f"{d3()}\n{node}"})
        browser.get(f"{self.enterContext(serve('integrations/src/ui'))}node.html")
        return browser

    def test_a_cluster_without_members_says_how_to_begin(self):
        told = seeds(True, True, True)
        told["seeds"][0]["status"].update(members=0, epoch=0)
        browser = self.open(seeds=told)
        wait("it says so", lambda: browser.text("#agreement") == "waiting for the first member")
        self.assertIn("peer 10.0.0.7 6001", browser.text("#notice"))

    def test_a_node_that_knows_nobody_yet_does_not_say_that_nobody_is_there(self):
        browser = self.open()
        wait("it says so", lambda: browser.text("#agreement") == "unknown: this node has no view of the members")
        self.assertEqual(browser.text("#notice"), "This node has no view of the members yet.")

    def test_where_most_seeds_are_gone_the_first_line_says_what_that_means(self):
        view = {"epoch": 14, "members": [member(1)]}
        said = "2 of 3 seeds do not answer: this node cannot reach a quorum"
        problem = {"severity": "outage", "subject": "cluster", "names": [], "summary": said}
        browser = self.open(view=view, seeds=seeds(True, False, False), problems={"problems": [problem]})
        wait("it says so", lambda: browser.text("#agreement") == said)

    def test_who_is_behind_is_named(self):
        late = [{"address": member(7)["address"], "epoch": 12}, {"address": member(8)["address"], "epoch": None}]
        view = {"epoch": 14, "members": [member(number) for number in range(1, 10)]}
        browser = self.open(view=view, agreement={"epoch": 14, "nodes": 12, "behind": late, "degraded": {member(3)["address"]: 4}})
        said = "10 of 12 nodes agree; p7 has an older member list, p8 is not connected"
        wait("it says so", lambda: browser.text("#agreement") == said)
        browser.find_element(By.ID, "tab-members").click()
        states = [row.text.split()[-1] for row in browser.all("tbody tr")]
        self.assertEqual(states[6:8], ["12", "session"])
        self.assertIn("degraded: ", browser.all("tbody tr")[2].text)

    def test_of_three_hundred_one_is_found(self):
        members = [member(number) for number in range(301)]
        links = {member(number)["address"]: [member(number // 2)["address"], member(number // 3)["address"]]
                 for number in range(1, 301)}
        agreement = {"epoch": 301, "nodes": 304, "behind": [], "degraded": {}}
        browser = self.open(view={"epoch": 301, "members": members}, agreement=agreement, overlay=links)
        wait("all are there", lambda: "304 of 304" in browser.text("#agreement"))
        browser.find_element(By.ID, "tab-members").click()
        self.assertIn("1 more", browser.text("#panel"))
        browser.picture("many")
        browser.find_element(By.CSS_SELECTOR, ".search input").send_keys("p299")
        wait("one is left", lambda: len(browser.all("tbody tr")) == 1)
        self.assertIn("name=p299", browser.text("tbody tr"))

    def test_keys_are_told(self):
        browser = self.open()
        browser.find_element(By.TAG_NAME, "body").send_keys("?")
        wait("the keys", lambda: "explain the latest death" in browser.text("#help[open]"))
        browser.switch_to.active_element.send_keys(Keys.ESCAPE)
        wait("they are gone", lambda: not browser.all("#help[open]"))


if __name__ == "__main__":
    unittest.main()
