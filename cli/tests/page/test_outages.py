"""The page of a real cluster while nodes are down, paused or not yet started. Needs `cargo build`."""

from __future__ import annotations

import shutil
import unittest
from pathlib import Path

from page_checks import PageCase
from programs import HOST, request, wait_for

NO_QUORUM = r"^no quorum: seed \S+ reaches 1 of 3 seeds; seed \S+ does not answer; "
NO_SEED = "^no seed answers$"
NO_TOLERANCE = "the cluster would not survive the loss of one more seed"


class Node:
    """A seed or a peer that keeps its ports across restarts."""

    def __init__(self, programs, role, port, *options):
        self.programs, self.address, self.http = programs, f"{HOST}:{port}", programs.port()
        # A long timeout keeps a loaded machine from declaring members dead.
        self.arguments = (role, port, "--http", self.http, "--log-file", "none", "--failure-timeout", "3s", *options)

    def start(self):
        self.process = self.programs.start_node(self.address, *self.arguments)
        # A starting node answers /health before it serves the page.
        wait_for(f"the page of {self.address}", lambda: request(self.http, "GET", "/").status, 200)


class OutageTest(PageCase):
    def setUp(self):
        super().setUp()
        self.seeds = [Node(self.programs, "seed", port) for port in self.programs.write_seed_list(3)]
        self.peers = [Node(self.programs, "peer", self.programs.port(), "--tag", f"name={it}") for it in ("p1", "p2")]

    def visit(self, node):
        self.browser.get(f"http://{HOST}:{node.http}/")

    def start_cluster(self, serving):
        for node in self.seeds + self.peers:
            node.start()
        self.visit(serving)
        self.expect_healthy()

    def expect_healthy(self):
        self.expect("#agreement", "^5 of 5 nodes agree, no problems$")
        self.expect("#counters", r"^2 members 0 suspected \d+ died 0 left 3/3 seeds.* is leader")

    def before_and_after_reload(self):
        """Yields once for the page that was open before the outage, and once for a page opened during it."""
        yield "open"
        self.browser.refresh()
        yield "reloaded"

    def test_one_seed_down(self):
        self.start_cluster(self.seeds[2])
        self.seeds[0].process.kill()
        for page in self.before_and_after_reload():
            self.expect("#agreement", f"^seed {self.seeds[0].address} does not answer; {NO_TOLERANCE}$")
            self.expect("#counters", "2/3 seeds answer .* is leader")
            self.assert_readable(f"one-down-{page}")

    def test_two_seeds_down(self):
        self.start_cluster(self.seeds[2])
        for seed in self.seeds[:2]:
            seed.process.kill()
        for page in self.before_and_after_reload():
            self.expect("#agreement", NO_QUORUM)
            self.expect("#counters", "^2 members .* 1/3 seeds answer 0 ready$")
            self.expect_tab("seeds", "has not been ready for .* this seed cannot commit changes")
            self.assertNotRegex(self.browser.text("#panel"), r"(?m)^(follower|leader)$")
            self.assert_readable(f"two-down-{page}")
        for seed in self.seeds[:2]:
            seed.start()
        self.expect_healthy()

    def test_all_seeds_down(self):
        self.start_cluster(self.peers[0])
        for seed in self.seeds:
            seed.process.kill()
        self.expect("#counters", r"^2 members \? suspected 0 died 0 left \?/3 seeds answer$")
        for page in self.before_and_after_reload():
            self.expect("#agreement", NO_SEED)
            self.expect_tab("seeds", "^Cannot get the state of the seeds: ")
            self.assert_readable(f"all-down-{page}")
        self.expect("#counters", r"^2 members \? suspected \? died \? left$")
        self.expect_tab("events", "may be incomplete.* p1 joined")

    def test_paused_seeds(self):
        self.start_cluster(self.seeds[2])
        self.seeds[0].process.pause()
        for page in self.before_and_after_reload():
            self.expect("#agreement", f"^seed {self.seeds[0].address} does not answer; {NO_TOLERANCE}$")
            self.assert_readable(f"one-paused-{page}")
        self.seeds[1].process.pause()
        self.expect("#agreement", NO_QUORUM)
        self.assert_readable("two-paused")
        for seed in self.seeds[:2]:
            seed.process.resume()
        self.expect_healthy()

    def test_paused_seeds_do_not_make_the_serving_peer_look_down(self):
        self.start_cluster(self.peers[0])
        for seed in self.seeds:
            seed.process.pause()
        self.browser.refresh()
        self.browser.execute_script("""
            window.headlines = new Set();
            const headline = document.getElementById('agreement');
            new MutationObserver(() => headlines.add(headline.textContent))
              .observe(headline, { subtree: true, childList: true });
        """)
        self.expect("#agreement", NO_SEED)
        self.expect_tab("seeds", "^Cannot get the state of the seeds: ")
        self.assertNotIn("no answer since", self.browser.execute_script("return [...headlines].join()"))
        self.expect("#agreement", NO_SEED)
        self.assert_readable("all-paused")

    def test_serving_seed_killed_and_restarted(self):
        serving = self.seeds[2]
        self.start_cluster(serving)
        serving.process.kill()
        self.expect("#agreement", "^no answer since")
        self.expect("#counters", r"^\? members \? suspected \? died \? left \?/3 seeds answer$")
        self.expect_tab("seeds", "unknown while this node does not answer")
        self.assert_readable("serving-killed")
        serving.start()
        self.expect_healthy()
        self.assert_readable("serving-restarted")

    def test_serving_peer_restarted_without_seeds(self):
        serving = self.peers[0]
        # With a state directory, the restarted peer would serve its saved view.
        serving.arguments += ("--state-dir", "none")
        self.start_cluster(serving)
        for node in [*self.seeds, serving]:
            node.process.kill()
        self.expect("#agreement", "^no answer since")
        serving.start()
        self.expect("#agreement", NO_SEED)
        self.expect("#notice", "no view of the members yet. The last view received is shown")
        self.expect("#counters", r"^\? members")
        self.assert_readable("peer-restarted")

    def test_seed_waits_for_the_cluster_to_form(self):
        self.seeds[0].start()
        self.visit(self.seeds[0])
        self.expect("#agreement", f"^no quorum: seed {self.seeds[0].address} is not in a cluster yet")
        self.expect("#counters", r"^\? members \? suspected \? died \? left$")
        self.expect_tab("seeds", f"not in a cluster yet .*waiting for .*{self.seeds[1].address}")
        self.assert_readable("forming")
        for seed in self.seeds[1:]:
            seed.start()
        self.expect("#agreement", "^waiting for the first member$")
        self.expect("#counters", "^0 members 0 suspected 0 died 0 left 3/3 seeds answer")
        self.assert_readable("empty")

    def test_cluster_replaced_by_an_empty_one(self):
        self.start_cluster(self.seeds[0])
        for node in self.seeds + self.peers:
            node.process.kill()
        for data in filter(Path.is_dir, list(self.programs.directory.iterdir())):
            shutil.rmtree(data)
        for seed in self.seeds:
            seed.start()
        self.expect("#agreement", "^waiting for the first member$")
        self.expect("#counters", "^0 members")
        self.expect_tab("members", "^The cluster has no members")

    def test_peer_has_not_joined(self):
        self.peers[0].start()
        self.visit(self.peers[0])
        self.expect("#counters", r"^\? members \? suspected \? died \? left$")
        self.expect("#agreement", NO_SEED)
        for tab in ("events", "members"):
            self.expect_tab(tab, "^Unknown: ")
        self.assert_readable("not-joined")
        for node in [*self.seeds, self.peers[1]]:
            node.start()
        self.expect_healthy()


if __name__ == "__main__":
    unittest.main()
