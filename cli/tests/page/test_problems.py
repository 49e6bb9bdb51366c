"""The headline and the Problems view show the node's list of problems. The node is a stub."""

from test_degraded import P1, S2, agreement, problem, report, view
from test_views_stubbed import AT, ESCAPED, HOSTILE, StubbedCase, instance

GREEN = "^5 of 5 nodes agree, no problems$"


class ProblemsTest(StubbedCase):
    def visit_with(self, *problems, omitted=0):
        members = view({"name": "p1"}, {})
        members["members"][0]["instances"] = [instance("web", "web"), instance("api", "api")]
        answers = {"/v1/view": members, "/v1/agreement": agreement()}
        self.visit("", answers | {"/v1/problems": report(*problems, omitted=omitted)})

    def expect_headline(self, state, pattern):
        self.expect(f"#agreement[data-state={state}]", pattern)

    def test_only_notes_keep_the_headline_green(self):
        self.visit_with(problem("note", "one seed"), omitted=3)
        self.expect_headline("agreed", GREEN)
        for severity, state in (("warning", "behind"), ("outage", "outage"), ("future", "behind")):
            self.answer("/v1/problems", report(problem(severity, f"some {severity}"), problem("note", "one seed")))
            self.expect_headline(state, f"^some {severity}$")

    def test_missing_or_overdue_list_is_not_green(self):
        self.visit_with()
        for body, text in ((None, "^unknown: no seed answers$"), ("hang", "^waiting for the seeds to answer$")):
            self.answer("/v1/problems", report())
            self.expect_headline("agreed", GREEN)
            self.answer("/v1/problems", body)
            self.expect_headline("unknown", text)

    def test_tab_that_was_hidden_does_not_show_an_old_list_as_green(self):
        self.visit_with()
        self.expect_headline("agreed", GREEN)
        state = self.browser.execute_script("""
            const later = Date.now() + 60_000;
            Date.now = () => later;
            document.dispatchEvent(new Event('visibilitychange'));
            return document.getElementById('agreement').dataset.state;
        """)
        self.assertEqual(state, "unknown")

    def test_many_services_do_not_hide_a_lost_zone(self):
        services = [problem("outage", f"service s{n} is down", "service", f"s{n}") for n in range(9)]
        zone = problem("warning", "3 members with zone=b have died", "member", P1)
        self.visit_with(*services, problem("warning", f"seed {S2} does not answer", "seed", S2), zone, omitted=2)
        named = f"service s0 is down; seed {S2} does not answer; 3 members with zone=b have died"
        self.expect_headline("outage", f"^{named}; and 10 more$")
        self.assert_view_readable("overview-problems")

    def test_headline_leads_to_the_next_step_and_the_affected_member(self):
        fields = {"since": AT, "count": 3, "detail": "Its file is invalid.", "next_step": "Run `coterie doctor` now."}
        self.visit_with(problem("warning", f"member {P1} warns", "member", P1, **fields))
        self.expect_headline("behind", "^member p1 warns$")
        self.browser.all("#agreement a")[0].click()
        row = r"^warning Jan \d+ \S+ member p1 warns Its file is invalid. p1 and 2 more Run coterie doctor now.$"
        self.expect("#content tbody", row)
        self.expect("#content code", "^coterie doctor$")
        self.assert_view_readable("problems")
        self.browser.all("#content td a")[0].click()
        self.expect("#heading", "^Members p1 member p1 warns$")
        self.expect("#content tbody", row)

    def test_cause_stands_between_the_description_and_the_next_step(self):
        causes = (f"{P1} answers probes, but has no session with any seed", "cause unknown", HOSTILE, None)
        fields = {"detail": "No work is done.", "next_step": "Act."}
        listed = [problem("outage", f"job {n} stands", cause=cause, **fields) for n, cause in enumerate(causes)]
        self.visit_with(*listed, problem("note", "job 4 stands", **fields))
        shown = (f"Likely cause: {causes[0]} ", "cause unknown ", f"Likely cause: {ESCAPED} ", "", "")
        rows = (rf"\w+ job {n} stands No work is done. {cause}the cluster Act." for n, cause in enumerate(shown))
        self.expect_view("problems", f"^{' '.join(rows)}$", "#content tbody")
        self.assertEqual(self.browser.all("img"), [])
        self.assert_view_readable("problems-cause")
        self.expect_view("problems?q=probes", "^outage job 0 [^A]* Act.$", "#content tbody")

    def test_named_services_stay_listed_and_marked(self):
        gone = problem("outage", "admin is gone", "service", "admin")
        self.visit_with(gone, problem("warning", "web has lost 2 of 3", "service", "web"))
        self.expect("#services", "^Services admin: no instance web: 1 of 1 available api: 1 of 1 available$")
        self.expect("#services .degraded", "^web")
        self.expect_view("services", "admin no instance admin is gone web 1 of 1 available web has lost 2 of 3 api")
        self.expect_view("services/admin", "^no instance$", "#summary .unhealthy")

    def test_members_words_stay_text(self):
        fields = {"detail": f"{HOSTILE} {'x' * 500}", "next_step": f"`{HOSTILE}` `"}
        self.visit_with(*(problem("warning", HOSTILE, it, HOSTILE, **fields) for it in ("member", "service", "new")))
        self.expect_headline("behind", f"^{ESCAPED}; ")
        self.expect_view("problems", f"^warning {ESCAPED} x+ {ESCAPED} {ESCAPED} ` ", "#content tbody")
        self.assertEqual(self.browser.all("img, #content td a"), [])
        self.assertNotIn("\u202e", self.browser.execute_script("return document.body.textContent"))
        self.assert_view_readable("problems-text")
