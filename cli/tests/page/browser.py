"""A browser for tests."""

from __future__ import annotations

import contextlib
import functools
import http.server
import json
import os
import threading
import time
from pathlib import Path

from processes import reserved_port, wait_until
from selenium import webdriver
from selenium.webdriver.common.by import By

DEADLINE = 20.0

PAGE = Path(__file__).parents[3] / "integrations/src/ui/page"


def d3():
    """The library that the page uses, as a node serves it."""
    parts = ("collection", "dispatch", "timer", "quadtree", "force")
    return "\n".join((PAGE / f"d3/d3-{part}.min.js").read_text() for part in parts)


def wait(what, found, deadline=DEADLINE):
    """What `found` returns, as soon as that is something."""
    return wait_until(what, found, deadline, interval=0.02)


def reserve_port(test):
    """Binds a port without listening. A node can still bind it, but the kernel gives it to nobody else."""
    return test.enterContext(reserved_port())


class Quiet(http.server.SimpleHTTPRequestHandler):
    def translate_path(self, path):
        """Serves a node's page at the top level, as a node does. The page's URLs are relative."""
        return str(PAGE / "index.html") if path == "/node.html" else super().translate_path(path)

    def log_message(self, *_):
        pass


@contextlib.contextmanager
def serve(directory="target/page"):
    """A directory of this tree, else the simulator's page, after `testing/simulator/wasm/build target/page`: its address."""
    handler = functools.partial(Quiet, directory=Path(__file__).parents[3] / directory)
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}/"
        server.shutdown()


class Browser(webdriver.Chrome):
    """It reaches this host and nothing else."""

    def __init__(self, dark=False):
        options = webdriver.ChromeOptions()
        for argument in (
            "headless=new",
            "no-sandbox",
            "disable-dev-shm-usage",
            "window-size=1280,800",
            "hide-scrollbars",
            "host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        ):
            options.add_argument(f"--{argument}")
        options.set_capability("goog:loggingPrefs", {"browser": "ALL", "performance": "ALL"})
        super().__init__(options, webdriver.ChromeService("/usr/bin/chromedriver"))
        feature = {"name": "prefers-color-scheme", "value": "dark" if dark else "light"}
        self.execute_cdp_cmd("Emulation.setEmulatedMedia", {"features": [feature]})

    def all(self, selector):
        return self.find_elements(By.CSS_SELECTOR, selector)

    def text(self, selector):
        return self.execute_script("return document.querySelector(arguments[0])?.innerText ?? ''", selector)

    def picture(self, name):
        if folder := os.environ.get("SCREENSHOTS"):
            time.sleep(0.5)  # Whatever moves comes to rest.
            self.save_screenshot(str(Path(folder) / f"{name}.png"))

    def asked(self):
        """Every address that was asked for."""
        messages = (json.loads(entry["message"])["message"] for entry in self.get_log("performance"))
        return [
            message["params"]["request"]["url"]
            for message in messages
            if message["method"] == "Network.requestWillBeSent"
        ]
