"""Assertions about the text and the layout of the page."""

from __future__ import annotations

import re

from browser import Browser, wait
from programs import ProgramsTest
from test_page import AXE

TABS = ("events", "members", "seeds")

SCREENS = {"desktop": (1300, 800), "phone": (360, 740)}

# Returns a description of each layout fault.
LAYOUT_FAULTS = """
const faults = [];
for (const element of [document.documentElement, document.getElementById('panel')]) {
  if (element.scrollWidth > element.clientWidth + 1) faults.push(`${element.id || 'the page'} scrolls sideways`);
}
if (document.querySelector('header').offsetHeight > innerHeight / 2) faults.push('the header fills the screen');
const controls = [...document.querySelectorAll('#notice, #orders, .search')].filter((element) => !element.hidden);
controls.forEach((one, index) => controls.slice(index + 1).forEach((other) => {
  const [a, b] = [one.getBoundingClientRect(), other.getBoundingClientRect()];
  if (a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom) {
    faults.push(`${one.id} overlaps ${other.id || other.className}`);
  }
}));
// A word of up to 15 characters, such as 127.0.0.1:50001, must stay on one line.
const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
while (texts.nextNode()) {
  for (const { 0: word, index } of texts.currentNode.data.matchAll(/(?<!\\S)[\\w.:#]{2,15}(?!\\S)/g)) {
    const range = new Range();
    range.setStart(texts.currentNode, index);
    range.setEnd(texts.currentNode, index + word.length);
    const lines = new Set([...range.getClientRects()].map(({ top }) => Math.round(top)));
    if (lines.size > 1) faults.push(`"${word}" is split over ${lines.size} lines`);
  }
}
return faults;
"""


class PageCase(ProgramsTest):
    """A test with its own browser."""

    def setUp(self):
        super().setUp()
        self.browser = self.enterContext(Browser())

    def start_up(self, *options):
        """Starts `coterie up` in the directory `up`, and returns the URL of its page."""
        self.up = self.programs.start("up", self.programs.program, "up", "--dir", "up", *options)
        # After a kill, its nodes could still write while the directory is deleted.
        self.addCleanup(self.up.terminate)
        return self.up.wait_for_output(r"^web page: (\S+)\s")[1]

    def open_tab(self, tab):
        if self.browser.all("#overlay[hidden]"):
            self.open_view("")
        self.browser.execute_script("document.getElementById(arguments[0]).click()", f"tab-{tab}")

    def open_view(self, path):
        """Opens a full-width view, such as `services/web?by=tag.zone`, or the overlay if the path is empty."""
        script = """
            const [hash, done] = arguments;
            if (location.hash === hash) return done();
            addEventListener('hashchange', () => done(), { once: true });
            location.hash = hash;
        """
        self.browser.execute_async_script(script, f"#/{path}")

    def expect(self, selector, pattern):
        """Waits until the text of an element matches a regular expression. White space counts as one space."""
        seen = ""

        def matches():
            nonlocal seen
            seen = " ".join(self.browser.text(selector).split())
            return re.search(pattern, seen)

        try:
            # A peer asks stalled seeds in turn, for 5 s each.
            wait(selector, matches, deadline=60)
        except AssertionError:
            raise self.failureException(f"{selector} shows {seen!r}, expected {pattern!r}") from None

    def expect_tab(self, tab, pattern):
        self.open_tab(tab)
        self.expect("#panel", pattern)

    def expect_view(self, path, pattern, selector="#content"):
        self.open_view(path)
        self.expect(selector, pattern)

    def resize(self, width, height):
        metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
        self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)

    def headline_state(self):
        return self.browser.execute_script("return document.getElementById('agreement').dataset.state")

    def assert_readable(self, name, tabs=TABS):
        """Checks the layout of each tab on each screen. `name` is the prefix of the screenshots."""
        for screen, size in SCREENS.items():
            self.resize(*size)
            for tab in tabs:
                self.open_tab(tab)
                self.browser.picture(f"{name}-{screen}-{tab}")
                self.assertEqual(self.browser.execute_script(LAYOUT_FAULTS), [], f"{name}, {screen}, {tab} tab")

    def assert_view_readable(self, name):
        """Checks the layout and the accessibility of the open view on each screen."""
        if not self.browser.execute_script("return 'axe' in window"):
            self.browser.execute_script(AXE.read_text())
        for screen, size in reversed(SCREENS.items()):
            self.resize(*size)
            self.browser.picture(f"{name}-{screen}")
            violations = self.browser.execute_async_script("axe.run().then(arguments[0])")["violations"]
            self.assertEqual([(it["id"], it["nodes"][0]["html"]) for it in violations], [], f"{name}, {screen}")
            self.assertEqual(self.browser.execute_script(LAYOUT_FAULTS), [], f"{name}, {screen}")
