"""The page shows each member's services, their health and its drain state."""

from __future__ import annotations

import json
import subprocess
import tempfile
import urllib.request
from pathlib import Path

from browser import d3, reserve_port, serve, wait
from page_checks import PageCase
from test_degraded import P1, P2, STUB, view
from test_page import AXE, PROGRAM


class ServicesTest(PageCase):
    def start(self, *arguments):
        command = [PROGRAM, *map(str, arguments)]
        quiet = {"stdin": subprocess.DEVNULL, "stdout": subprocess.DEVNULL}
        self.addCleanup(self.enterContext(subprocess.Popen(command, cwd=self.directory, **quiet)).kill)

    def test_health_and_drain_state_follow_a_real_peer(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory()))
        seed, peer, http = (reserve_port(self) for _ in range(3))
        (self.directory / "config.txt").write_text(f"127.0.0.1:{seed}\n")
        services = ["--service", "web:8000", "--service", "admin:9000"]
        check = ["--health-check", "web=cmd:test ! -e broken", "--health-interval", "1s"]
        self.start("seed", "127.0.0.1", seed)
        self.start("peer", "127.0.0.1", peer, "--http", http, *services, *check)
        ready = [PROGRAM, "peer", "--check", f"127.0.0.1:{peer}"]
        wait("the peer", lambda: subprocess.run(ready, cwd=self.directory, capture_output=True).returncode == 0)
        self.browser.get(f"http://127.0.0.1:{http}/")
        self.open_tab("members")
        self.expect("td.services", "^admin:9000 healthy web:8000 healthy$")
        (self.directory / "broken").touch()
        self.expect("td.services", "^admin:9000 healthy web:8000 unhealthy$")
        urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{http}/v1/drain", method="PUT")).close()
        self.expect("td.services", "^draining admin:9000 healthy web:8000 unhealthy$")
        self.browser.execute_script(AXE.read_text())
        self.assertEqual(self.browser.execute_async_script("axe.run().then(arguments[0])")["violations"], [])
        self.assert_readable("services", tabs=["members"])

    def test_long_names_fit_and_the_search_finds_a_service(self):
        members = view({}, {})
        services = {f"{number:063}": {"port": 65535, "healthy": True} for number in range(8)}
        members["members"][1] |= {"services": services | {"billing": {"port": 80, "healthy": False}}}
        answers = {"/health": "ok", "/v1/view": members, "/v1/orders": {"names": {}}}
        source = f"{d3()}\nwindow.answers = {json.dumps(answers)};{STUB}"
        self.browser.execute_cdp_cmd("Page.addScriptToEvaluateOnNewDocument", {"source": source})
        self.browser.get(f"{self.enterContext(serve('integrations/src/ui'))}node.html")
        self.expect_tab("members", f"{P1} .*{P2} .* billing:80 unhealthy")
        self.assert_readable("long-services", tabs=["members"])
        self.browser.all(".search input")[0].send_keys("billing")
        self.expect("#panel tbody", f"^{P2} ")
