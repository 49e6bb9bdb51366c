"""The simulator as a page, after `testing/simulator/wasm/build target/page`."""

from __future__ import annotations

import unittest

from browser import Browser, serve, wait
from selenium.webdriver.common.action_chains import ActionChains
from selenium.webdriver.common.by import By


# How many pictures a second there are, and what half of them take at most.
FRAMES = """
const done = arguments[0];
// What is done for a picture is done in several parts, which are told the same time.
const [ask, pictures, began] = [requestAnimationFrame.bind(window), new Map(), performance.now()];
window.requestAnimationFrame = (draw) => ask((now) => {
  const before = performance.now();
  draw(now);
  pictures.set(now, (pictures.get(now) ?? 0) + performance.now() - before);
});
setTimeout(() => {
  const [seconds, times] = [(performance.now() - began) / 1000, [...pictures.values()].sort((a, b) => a - b)];
  done([times.length / seconds, times[times.length >> 1]]);
}, 3000);
"""


class SimulatorTest(unittest.TestCase):
    def setUp(self):
        self.address = self.enterContext(serve())
        self.browser = self.enterContext(Browser())

    def open(self, fragment=""):
        self.browser.get(f"{self.address}{fragment}")

    def at(self, time):
        """What the log shows when the film is put there."""
        self.browser.execute_script(
            "const time = document.querySelector('#time'); time.value = arguments[0];"
            "time.dispatchEvent(new Event('input'))",
            time,
        )
        return self.browser.text("#log")

    def test_a_story_is_told(self):
        self.open()
        wait("the stories", lambda: self.browser.all("#cards button"))
        self.browser.all("#cards button")[0].click()
        wait("its first sentence", lambda: "will be killed" in self.browser.text("#said"))
        wait("what happens then", lambda: "SUSPICION suspect=p5" in self.browser.text("#log"))
        self.browser.picture("simulator")
        self.assertEqual(self.browser.get_log("browser"), [])

    def test_a_film_goes_back_to_what_it_was(self):
        self.open("#run+7;nodes+3+9;5000+kill+peer+4")
        wait("the film", lambda: self.browser.text("#log"))
        before, after = self.at(4900), self.at(9000)
        self.assertIn("DEAD_CONFIRMED dead=p5", after)
        self.assertNotIn("DEAD_CONFIRMED", before)
        self.assertEqual(self.at(4900), before)
        self.assertEqual(self.at(9000), after)

    def test_who_leaves_is_gone_and_is_called_by_its_name(self):
        self.open("#run+7;nodes+3+9;5000+leave+peer+4")
        wait("the film", lambda: self.browser.text("#log"))
        self.assertIn("Leave(p5)", self.at(5000))
        states = self.browser.execute_async_script(
            "const done = arguments[0];"
            "import('./film.js').then(({ simulator }) => simulator('simulator.wasm')).then((film) => {"
            "  const shown = film('run 7\\nnodes 3 9\\n5000 leave peer 4\\nuntil 9000');"
            "  done([4999, 9000].map((time) => shown.at(time).find(({ name }) => name === 'peer 4').state));"
            "})"
        )
        self.assertEqual(states, ["well", "dead"])

    def choose(self):
        """Clicks the first peer that is found, wherever it stands, once there is a picture."""
        script = (
            "const canvas = document.querySelector('canvas'); const { left, top, width, height } = canvas.getBoundingClientRect();"
            "for (let y = 0; y < height; y += 8) for (let x = 0; x < width; x += 8) {"
            "  canvas.dispatchEvent(new MouseEvent('click', { clientX: left + x, clientY: top + y, bubbles: true }));"
            "  if (/^p\\d/.test(document.querySelector('#deeds').innerText)) return true;"
            "}"
            "return false;"
        )
        wait("a peer to be drawn", lambda: self.browser.execute_script(script))

    def test_a_node_tells_what_it_knows(self):
        self.open("#run+7;nodes+3+9;5000+kill+peer+4")
        wait("the film", lambda: self.browser.text("#log"))
        self.at(4900)
        self.choose()
        name, told = self.browser.text("#deeds span").split(" ", 1)
        self.assertRegex(told, r"^is at epoch \d+, has links to p\d.*, has 2 seed sessions")
        lines = [line.split()[1] for line in self.browser.text("#log").splitlines()]
        self.assertEqual({who for who in lines if who != "--"}, {name})

    def test_a_node_is_killed_while_the_film_plays(self):
        """Its buttons were made anew for each picture: none was still there when the mouse was released."""
        self.open("#run+7;nodes+3+9")
        wait("the film", lambda: self.browser.text("#log"))
        self.at(4900)
        self.choose()
        name = self.browser.text("#deeds span").split(" ", 1)[0]
        self.browser.find_element(By.ID, "play").click()
        kill = next(button for button in self.browser.all("#deeds button") if button.text == "kill")
        ActionChains(self.browser).click_and_hold(kill).pause(0.3).release().perform()
        wait("it is killed", lambda: f"Kill({name})" in self.browser.text("#log"))

    def test_thirty_nodes_move_smoothly(self):
        self.open("#run+7;nodes+3+27")
        wait("the film", lambda: self.browser.text("#log"))
        frames, busy = self.browser.execute_async_script(FRAMES)
        print(f"30 nodes: {frames:.0f} pictures a second, {busy:.1f} ms for each")
        # How many there are is also up to what else this machine does.
        self.assertLess(busy, 1000 / 60)

    def test_what_cannot_be_filmed_is_said(self):
        self.open("#run+7;nodes+3+9;5000+praise+peer+4")
        wait("the reason", lambda: "invalid script line" in self.browser.text("#log"))
        self.assertEqual(self.browser.find_element(By.ID, "cards").is_displayed(), False)


if __name__ == "__main__":
    unittest.main()
