"""The page in degraded states that a real cluster does not hold on demand. The node is a stub: no build is needed."""

from __future__ import annotations

import json
import unittest

from browser import d3, serve, wait
from page_checks import LAYOUT_FAULTS, PageCase

# `answers` maps a path to its body. A missing path answers 503, and the body "hang" never arrives.
STUB = """
window.EventSource = class extends EventTarget {
  constructor() {
    super();
    setTimeout(() => {
      this.onopen();
      const view = answers['/v1/view'];
      if (view) this.dispatchEvent(new MessageEvent('view', { data: JSON.stringify(view) }));
    });
  }
  close() {}
};
window.fetch = async (path) => {
  const body = answers[path];
  if (body === 'hang') await new Promise(() => {});
  return Response.json(body ?? { detail: answers.error }, { status: body ? 200 : 503 });
};
"""

# Keeps the labels of the latest frame in `labels`.
RECORD_LABELS = """
const pen = document.querySelector('canvas').getContext('2d');
window.labels = [];
pen.clearRect = () => { labels.length = 0; };
pen.fillText = (text) => labels.push(text);
"""

S1, S2, S3 = (f"10.1.0.{number}:5011" for number in (1, 2, 3))
P1, P2 = (f"10.0.0.{number}:6001" for number in (1, 2))


def ready(address, leader=S1, votes=True, **changes):
    status = {"leader": leader, "term": 2, "epoch": 14, "members": 2, "sessions": 1, "health_score": 1}
    status |= {"behind_seconds": 0, "health_warnings": [], **changes}
    return {"seed": address, "votes": votes, "status": status, "error": None}


def not_ready(address, **changes):
    return ready(address, leader=None, behind_seconds=7.5, **changes)


def down(address, why="Connection refused (os error 111)"):
    return {"seed": address, "votes": True, "status": None, "error": f"{address}: {why}"}


def seed_list(*seeds, leader=S1):
    return {"cluster": "c", "leader": leader, "suspected": [], "seeds": seeds}


def agreement(**changes):
    return {"epoch": 14, "nodes": 5, "behind": [], "degraded": {}, **changes}


def problem(severity, summary, subject="cluster", *names, **changes):
    fields = {"kind": "any", "severity": severity, "since": None, "subject": subject, "names": names}
    return fields | {"count": len(names), "summary": summary, "detail": summary, "next_step": "", **changes}


def report(*problems, omitted=0):
    return {"seed": S1, "omitted": omitted, "problems": problems}


def view(*tags):
    members = zip((P1, P2), tags, (1, 2), strict=False)
    return {"epoch": 14, "members": [{"address": a, "tags": t, "incarnation": i} for a, t, i in members]}


class DegradedTest(PageCase):
    def visit(self, error="unavailable", **changes):
        """Opens the page of a healthy cluster, with the given `/v1/` answers replaced."""
        bodies = {
            "view": view({"name": "p1"}, {"name": "p2"}),
            "seeds": seed_list(ready(S1), ready(S2), ready(S3)),
            "agreement": agreement(),
            "problems": report(),
            "orders": {"taken": False, "names": {}},
            "epochs": [],
            "ended": [],
            "overlay": {P1: [P2], P2: [P1]},
            **changes,
        }
        answers = {"/health": "ok", "error": error} | {f"/v1/{path}": body for path, body in bodies.items()}
        source = f"{d3()}\nwindow.answers = {json.dumps(answers)};{STUB}"
        self.browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": source})
        self.browser.get(f"{self.enterContext(serve('integrations/src/ui'))}node.html")

    def answer(self, path, body):
        self.browser.execute_script("answers[arguments[0]] = arguments[1]", f"/v1/{path}", body)

    def expect_agreement(self):
        self.expect("#agreement", "^5 of 5 nodes agree, no problems$")
        self.assertEqual(self.headline_state(), "agreed")

    def test_versions_are_shown_as_text(self):
        stated = {"kind": "stated", "release": "<b>0.2</b>", "min_version": 8, "max_version": 9}
        limited = {"kind": "stated", "release": "0.3", "min_version": 8, "max_version": 8}

        def versions(*builds):
            return {"members": [{"incarnation": i, "build": build} for i, build in enumerate(builds, 1)]}

        seeds = (ready(S1, build=stated, cluster_version=8), ready(S2, build=limited, cluster_version=8), down(S3))
        self.visit(seeds=seed_list(*seeds), versions=versions(stated, {"kind": "unknown"}))
        self.expect_tab("seeds", "release <b>0.2</b>, supports versions 8-9 leader .* 0.3, supports version 8 ")
        self.expect("#panel", r"Cluster version 8\.$")
        self.expect_tab("members", "<b>0.2</b>, supports versions 8-9 name=p1 .* version unknown name=p2$")
        self.answer("versions", versions({"kind": "unknown"}, {"kind": "json"}))
        self.expect("#panel", "supports versions 8-9 name=p1 .* JSON protocol name=p2$")
        self.assert_readable("versions")

    def test_diverged_views_replace_agreement_with_a_warning(self):
        self.visit()
        self.expect_agreement()
        self.answer("agreement", agreement(diverged=[P2, S3]))
        self.expect("#agreement", f"^views differ at the same epoch: this node disagrees with p2, {S3}$")
        self.assertEqual(self.headline_state(), "diverged")
        self.expect_tab("members", "name=p2 view differs .* name=p1$")
        self.expect_tab("seeds", f"{S3} 14 1 follower view differs")
        self.assert_readable("diverged")
        self.answer("agreement", agreement(diverged=[]))
        self.expect_agreement()

    def test_diverged_views_and_lost_quorum_are_both_shown(self):
        self.visit(agreement=agreement(diverged=[P1]), seeds=seed_list(down(S1), down(S2), not_ready(S3)))
        self.expect("#agreement", "^views differ")
        self.answer("problems", report(problem("outage", "2 of 3 seeds do not answer")))
        self.expect("#agreement", "^views differ .* p1; 2 of 3 seeds do not answer$")

    def test_seeds_without_a_leader_count_as_answering(self):
        self.visit(seeds=seed_list(not_ready(S1), not_ready(S2), not_ready(S3), leader=None))
        self.answer("problems", report(problem("outage", "no seed is ready")))
        self.expect("#agreement", "^no seed is ready$")
        self.expect("#notice", "^The member list cannot change without a quorum")
        self.expect("#counters", "3/3 seeds answer 0 ready$")

    def test_one_ready_seed_proves_a_quorum(self):
        late = [{"address": address, "epoch": None} for address in (S1, S2)]
        self.visit(seeds=seed_list(down(S1), down(S2), ready(S3)), agreement=agreement(behind=late))
        self.expect("#agreement", f"^3 of 5 nodes agree; {S1} is not connected, {S2} is not connected$")
        self.assertTrue(self.browser.all("#notice[hidden]"))
        self.assertNotIn("is leader", self.browser.text("#counters"))

    def test_isolated_serving_seed_does_not_hide_the_leader(self):
        self.visit(seeds=seed_list(ready(S1), ready(S2), not_ready(S3), leader=None))
        self.answer("problems", report(problem("warning", f"seed {S3} is not ready", "seed", S3)))
        self.expect("#agreement", f"^seed {S3} is not ready$")
        self.assertEqual(self.headline_state(), "behind")
        self.expect("#counters", f"3/3 seeds answer 2 ready {S1} is leader, term 2$")

    def test_seed_without_a_vote_is_not_counted(self):
        self.visit(seeds=seed_list(ready(S1), ready(S2), ready(S3, votes=False)))
        self.expect("#counters", "2/2 voting seeds answer")
        self.expect_tab("seeds", "follower non-voting$")

    def test_overdue_poll_withdraws_agreement(self):
        self.visit()
        self.expect_agreement()
        self.answer("seeds", "hang")
        self.expect("#agreement", "^waiting for the seeds to answer$")

    def test_failed_overlay_request_hides_link_counts(self):
        self.visit()
        self.expect_tab("members", "#1 1 ")
        self.answer("overlay", None)
        self.expect("#panel", r"#1 \? ")

    def test_emptied_cluster_does_not_wait_for_a_first_member(self):
        seeds = seed_list(*(ready(address, members=0) for address in (S1, S2, S3)))
        self.visit(view=view(), seeds=seeds, agreement=agreement(nodes=3))
        self.expect("#agreement", "^3 of 3 nodes agree, no problems$")
        self.expect("#notice", "^The cluster has no members")

    def test_long_errors_names_and_tags_stay_readable(self):
        hosts = [f"coterie-seed-{n}.coterie-seeds.{'production' * 6}.svc.cluster.local:5011" for n in range(3)]
        warning = {"what": f"this seed cannot commit changes: {', '.join(hosts)} are not connected", "seconds": 9}
        leader = ready(hosts[0], leader=hosts[0], health_warnings=[warning] * 2, sessions=12345, epoch=1234567)
        tags = {"name": "n" * 2000, **{f"key{number}": "v" * 100 for number in range(50)}}
        self.visit(
            view=view(tags, {"name": "p2", "zone": "eu-west-1a"}),
            seeds=seed_list(leader, ready(hosts[1], leader=hosts[0]), down(hosts[2], "x" * 300), leader=hosts[0]),
            agreement=agreement(behind=[{"address": P1, "epoch": 12}, {"address": hosts[2], "epoch": None}]),
        )
        self.expect("#agreement", "^3 of 5 nodes")
        self.assert_readable("long")

    def test_death_record_with_long_names_stays_readable(self):
        at = "2026-01-01T10:00:00.000000Z"
        dead = {"address": P2, "incarnation": 2, "epoch": 14, "how": "died", "tags": {"name": "d" * 300}}
        record = {
            **dead,
            "cause": "pings_missed",
            "reporter": P1,
            "jurors": [{"address": P1, "dead": True, "at": at}],
            "seeds": [{"seed": S1, "finding": "other_life", "at": at}],
            "confirmed": [{"node": P1, "at": at}],
            "stages": dict.fromkeys(("suspected", "reported", "opened", "passed", "proposed"), at),
        }
        self.visit(view=view({"name": "n" * 300}), ended=[dead], **{"deaths/2": record})
        self.expect("#panel", " died ")
        self.assert_readable("death-listed", tabs=["events"])
        self.browser.execute_script("document.querySelector('#panel li.died button').click()")
        self.expect(".death", "died at epoch 14")
        self.assertNotIn("NaN", self.browser.text(".death"))
        self.browser.picture("death-record")
        self.assertEqual(self.browser.execute_script(LAYOUT_FAULTS), [])

    def test_map_names_seeds_and_the_explained_dead_member(self):
        dead = {"address": P2, "incarnation": 2, "epoch": 14, "how": "died", "tags": {"name": "p2"}}
        stages = dict.fromkeys(("opened", "passed", "proposed"), "2026-01-01T10:00:00.000000Z")
        record = {**dead, "cause": "absent", "jurors": [], "seeds": [], "confirmed": [], "stages": stages}
        orders = {"taken": True, "names": {S1: "s1", S2: "s2", S3: "s3"}}
        self.visit(view=view({"name": "p1"}), ended=[dead], orders=orders, **{"deaths/2": record})
        self.expect("#panel", "p2 died")
        self.browser.execute_script(RECORD_LABELS)
        self.browser.execute_script("document.querySelector('#panel li.died button').click()")
        expected = ["p1", "p2", "s1", "s2", "s3"]
        wait("the labels", lambda: self.browser.execute_script("return labels.toSorted()") == expected)

    def test_long_request_error_stays_readable(self):
        self.visit(agreement=None, ended=None, error="e" * 3000)
        self.expect("#agreement", "^unknown: e")
        self.assert_readable("long-error")

    def test_orders_do_not_cover_the_search_field(self):
        self.visit(orders={"taken": True, "names": {S1: "s1", S2: "s2", S3: "s3"}})
        self.expect("#counters", "s1 is leader")
        self.assert_readable("orders", tabs=["seeds"])


if __name__ == "__main__":
    unittest.main()
