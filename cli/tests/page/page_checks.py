"""Assertions about the text and the layout of the page."""

from __future__ import annotations

import re
import unittest

from browser import Browser, wait

TABS = ("events", "members", "services", "seeds")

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


class PageCase(unittest.TestCase):
    """A test with its own browser."""

    def setUp(self):
        self.browser = self.enterContext(Browser())

    def open_tab(self, tab):
        self.browser.execute_script("document.getElementById(arguments[0]).click()", f"tab-{tab}")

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

    def headline_state(self):
        return self.browser.execute_script("return document.getElementById('agreement').dataset.state")

    def assert_readable(self, name, tabs=TABS):
        """Checks the layout of each tab on each screen. `name` is the prefix of the screenshots."""
        for screen, (width, height) in SCREENS.items():
            metrics = {"width": width, "height": height, "deviceScaleFactor": 1, "mobile": False}
            self.browser.execute_cdp_cmd("Emulation.setDeviceMetricsOverride", metrics)
            for tab in tabs:
                self.open_tab(tab)
                self.browser.picture(f"{name}-{screen}-{tab}")
                self.assertEqual(self.browser.execute_script(LAYOUT_FAULTS), [], f"{name}, {screen}, {tab} tab")
