"""Parts of the page by themselves, for what a real cluster comes to seldom or late. They are read from the tree: no
build is needed.
"""

from __future__ import annotations

import re
import unittest
from pathlib import Path

from browser import Browser, d3, serve

COMMON = Path(__file__).parents[3] / "common/src"

# A cluster as the page has it, whose node is made here: `tell` sends an event, and `/v1/ended` waits for `answer`.
CLUSTER = """
const [given, done] = arguments;
const story = async () => {
  const { Cluster, nameOf } = await import('/page/cluster.js');
  const source = new EventTarget();
  window.EventSource = function () { return source; };
  let say;
  window.fetch = (path) => new Promise((resolve) => {
    const answer = (said) => resolve({ ok: true, json: async () => said });
    if (path === '/v1/ended') say = answer;
    else answer(path === '/v1/versions' ? { members: [] } : []);
  });
  const tell = (what, data) => source.dispatchEvent(new MessageEvent(what, { data: JSON.stringify(data) }));
  const answer = async (ended) => {
    await new Promise((resolve) => setTimeout(resolve));
    say(ended);
    await new Promise((resolve) => setTimeout(resolve));
  };
  const cluster = new Cluster();
  await cluster.follow();
  STORY
};
story().then(done, (error) => done(`${error}`));
"""

DEATH = """
  const [address, incarnation] = ['127.0.0.1:6003', 3];
  const told = () => cluster.former.map((life) => `${nameOf(life)} ${life.how} at ${life.epoch}`);
  tell('view', { epoch: 3, members: [{ address, incarnation, tags: { name: 'p3' } }] });
  tell('changes', { epoch: 4, changes: [{ what: 'died', address, incarnation }] });
  const lists = [told()];
  await answer([]);
  lists.push(told());
  await answer([{ address, incarnation, epoch: 4, how: 'died', tags: { name: 'p3' } }]);
  return [...lists, told()];
"""

MANY = """
  const address = '127.0.0.1:6003';
  const ended = [...Array(given).keys()].map((place) => given + 100 - place)
    .map((epoch) => ({ address, incarnation: epoch - 1, epoch, how: 'left' }));
  tell('view', { epoch: given + 100, members: [{ address: '127.0.0.1:6001', incarnation: 1, tags: {} }] });
  cluster.look();
  await answer(ended.slice(1));
  const [before] = cluster.epochs();
  await answer(ended);
  return [before, cluster.epochs()[0]];
"""

CHURN = """
  const [address, tags] = ['127.0.0.1:6003', { name: 'p3', notes: 'a'.repeat(2000) }];
  const member = (incarnation, health) => ({ address, incarnation, tags, instances: [{ id: 'a', service: 'a', health }] });
  tell('view', { epoch: 1, members: [member(1, 'healthy')] });
  tell('changes', { epoch: 2, changes: [{ what: 'updated', member: member(1, 'unhealthy') }] });
  const changes = [...Array(given).keys()]
    .map((index) => ({ what: 'replaced', former_incarnation: index + 1, member: member(index + 2, 'healthy') }));
  tell('changes', { epoch: given + 2, changes });
  const kept = [cluster.former[0], cluster.updates[0].life];
  return [cluster.former.length, ...kept.map((life) => [Object.keys(life.tags), 'instances' in life])];
"""

PLACES = """
const done = arguments[0];
import('/page/layout.js').then(({ Layout }) => {
  const layout = new Layout();
  const links = { p2: ['p1'], p3: ['p1', 'p2'], p4: ['p3'] };
  const at = (names) => {
    layout.place(names, { ...links });
    while (layout.step()) continue;
    return ['p1', 'p3'].map((name) => layout.nodes.get(name)).map((node) => (node ? [node.x, node.y] : null));
  };
  const places = [at(['p1', 'p2', 'p3']), at(['p1', 'p2', 'p3', 'p4']), at(['p2', 'p4']), at(['p1', 'p2', 'p3'])];
  at(['p2', 'p3']);
  // Somebody stands there now.
  const node = layout.nodes.get('p2');
  [node.x, node.y] = [node.fx, node.fy] = places[0][0];
  const [back] = at(['p1', 'p2', 'p3']);
  done([...places, Math.hypot(back[0] - node.x, back[1] - node.y)]);
});
"""

CAUSES = """
const [causes, done] = arguments;
import('/page/death.js').then(({ showDeath }) => {
  const at = '2026-12-21T10:15:39.482530Z';
  const stages = { opened: at, passed: at, proposed: at };
  const death = { address: 'p3', epoch: 4, jurors: [], seeds: [], confirmed: [], stages };
  done(causes.map((cause) => showDeath({ ...death, cause }, String, () => {}).querySelector('p').textContent));
});
"""

# Draws a cluster until it is at rest. Returns the labels, and each label that is cut off, struck through or overlapped.
LABELS = """
const [width, height, done] = arguments;
import('/page/drawing.js').then(({ Drawing }) => {
  const frames = [];
  window.requestAnimationFrame = (draw) => frames.push(draw);
  const canvas = document.body.appendChild(document.createElement('canvas'));
  canvas.style.cssText = `width: ${width}px; height: ${height}px`;
  const pen = canvas.getContext('2d');
  let [labels, lines, path] = [[], [], []];
  Object.assign(pen, {
    clearRect: () => { [labels, lines] = [[], []]; },
    beginPath: () => { path = []; },
    moveTo: (x, y) => path.push([x, y]),
    lineTo: (x, y) => path.at(-1).push(x, y),
    // Only links are one pixel wide.
    stroke: () => pen.lineWidth === 1 && lines.push(...path),
    fillText: (text, x, y) => {
      const half = pen.measureText(text).width / 2;
      labels.push({ text, left: x - half, right: x + half, top: y - 10, bottom: y + 3 });
    },
  });
  const node = (name) => ({ name, label: name, state: 'well' });
  const peers = [1, 2, 3, 4, 5, 6].map((number) => node(`cache-${number}`));
  const links = Object.fromEntries(peers.map(({ name }, index) =>
    [name, [1, 2].map((step) => peers[(index + step) % peers.length].name)]));
  const seeds = ['s1', 's2', 's3'].map(node);
  new Drawing(canvas).show({ peers, seeds, dead: [node('dead-1')], links, lit: new Set() });
  while (frames.length > 0) frames.shift()(performance.now());

  const faults = lines.length > 0 ? [] : ['no link is drawn'];
  for (const label of labels) {
    const { text, left, right, top, bottom } = label;
    if (left < 0 || top < 0 || right > width || bottom > height) faults.push(`${text} is cut off`);
    const isInside = (x, y) => left < x && x < right && top < y && y < bottom;
    const crosses = ([x, y, toX, toY]) =>
      [...Array(1000).keys()].some((step) => isInside(x + ((toX - x) * step) / 1000, y + ((toY - y) * step) / 1000));
    if (lines.some(crosses)) faults.push(`${text} is struck through`);
    const overlaps = (other) =>
      other !== label && other.left < right && left < other.right && other.top < bottom && top < other.bottom;
    if (labels.some(overlaps)) faults.push(`${text} overlaps another label`);
  }
  done([labels.map(({ text }) => text).sort(), faults]);
}).catch((error) => done([[], [`${error}`]]));
"""


class ModulesTest(unittest.TestCase):
    def setUp(self):
        address = self.enterContext(serve("integrations/src/ui"))
        self.browser = self.enterContext(Browser())
        self.browser.get(address)

    def play(self, story, given=None):
        return self.browser.execute_async_script(CLUSTER.replace("STORY", story), given)

    def test_a_death_is_not_taken_back_by_an_answer_from_before_it(self):
        """While a seed was silent, it was gone from the list for seconds, and came back without its name."""
        self.assertEqual(self.play(DEATH), [["p3 died at 4"]] * 3)

    def test_the_past_begins_where_the_seeds_remember_everybody(self):
        """Of the epochs before only those were shown who were remembered by chance."""
        kept = re.search(r"TOMBSTONES_KEPT: usize = ([\d_]+)", (COMMON / "base/limits.rs").read_text())[1]
        self.assertEqual(self.play(MANY, int(kept)), [1, 101])

    def test_history_is_bounded_while_no_seed_answers(self) -> None:
        self.assertEqual(self.play(CHURN, 10_001), [10_000, [["name"], False], [["name"], False]])

    def test_nobody_jumps_because_somebody_else_comes_or_goes_and_who_is_back_stands_where_it_stood(self):
        self.browser.execute_script(d3())
        first, with_another, gone, back, apart = self.browser.execute_async_script(PLACES)
        self.assertEqual(first, with_another)
        self.assertEqual(gone, [None, None])
        self.assertEqual(first, back)
        self.assertGreater(apart, 28)

    def test_labels_avoid_links_borders_and_each_other(self):
        self.browser.execute_script(d3())
        for size in ((846, 500), (360, 333)):
            labels, faults = self.browser.execute_async_script(LABELS, *size)
            self.assertEqual(faults, [], size)
            self.assertEqual(labels, [*(f"cache-{number}" for number in range(1, 7)), "dead-1", "s1", "s2", "s3"])

    def test_every_cause_of_a_death_is_told_in_words(self):
        causes = re.findall(r'Cause::\w+ => "(\w+)"', (COMMON / "wire/message/link.rs").read_text())
        self.assertIn("connect_refused", causes)
        for cause, told in zip(causes, self.browser.execute_async_script(CAUSES, causes), strict=True):
            self.assertNotIn(f": {cause}.", told)


if __name__ == "__main__":
    unittest.main()
