"""The page shows each member's services, their health and its drain state."""

from __future__ import annotations

import json

from browser import d3, serve, wait
from page_checks import PageCase
from processes import PROGRAM, run
from programs import request
from test_degraded import P1, P2, S1, S2, S3, STUB, problem, ready, report, seed_list, view
from test_page import AXE
from test_views_stubbed import instance


class ServicesTest(PageCase):
    def visit_peer(self, *options):
        """Starts a seed and a peer, opens the peer's page, and returns its cluster port and HTTP port."""
        [seed], peer, http = self.programs.write_seed_list(1), self.programs.port(), self.programs.port()
        self.programs.start_node("seed", "seed", seed)
        self.programs.start_node("peer", "peer", peer, "--http", http, *options)
        wait("the peer", lambda: run(PROGRAM, "peer", "--check", f"127.0.0.1:{peer}", check=False).returncode == 0)
        self.browser.get(f"http://127.0.0.1:{http}/")
        return peer, http

    def test_health_and_drain_state_follow_a_real_peer(self):
        services = ["--service", "web:8000", "--service", "admin:9000"]
        check = ["--health-check", "web=cmd:test ! -e broken", "--health-interval", "1s"]
        peer, http = self.visit_peer(*services, *check)
        self.open_tab("members")
        self.expect("td.services", "^admin:9000 healthy web:8000 healthy$")
        self.expect("#agreement", "^2 of 2 nodes agree, no problems$")
        self.expect_view("services", "admin 1 of 1 available web 1 of 1 available$")
        self.assert_view_readable("services-healthy")
        (self.programs.directory / "broken").touch()
        self.expect("#agreement", "^service web has no available instance$")
        self.assertEqual(self.headline_state(), "outage")
        self.expect_view("services", "web 0 of 1 available, 1 unhealthy .* admin 1 of 1 available$")
        self.assert_view_readable("services-outage")
        self.expect_view("services/web", f"^127.0.0.1:8000 127.0.0.1:{peer} unhealthy", "#content tbody")
        self.expect_view("services/admin", f"^127.0.0.1:9000 127.0.0.1:{peer} healthy$", "#content tbody")
        self.open_tab("events")
        self.expect("#panel li.unhealthy", f"web instance at 127.0.0.1:8000 is unhealthy .* 127.0.0.1:{peer}")
        self.assert_readable("services-outage", tabs=["events"])
        self.open_tab("members")
        self.expect("td.services", "^admin:9000 healthy web:8000 unhealthy$")
        request(http, "PUT", "/v1/drain").ok()
        self.expect("td.services", "^draining admin:9000 healthy web:8000 unhealthy$")
        self.browser.execute_script(AXE.read_text())
        self.assertEqual(self.browser.execute_async_script("axe.run().then(arguments[0])")["violations"], [])
        self.assert_readable("services", tabs=["members"])

    def test_instances_show_their_details_as_text(self):
        services = (
            "web:8000,web:8001,id=canary,tag=<img src=x>,meta.version=<b>2,weight=5,"
            f"db:5432,address=db.example,meta.long={'x' * 300},job:none"
        )
        check = ["--health-check", "canary=cmd:test ! -e broken", "--health-interval", "100ms"]
        peer, _ = self.visit_peer("--service", services, *check)
        self.open_tab("members")
        self.expect("td.services", r"^web:8001 \(canary\) healthy db at db.example:5432 healthy job healthy web:8000")
        self.expect_view("services", "db 1 of 1 available job 1 of 1 available web 2 of 2 available <img src=x>$")
        self.assertEqual(self.browser.all("#view img"), [])
        self.expect_view("services/job", r"^127.0.0.1 \S+ healthy$", "#content tbody")
        self.expect_view("services/db", r"^db.example:5432 \S+ healthy long=x+…x+$", "#content tbody")
        self.browser.all("#content td a")[0].click()
        self.expect("#content dl", "^Address db.example:5432 Member .* Metadata long=x{300}$")
        self.assert_view_readable("instance")
        self.expect_view("services/web", r"127.0.0.1:8001 \(canary\) \S+ healthy weight 5 <img src=x> version=<b>2 ")
        self.assertEqual(self.browser.all("#view img, #content b"), [])
        (self.programs.directory / "broken").touch()
        self.expect("#summary", "^1 of 2 available, 1 unhealthy$")
        self.expect("#content tbody", r"^127.0.0.1:8001 \(canary\) \S+ unhealthy")
        self.assert_view_readable("instances")
        self.open_tab("events")
        self.expect("#panel li.unhealthy", "canary.* unhealthy")
        self.assert_readable("instances", tabs=["members"])

    def test_degraded_instance_is_available_and_a_draining_one_is_not(self):
        members = view({}, {})
        web = {"service": "web", "port": 80, "health": "healthy", "draining": False}
        instances = [web | {"id": "a", "health": "degraded"}, web | {"id": "b", "draining": True}]
        members["members"][1] |= {"instances": instances}
        self.visit({"/v1/view": members})
        self.expect_view("services/web", r"\(a\) \S+ degraded .* \(b\) \S+ draining$", "#content tbody")
        self.expect("#summary", "^1 of 2 available, 1 degraded, 1 draining$")
        self.assert_view_readable("degraded-instance")
        self.assert_readable("degraded-instance", tabs=["members"])

    def test_outages_that_only_the_seeds_see_reach_the_headline(self):
        blocked = {"leaders_without_grant": ["jobs"]}
        seeds = seed_list(ready(S1, **blocked), ready(S2, lost_services=["web"], **blocked), ready(S3))
        elections = [{"election": "jobs", "leader": {"address": P1, "incarnation": 1, "token": 9, "name": None}}]
        self.visit({"/v1/view": view({}, {}), "/v1/seeds": seeds, "/v1/elections": {"elections": elections}})
        outages = ("service web has no available instance", "election jobs has no acting leader")
        answer_problems = "answers['/v1/problems'] = arguments[0]"
        self.browser.execute_script(answer_problems, report(*(problem("outage", it) for it in outages)))
        self.expect("#agreement", "^service web has no available instance; election jobs has no acting leader$")
        self.expect("#elections", f"jobs: {P1} is first, but has no lease$")
        self.expect_view("services", "web no instance its last instance has died$")
        self.assert_view_readable("seed-outages")
        self.expect_view("elections", f"jobs {P1} is first, but has no lease fencing token 9$")
        self.open_view("")
        self.browser.execute_script(answer_problems, report())
        seeds = seed_list(ready(S1, **blocked), ready(S2), ready(S3))
        self.browser.execute_script("answers['/v1/seeds'] = arguments[0]", seeds)
        self.expect("#elections", "leads with fencing token 9$")
        self.assertNotEqual(self.headline_state(), "outage")

    def visit(self, answers):
        answers = {"/health": "ok", "/v1/orders": {"names": {}}, **answers}
        source = f"{d3()}\nwindow.answers = {json.dumps(answers)};{STUB}"
        self.browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": source})
        self.browser.get(f"{self.enterContext(serve('integrations/src/ui'))}node.html")

    def test_long_names_fit_and_the_search_finds_a_service(self):
        members = view({}, {})
        instances = [instance(f"{number:063}", f"{number:063}", port=65535) for number in range(8)]
        members["members"][1] |= {"instances": [*instances, instance("billing", "billing", health="unhealthy")]}
        self.visit({"/v1/view": members})
        self.expect_tab("members", f"{P1} .*{P2} .* billing:80 unhealthy")
        self.expect_view("services", "billing 0 of 1 available")
        self.assert_view_readable("long-services")
        self.assert_readable("long-services", tabs=["members"])
        self.browser.all(".search input")[0].send_keys("billing")
        self.expect("#panel tbody", f"^{P2} ")
