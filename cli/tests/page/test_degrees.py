"""The page plots the degree distribution of the overlay."""

import subprocess
import tempfile

from browser import serve
from page_checks import PageCase
from test_page import PROGRAM

# Returns the description of each column with a visible bar.
BARS = """
return [...document.querySelectorAll('#degrees li')]
  .filter((column) => column.querySelector('i').offsetHeight > 0).map(({ title }) => title);
"""

# Only the hub reports links. One of them leads to a former member.
STAR = """
const [done] = arguments;
import('/page/degrees.js').then(({ degreesOf, histogram }) => {
  const leaves = Array.from({ length: 40 }, (_, number) => `leaf ${number}`);
  const degrees = degreesOf(['hub', 'isolated', ...leaves], { hub: [...leaves, 'former'] });
  done(histogram(degrees).filter(({ count }) => count > 0).map(({ low, high, count }) => [low, high, count]));
});
"""


class DegreesTest(PageCase):
    def test_plot_follows_the_overlay(self):
        directory = self.enterContext(tempfile.TemporaryDirectory())
        command = [PROGRAM, "up", "--dir", directory, "--peers", "3"]
        up = self.enterContext(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, text=True))
        self.addCleanup(up.terminate)
        self.browser.get(next(line for line in up.stdout if line.startswith("web page: ")).split()[-1])
        self.expect("#degrees:not([hidden])", "^Degree distribution$")
        self.browser.all("#degrees summary")[0].click()
        self.expect("#degrees", r"Mean 2\.0, highest 2")
        self.assertEqual(self.browser.execute_script(BARS), ["2 links: 3 members"])
        self.browser.execute_script("fetch('/v1/orders', {method: 'POST', body: 'kill p3'})")
        self.expect("#degrees", r"Mean 1\.0, highest 1")
        self.assertEqual(self.browser.execute_script(BARS), ["1 link: 2 members"])
        self.assert_readable("degrees", tabs=["events"])
        self.browser.execute_script("document.getElementById('back').click()")
        self.assertFalse(self.browser.all("#degrees")[0].is_displayed(), "the links of past epochs are unknown")

    def test_one_sided_links_count_and_high_degrees_share_a_column(self):
        self.browser.get(self.enterContext(serve("integrations/src/ui")))
        self.assertEqual(self.browser.execute_async_script(STAR), [[0, 0, 1], [1, 1, 40], [33, 64, 1]])
