"""The page that a seed shows, in a real browser, of a real cluster.

`target/python/bin/pytest cli/tests/page`, after `cargo build`; wants Debian's packages `chromium`
and `chromium-driver`, `selenium`, and `axe-playwright-python`, of which only the rules for readable pages are used. With
SCREENSHOTS=DIR it leaves pictures there. `COTERIE_TESTED_PROGRAM` names another `coterie` program than the debug build.
"""

from __future__ import annotations

import contextlib
import importlib.util
import json
import os
import re
import signal
import subprocess
import tempfile
import unittest
import urllib.error
import urllib.request
from pathlib import Path

from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys

from browser import Browser, reserve_port, wait
from processes import PROGRAM

# With the default, a short stall causes an election or a false death. A kill is detected without a timeout.
LONG_TIMEOUTS = ("--network", "wan")

AXE = Path(importlib.util.find_spec("axe_playwright_python").submodule_search_locations[0]) / "axe.min.js"

# A thousand peers, each linked with two of those before it, and messages on their way between them.
CROWD = """
const [count, done] = arguments;
import('/page/drawing.js').then(({ Drawing }) => {
  const names = [...Array(1000).keys()].map(String);
  const peers = names.map((name) => ({ name, label: `p${name}`, state: 'well' }));
  const links = Object.fromEntries(names.map((name, place) => [name, [place >> 1, place >> 2].map(String)]));
  const drawing = new Drawing(document.querySelector('canvas'));
  let frames = 0;
  const next = (now) => {
    const flights = names.slice(0, 100).map((to, place) =>
      ({ from: String(place >> 1), to, part: (now % 1000) / 1000, kind: 'news' }));
    drawing.show({ peers, seeds: [], links, lit: new Set(), flights });
    frames += 1;
    if (frames < count) requestAnimationFrame(next);
    else done();
  };
  requestAnimationFrame(next);
});
"""


class PageTest(unittest.TestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        command = [PROGRAM, "up", "--dir", self.directory, *LONG_TIMEOUTS]
        self.up = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
        self.addCleanup(self.up.stdout.close)
        self.addCleanup(self.up.wait)
        self.addCleanup(self.up.terminate)
        begin = "web page: "
        self.address = next(line for line in self.up.stdout if line.startswith(begin)).removeprefix(begin).strip()
        self.browser = self.enterContext(Browser())
        # A request that the page sends too early leaves an error in the console.
        wait("six members with links", self.are_all_linked)
        self.first_term = self.term()
        self.browser.get(self.address)
        wait("six have joined", lambda: len(self.browser.all("#panel li.joined")) == 6)

    def ask(self, path):
        with urllib.request.urlopen(self.address + path) as answer:
            return json.load(answer)

    def are_all_linked(self):
        with contextlib.suppress(urllib.error.URLError):
            return sum(map(bool, self.ask("v1/overlay").values())) == len(self.ask("v1/members")) == 6

    def term(self):
        """Returns the term of the latest leader that a seed has logged."""
        logs = "".join(log.read_text() for log in self.directory.glob("outputfile_seed_*.txt"))
        return max(map(int, re.findall(r" LEADER .*term=(\d+)", logs)), default=0)

    def console(self):
        """Returns the console's entries, except the 503 that `/v1/overlay` must answer during a change of leader."""
        entries = self.browser.get_log("browser")
        others = [entry for entry in entries if not re.search(r"/v1/overlay - .* status of 503 ", entry["message"])]
        if others != entries:
            wait(f"a change of leader that explains {entries}", lambda: self.term() > self.first_term)
        return others

    def records(self):
        """All nodes of `up`."""
        return json.loads((self.directory / "cluster.json").read_text())

    def kill(self, name):
        """Kills the peer of that name; returns where it was."""
        address = next(member["address"] for member in self.ask("v1/members") if member["tags"]["name"] == name)
        os.kill(next(node["pid"] for node in self.records() if node["address"] == address), signal.SIGKILL)
        return address

    def start_peer(self, *arguments):
        """One that `up` does not know; returns its first line."""
        address = f"127.0.0.1:{reserve_port(self)}"
        command = [PROGRAM, "peer", address, "--config", self.directory / "config.csv", "--log-file", "none"]
        command.extend(["--state-dir", "none", *LONG_TIMEOUTS, *arguments])
        peer = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True)
        self.addCleanup(peer.stdout.close)
        self.addCleanup(peer.wait)
        self.addCleanup(peer.kill)
        return peer.stdout.readline()

    def test_a_death_is_seen_and_explained_and_the_past_is_still_there(self):
        browser = self.browser
        wait("all agree", lambda: "9 of 9 nodes agree" in browser.text("#agreement"))
        browser.picture("page")
        before = self.ask("v1/view")["epoch"]

        address = self.kill("p3")
        wait("the death is told", lambda: browser.all("#panel li.died"))
        self.assertIn("p3 died", browser.text("#panel li.died"))
        wait("it is of the last hour", lambda: "1 died" in browser.text("#counters"))
        wait("when it was", lambda: re.fullmatch(r"\d\d:\d\d:\d\d", browser.text("#panel li.died time")))
        evidence = f"v1/deaths/{self.ask('v1/deaths')[0]['incarnation']}"

        # Each request for the evidence queries all nodes again, and omits those that do not answer within 900 ms.
        def complete_evidence():
            answer = self.ask(evidence)
            return answer if len(answer["confirmed"]) == 8 else None

        def complete_explanation():
            browser.find_element(By.TAG_NAME, "body").send_keys("d")
            wait("how it was found", lambda: browser.all(".death"))
            return "8 nodes learned of it" in browser.text("#panel")

        death = wait("all other nodes have confirmed it", complete_evidence)
        wait("the page lists all other nodes", complete_explanation)
        told = browser.text("#panel")
        self.assertEqual(death["address"], address)
        self.assertIn(f"p3 died at epoch {death['epoch']}: its connection broke", told)
        rows = [row.text.split("\n") for row in browser.all(".death .rows > div")]
        names = self.ask("v1/orders")["names"]
        for found in death["seeds"]:
            self.assertIn([names[found["seed"]], found["finding"]], [row[:2] for row in rows])
        self.assertEqual(len(death["confirmed"]), 8, "everybody else was told")
        self.assertIn("8 nodes learned of it within", told)
        for juror in death["jurors"]:
            self.assertIn("dead" if juror["dead"] else "alive", [row[1] for row in rows])
        browser.picture("death")

        browser.find_element(By.TAG_NAME, "body").send_keys(Keys.ESCAPE, Keys.ARROW_LEFT)
        wait("the epoch before", lambda: browser.text("#epoch") == f"epoch {before}")
        self.assertTrue(browser.current_url.endswith(f"#epoch={before}"))
        browser.find_element(By.ID, "tab-members").click()
        self.assertIn(address, browser.text("#panel"))
        browser.find_element(By.ID, "live").click()
        self.assertNotIn(address, browser.text("#panel"))

        with Browser(dark=True) as colleague:
            colleague.get(f"{self.address}#epoch={before}")
            wait("the same epoch", lambda: colleague.text("#epoch") == f"epoch {before}")
            wait("as it was", lambda: len(colleague.all("#panel li.joined")) == 6)
            colleague.picture("past")
        self.assertEqual(self.console(), [], "the console is empty")
        self.assertEqual([url for url in browser.asked() if not url.startswith(self.address)], [])

    def test_orders_are_given_and_the_page_goes_on_when_its_seed_is_back(self):
        browser = self.browser

        def click(selector):
            # In one step: lists are drawn anew whenever something happens.
            browser.execute_script("document.querySelector(arguments[0]).click()", selector)

        def order(what):
            click(f"#orders [value={what}]")

        wait("orders are taken", lambda: browser.find_element(By.ID, "orders").is_displayed())
        browser.find_element(By.ID, "tab-members").click()
        click("#panel td button")
        name = browser.text("#picked")
        order("kill")
        browser.find_element(By.ID, "tab-events").click()
        wait("the death is told", lambda: f"{name} died" in browser.text("#panel li"))
        order("restart")
        wait("it is back", lambda: f"{name} joined" in browser.text("#panel li"))
        browser.picture("orders")
        browser.find_element(By.NAME, "words").send_keys("hello from the page", Keys.ENTER)
        logs = list(self.directory.glob("outputfile_peer_*.txt"))
        wait("it is said", lambda: any("hello from the page" in log.read_text() for log in logs))
        self.assertIn(f"{name} joined", browser.text("#panel li"), "and nothing else is done")

        own, other = (next(node for node in self.records() if node["role"] == "seed" and is_it(node["http"]))
                      for is_it in (lambda http: http in self.address, lambda http: http not in self.address))

        def tell(what):
            address = f"http://{other['http']}/v1/orders"
            urllib.request.urlopen(urllib.request.Request(address, f"{what} {own['address']}".encode())).close()

        # A node that stands still ends no connection.
        for end, begin in (("stop", "resume"), ("kill", "restart")):
            tell(end)
            wait("it says so", lambda: "no answer since" in browser.text("#agreement"))
            order("resume")
            wait("the order is lost", lambda: "does not answer" in browser.text("#outcome"))
            tell(begin)
            wait("it goes on", lambda: "9 of 9 nodes agree" in browser.text("#agreement"))

    def test_a_node_that_reaches_no_seed_does_not_say_that_all_agree(self):
        """It kept the last good answer, and a green light."""
        address = re.search(r"http=([\d.:]+)", self.start_peer("--http", "0"))[1]
        self.browser.get(f"http://{address}/")
        wait("all agree", lambda: "10 of 10 nodes agree" in self.browser.text("#agreement"))
        for node in self.records():
            if node["role"] == "seed":
                os.kill(node["pid"], signal.SIGKILL)
        wait("it says so", lambda: self.browser.text("#agreement") == "no seed answers")

    def test_everybody_can_read_it(self):
        browser = self.browser
        self.kill("p2")
        wait("the death is told", lambda: browser.all("#panel li.died"))
        browser.execute_script(AXE.read_text())
        for open_it in ("tab-events", "tab-members", "tab-seeds", None):
            if open_it:
                browser.find_element(By.ID, open_it).click()
            else:
                browser.find_element(By.TAG_NAME, "body").send_keys("d")
                wait("how it was found", lambda: browser.all(".death"))
            found = browser.execute_async_script("axe.run().then(arguments[0])")
            told = [(each["id"], each["nodes"][0]["html"]) for each in found["violations"]]
            self.assertEqual(told, [], open_it)

    def test_a_thousand_peers_are_drawn_smoothly(self):
        def script_seconds():
            metrics = self.browser.execute_cdp_cmd("Performance.getMetrics", {})["metrics"]
            return next(it["value"] for it in metrics if it["name"] == "ScriptDuration")

        # The thread's processor time does not depend on the machine's other work.
        self.browser.execute_cdp_cmd("Performance.enable", {"timeDomain": "threadTicks"})
        self.browser.set_script_timeout(120)
        frames, before = 30, script_seconds()
        self.browser.execute_async_script(CROWD, frames)
        each = (script_seconds() - before) / frames
        print(f"1,000 peers: {each * 1000:.1f} ms for each frame")
        self.assertTrue(0 < each < 1 / 30, each)

    def test_what_somebody_hides_in_a_tag_is_text(self):
        self.start_peer("--tag", "name=<img src=x onerror=alert(1)>")
        wait("it has joined", lambda: "<img src=x" in self.browser.text("#panel"))
        self.assertEqual(self.browser.all("#panel img"), [])

    def test_direction_mark_in_a_tag_is_escaped(self):
        self.start_peer("--tag", "name=a\u202eb")
        wait("the escaped tag", lambda: "a\\u202eb" in self.browser.text("#panel"))
        self.assertNotIn("\u202e", self.browser.execute_script("return document.body.textContent"))


if __name__ == "__main__":
    unittest.main()
