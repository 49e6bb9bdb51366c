"""The full-width views and the history, of a real cluster."""

from __future__ import annotations

import json
import re
import urllib.request
from datetime import datetime

from browser import wait
from page_checks import PageCase
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.by import By
from selenium.webdriver.common.keys import Keys
from selenium.webdriver.support.select import Select
from test_page import LONG_TIMEOUTS

ROWS = "#content tbody"

# No lapse precedes the proof of an exit.
LONG_LEASE = ("--lease", "60s")

# Returns the colour of each cell in the first row of the map, and of each candidate by name.
COLOURS = """
const canvas = document.querySelector('#owners canvas');
const size = canvas.width / arguments[0];
const colourAt = (x) => `rgb(${canvas.getContext('2d').getImageData(x + 6, 6, 1, 1).data.slice(0, 3).join(', ')})`;
const swatches = [...document.querySelectorAll('.swatch')];
return [
  Array.from({ length: arguments[0] }, (_, shard) => colourAt(shard * size)),
  Object.fromEntries(swatches.map((it) => [it.parentElement.textContent, getComputedStyle(it).backgroundColor])),
];
"""

# Returns the time of each event in the panel that contains a text.
TIMES = """
return [...document.querySelectorAll('#panel li')].filter((item) => item.textContent.includes(arguments[0]))
  .map((item) => item.querySelector('time').title);
"""


def parse_time(text):
    """Parses an RFC 3339 time in UTC to the millisecond, as a browser does."""
    return datetime.fromisoformat(text[:23])


class ViewsCase(PageCase):
    """A test that starts its own nodes."""

    def start_seed(self, *options):
        [port] = self.programs.write_seed_list(1)
        self.http, self.nodes = f"127.0.0.1:{self.programs.port()}", {}
        self.programs.start_node("seed", "seed", port, "--http", self.http, *options, *LONG_TIMEOUTS)
        wait("the seed", lambda: self.get("seeds").get("leader"))

    def start_peer(self, name, zone, *options, state_of=None):
        port, tags = self.programs.port(), ("--tag", f"name={name}", "--tag", f"zone={zone}")
        options += ("--state-dir", f"state-{state_of or name}")
        self.nodes[name] = self.programs.start_node(name, "peer", port, *tags, *options, *LONG_TIMEOUTS)
        wait(f"{name} to join", lambda: self.get(f"members/127.0.0.1:{port}"))

    def kill_and_prove(self, name):
        """Kills a holder, and lets a peer in zone b prove its exit. Its death then ends its work before a lapse can."""
        self.nodes[name].kill()
        wait(f"the mark on {name}", lambda: self.get("seeds").get("unreachable"))
        self.start_peer(f"witness-{len(self.nodes)}", "b", state_of=name)

    def start_web(self, zone):
        """Starts `web-ZONE`, whose instance is unhealthy while the file `broken-ZONE` exists."""
        check = ["--health-check", f"web=cmd:test ! -e broken-{zone}", "--health-interval", "200ms"]
        self.start_peer(f"web-{zone}", zone, "--service", f"web:8000,meta.version={1 if zone == 'a' else 2}", *check)

    def get(self, path):
        """Returns the seed's answer, or an empty object after an error."""
        try:
            with urllib.request.urlopen(f"http://{self.http}/v1/{path}", timeout=20) as response:
                return json.load(response)
        except OSError:
            return {}

    def visit(self, path):
        self.browser.get(f"http://{self.http}/#/{path}")

    def press(self, *keys):
        ActionChains(self.browser).send_keys(*keys).perform()

    def focused(self):
        return self.browser.switch_to.active_element


class ViewsTest(ViewsCase):
    def test_lost_zone_is_visible_and_leads_to_the_evidence(self):
        self.start_seed()
        for zone in "abc":
            self.start_web(zone)
        self.visit("services")
        self.expect(ROWS, "^web 3 of 3 available$")
        Select(self.browser.find_element(By.NAME, "by")).select_by_visible_text("zone")
        self.expect("#content", "^zone=a 1 of 1 available .* zone=b 1 of 1 available .* zone=c 1 of 1 available")

        (self.programs.directory / "broken-b").touch()
        self.nodes["web-c"].kill()
        zones = "^zone=b 0 of 1 available, 1 unhealthy .* zone=c no instance, 1 lost .* zone=a 1 of 1 available"
        self.expect("#content", zones)
        self.assert_view_readable("zones")
        self.browser.all("#content td a")[0].click()
        self.expect("#summary", "^1 of 2 available, 1 unhealthy, 1 lost$")
        self.assertTrue(self.browser.current_url.endswith("#/services/web?by=tag.zone"))
        self.browser.refresh()
        self.expect("#content", zones)
        [reason] = [it["reason"] for it in self.get("services/web?healthy=false")["instances"]]
        self.expect(ROWS, f"web-b unhealthy {re.escape(reason)} ")
        self.expect("#history", rf'is unhealthy \("{re.escape(reason)}"\) web-b ')
        self.expect(".group:nth-child(2) tbody", r"web-c lost \d\d:\d\d:\d\d web-c died: .* evidence")
        self.assert_view_readable("service")

        self.browser.find_element(By.LINK_TEXT, "evidence").click()
        self.expect(".death", "^web-c died at epoch")
        self.browser.refresh()
        self.expect(".death", "^web-c died at epoch")
        self.browser.back()
        self.expect("#content", zones)
        self.expect_view("services/web?by=meta.version", "^version unknown .* version=2 0 of 1 .* version=1 1 of 1 ")

        # The instance that returns at the same address is no loss any more.
        self.nodes["web-c"].start()
        self.expect("#summary", "^2 of 3 available, 1 unhealthy$")

    def test_dead_member_keeps_its_row_and_its_page(self):
        self.start_seed(*LONG_LEASE)
        for zone in "ab":
            self.start_peer(f"host-{zone}", zone, "--service", "web:8000", "--campaign", "cron")
        self.visit("members?by=tag.zone")
        self.expect(ROWS, r"^host-a \S+ alive web leader of cron zone=a$")
        self.kill_and_prove("host-a")
        self.expect("#content", r"^zone=a 0 members, 1 lost .* died: its port refuses connections .* leader of cron")
        self.assert_view_readable("members")
        self.browser.find_element(By.LINK_TEXT, "host-a").click()
        self.browser.refresh()
        self.expect("#heading", "^Members host-a died: its port refuses connections")
        self.expect("#history li.died", "host-a died.* 4 related events: service web; election cron$")
        self.assert_view_readable("member")
        self.expect_view("", "^Services web: 1 of 1 available, 1 lost$", "#services")

    def test_keyboard_reaches_an_instance_and_keeps_its_focus(self):
        self.start_seed()
        for zone in "ab":
            self.start_web(zone)
        self.start_peer("db", "a", "--service", "db:5432")
        self.visit("")
        self.expect("#counters", "^3 members")
        self.press("2")
        self.expect(ROWS, "^db 1 of 1 available web 2 of 2 available$")
        self.press("/", "version=2 web")
        self.expect(ROWS, "^web 2 of 2 available$")
        self.press(Keys.TAB, Keys.TAB, Keys.ENTER)
        self.expect(ROWS, "web-a healthy .* web-b healthy")
        self.press(Keys.TAB * 4)
        link = self.focused()
        self.assertIn("web-b", link.find_element(By.XPATH, "ancestor::tr").text)

        # The unhealthy instance moves to the top.
        (self.programs.directory / "broken-b").touch()
        self.expect(ROWS, "web-b unhealthy .* web-a healthy")
        self.assertEqual(self.focused(), link)
        self.press(Keys.ENTER)
        self.expect("#heading", "^Services web web on web-b unhealthy")
        self.expect("#history", "is unhealthy .* web-b")
        self.assertNotIn("web-a", self.browser.text("#history"))

        self.browser.back()
        self.expect("#title", "^web$")
        self.assertIn("web-b", self.focused().find_element(By.XPATH, "ancestor::tr").text)
        self.browser.back()
        self.expect(ROWS, "^web 1 of 2 available")
        self.assertEqual(self.browser.find_element(By.NAME, "q").get_attribute("value"), "version=2 web")
        self.assertEqual(self.focused().text, "web")

    def test_service_and_election_that_ended_keep_their_pages(self):
        self.start_seed(*LONG_LEASE)
        self.start_peer("first", "a", "--campaign", "cron")
        self.visit("elections?by=tag.zone")
        self.expect("#content", r"^zone=a 1 of 1 with a confirmed leader .* cron first leads fencing token \d+")
        self.start_peer("second", "b", "--campaign", "cron", "--service", "web:8000")
        self.kill_and_prove("first")
        self.expect("#content", r"^zone=b .* cron second leads fencing token \d+")
        self.assert_view_readable("elections")
        self.browser.find_element(By.LINK_TEXT, "cron").click()
        self.expect("#history li", "second .* first died: .* evidence$")
        self.assert_view_readable("election")

        self.nodes["second"].terminate()
        self.expect("#summary", "^no leader$")
        self.browser.refresh()
        self.expect("#history", "second .* first died")
        self.expect_view("elections?q=cron", "see the history of cron")
        self.expect_view("services/web", "second removed ", ROWS)
        self.expect("#summary", "^no instance$")
        wait("the events of the instance", lambda: self.browser.all("#history .removed ~ .added"))

    def test_lapse_is_the_cause_of_a_takeover_from_a_paused_leader(self):
        self.start_seed("--pause-tolerance", "60s")
        self.start_peer("first", "a", "--campaign", "cron", "--lease", "4s")
        self.visit("elections/cron")
        self.expect("#summary", "first leads")
        self.start_peer("second", "b", "--campaign", "cron")
        self.expect("#view", "1 candidate waits")
        self.nodes["first"].pause()
        self.expect("#history li", "second .* first lost its campaigns and candidacies, because it had no lease")
        self.assert_view_readable("lapse")

    def test_map_shows_the_owners_and_a_shard_its_history(self):
        self.start_seed(*LONG_LEASE)
        self.start_peer("worker-a", "a", "--shard-group", "jobs:8,mail:16384")
        self.start_peer("worker-b", "b", "--shard-group", "jobs:8")
        self.visit("shard-groups")
        self.expect(ROWS, r"^jobs 8 shards (worker-.: 4 ){2}mail 16384 shards worker-a: 16384$")
        self.assert_view_readable("groups")
        self.browser.find_element(By.LINK_TEXT, "jobs").click()
        owners = [it["owner"]["name"] for it in self.get("shard-groups/jobs/owners")["owners"]]

        def is_drawn():
            cells, candidates = self.browser.execute_script(COLOURS, 8)
            return len(set(cells)) == 2 and cells == [candidates.get(owner) for owner in owners]

        wait("each shard in the colour of its owner", is_drawn)
        shard = owners.index("worker-b")
        self.browser.all("#owners canvas")[0].send_keys(Keys.HOME, Keys.ARROW_RIGHT * shard)
        self.expect("#owners", rf"^shard {shard}: worker-b, fencing token \d+")
        self.kill_and_prove("worker-b")
        self.expect("#owners", rf"^shard {shard}: worker-a, fencing token \d+")
        self.browser.refresh()
        self.expect("#history", f"^History of shard {shard} .*worker-a.* worker-b died: .* evidence .*worker-b")
        self.assert_view_readable("shard")

        self.expect_view("shard-groups/mail?shard=16383", r"^shard 16383: worker-a, fencing token \d+", "#owners")
        self.kill_and_prove("worker-a")
        self.expect("#owners", "^shard 16383 has no owner")
        self.expect("#summary", "^16384 shards, 16384 without an owner$")
        self.assert_view_readable("largest-group")

    def move_shards_without_a_new_view(self):
        """Moves shards to a new candidate of a present member, and returns the time that the page shows for it."""
        http = f"127.0.0.1:{self.programs.port()}"
        self.start_peer("first", "a", "--shard-group", "jobs:4")
        self.start_peer("second", "b", "--http", http)
        self.visit("")
        self.expect("#shards", "first: 4$")
        self.expect("#agreement", "^3 of 3 nodes")
        url = f"http://{http}/v1/shard-groups/jobs/candidates?shards=4&ttl=60s"
        self.enterContext(urllib.request.urlopen(urllib.request.Request(url, method="POST"), timeout=20))
        self.expect("#shards", "second: 2")
        self.expect("#panel li.healthy", "(?=.*jobs).*second")
        return parse_time(self.browser.all("#panel li.healthy time")[0].get_attribute("title"))

    def test_move_has_its_own_time_and_survives_a_reload(self):
        self.start_seed()
        shown = self.move_shards_without_a_new_view()
        self.assertEqual(shown, parse_time(self.get("history?shard_group=jobs")["events"][-1]["at"]))
        self.assertGreater(shown, parse_time(self.get("epochs")[0]["at"]))
        times = self.browser.execute_script(TIMES, "jobs")
        self.browser.refresh()
        wait("the same events", lambda: self.browser.execute_script(TIMES, "jobs") == times)
        self.assertEqual(self.browser.get_log("browser"), [])
