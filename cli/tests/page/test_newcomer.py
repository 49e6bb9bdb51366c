"""The first minutes with it, as README has them, with a stopwatch: a cluster on a terminal, its page, a kill, and how that was
found out. Like the other pages' tests it wants `cargo build`, which a newcomer waits for before.
"""

from __future__ import annotations

import re
import tempfile
import time
import unittest

from selenium.webdriver.common.by import By

from browser import Browser, wait
from terminal import Terminal
from test_page import PROGRAM

# Four minutes for a newcomer, of which the build may take three.
WITHIN = 60.0


class NewcomerTest(unittest.TestCase):
    def test_a_death_is_explained_a_minute_after_the_build(self):
        began = time.monotonic()
        directory = self.enterContext(tempfile.TemporaryDirectory())
        terminal = Terminal(PROGRAM, "up", "--dir", directory)
        try:
            page = wait("the page's address", lambda: re.search(r"http://127\.0\.0\.1:\d+/", terminal.shown))
            with Browser() as browser:
                browser.get(page[0])
                wait("all nodes are seen", lambda: "9 of 9 nodes agree" in browser.text("#agreement"))
                terminal.type("kill p3\r")
                wait("the death is told", lambda: "p3 died" in browser.text("#panel li.died"))
                browser.find_element(By.TAG_NAME, "body").send_keys("d")
                wait("how it was found", lambda: "p3 died at epoch" in browser.text("#panel"))
        finally:
            code = terminal.end()
        self.assertEqual(code, 0, terminal.shown)
        took = time.monotonic() - began
        print(f"from `up` to the story of a death: {took:.1f} s")
        self.assertLess(took, WITHIN)


if __name__ == "__main__":
    unittest.main()
