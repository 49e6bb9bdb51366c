// A cluster on a canvas. Each kind and each state has a shape of its own; colours only help.

import { INNER, LABEL_HEIGHT, Layout, placeLabels } from './layout.js';

/** How long a dead node is still to be seen. */
const FADES = 10000;
/** How long a question is on its way, for an eye to follow it. */
const FLIES = 900;
/** Room at each edge, for a circle and the name beneath it. */
const EDGE = 40;
/** With more peers than that, only the best linked are named. */
const NAMED = 60;
/** At most this many labels are drawn, so that a broad search or a mass failure stays fast. */
const LABELS_MAX = 80;
/** Of more links than that only those of the node in question are drawn. */
const LINKS_MAX = 1000;

/** Some people become sick where things move. */
const still = matchMedia('(prefers-reduced-motion: reduce)');

/** How far from the middle seeds stand at least. */
const SEEDS_APART = 52;
/** With more peers than that, circles are the smaller the more there are. */
const LARGE = 80;

const radiusOf = (peer, all) => (5 + Math.sqrt(peer.degree) * 2.4) * Math.min(Math.sqrt(LARGE / all), 1);

export class Drawing {
  #canvas;
  #pen;
  #layout = new Layout();
  #scene = { peers: [], seeds: [], links: {}, lit: new Set() };
  #gone = new Map();
  /** The dead members that the scene lists, by name. Unlike those in `#gone`, they do not fade. */
  #dead = new Map();
  /** What is on its way of what was told at once. */
  #flying = [];
  /** Where each node is on the canvas, and how large. */
  #spots = new Map();
  #scale = 0;
  #hovered = null;
  #asked = false;

  /** `pick` is told the name of a node that is clicked. */
  constructor(canvas, pick = () => {}) {
    this.#canvas = canvas;
    this.#pen = canvas.getContext('2d');
    new ResizeObserver(() => this.#ask()).observe(canvas);
    matchMedia('(prefers-color-scheme: dark)').addEventListener('change', () => this.#ask());
    canvas.addEventListener('pointermove', (event) => this.#hover(this.#under(event)));
    canvas.addEventListener('pointerleave', () => this.#hover(null));
    canvas.addEventListener('click', (event) => pick(this.#under(event)));
  }

  /**
   * What there is to see: `peers` and `seeds`, each with `name`, `label` and `state` (well, suspected, unreachable, still, dead), and
   * `epoch` where that is to be seen; which seed `leads`; `links` by name; the names that are `lit`; and `flights`,
   * `from` whom `to` whom, which `part` of the way, and of what `kind`. Of the past no links are known: they only give
   * places. Whoever is missing since the last scene fades, unless `fades` is false; `left` has those who went in order.
   * `dead` lists former members, each with `name` and `label`, that are drawn without fading.
   * A peer's optional `fadingLabel` replaces its label once it is gone.
   */
  show(scene) {
    const before = new Map(this.#scene.peers.map((peer) => [peer.name, peer.fadingLabel ?? peer.label]));
    const now = new Set(scene.peers.map((peer) => peer.name));
    for (const [name, label] of before) {
      const node = this.#layout.nodes.get(name);
      if (!now.has(name) && node && !scene.past && scene.fades !== false) {
        this.#gone.set(name, { ...node, label, since: performance.now(), left: scene.left?.has(name) });
      }
    }
    for (const name of now) this.#gone.delete(name);
    if (scene.past) this.#gone.clear();
    this.#scene = scene;
    this.#layout.place([...now], scene.links);
    this.#dead = new Map((scene.dead ?? []).map(({ name, label }) =>
      [name, { ...(this.#dead.get(name) ?? this.#layout.formerPlace(name)), label }]));
    this.#ask();
  }

  /** Has the latter of each pair be asked by the former, for all to see. */
  fly(pairs) {
    if (still.matches) return;
    const since = performance.now();
    this.#flying.push(...pairs.map(([from, to]) => ({ from, to, kind: 'doubt', since })));
    this.#ask();
  }

  /** Forgets the animations that have ended. */
  #expire(now) {
    for (const [name, { since }] of this.#gone) if (now - since >= FADES) this.#gone.delete(name);
    this.#flying = this.#flying.filter(({ since }) => now - since < FLIES);
  }

  #ask() {
    // A hidden page draws no frames, but still receives changes.
    this.#expire(performance.now());
    if (this.#asked) return;
    this.#asked = true;
    requestAnimationFrame((now) => {
      this.#asked = false;
      const moves = this.#layout.step();
      if (!moves || !still.matches) this.#draw(now);
      if (moves || this.#gone.size > 0 || this.#flying.length > 0) this.#ask();
    });
  }

  #hover(name) {
    if (name === this.#hovered) return;
    this.#hovered = name;
    this.#ask();
  }

  /** The node there, if there is one. */
  #under({ offsetX, offsetY }) {
    const isNear = ([, { x, y, radius }]) => Math.hypot(x - offsetX, y - offsetY) < radius + 6;
    return [...this.#spots].find(isNear)?.[0] ?? null;
  }

  #draw(now) {
    const { clientWidth: width, clientHeight: height } = this.#canvas;
    const dense = devicePixelRatio;
    if (this.#canvas.width !== Math.round(width * dense) || this.#canvas.height !== Math.round(height * dense)) {
      [this.#canvas.width, this.#canvas.height] = [Math.round(width * dense), Math.round(height * dense)];
    }
    const style = getComputedStyle(this.#canvas);
    const colour = (name) => style.getPropertyValue(`--${name}`);
    this.#pen.setTransform(dense, 0, 0, dense, 0, 0);
    this.#pen.clearRect(0, 0, width, height);
    const nodes = [...this.#layout.nodes.values()];
    const [right, down] = [width, height].map((whole) => Math.max(whole / 2 - EDGE, 1));
    const reachOf = ({ x, y }) => Math.max(Math.abs(x) / right, Math.abs(y) / down);
    this.#expire(now);
    const departed = new Map([...this.#gone, ...this.#dead]);
    const reach = [...nodes, ...departed.values()].reduce((most, node) => Math.max(most, reachOf(node)), INNER / down);
    // Nobody moves because another one came, as long as all have room and the room is used.
    const fitting = Math.min(1 / reach, 2.5);
    if (this.#scale > fitting || this.#scale < fitting * 0.7) this.#scale = fitting;
    const spotOf = (node, radius) =>
      ({ x: width / 2 + node.x * this.#scale, y: height / 2 + node.y * this.#scale, radius });
    this.#spots = new Map(nodes.map((node) => [node.name, spotOf(node, radiusOf(node, nodes.length))]));
    this.#scene.seeds.forEach((seed, place, all) => {
      // However small all is drawn, their names have room.
      const radius = Math.max(INNER * 0.5, SEEDS_APART / this.#scale);
      const [angle, far] = [(place / all.length) * 2 * Math.PI - Math.PI / 2, all.length > 1 ? radius : 0];
      this.#spots.set(seed.name, spotOf({ x: Math.cos(angle) * far, y: Math.sin(angle) * far }, 7));
    });
    for (const [name, node] of departed) this.#spots.set(name, spotOf(node, 7));
    const links = this.#scene.past ? [] : this.#drawLinks(colour);
    for (const peer of this.#scene.peers) this.#drawRim(peer, this.#spots.get(peer.name));
    this.#drawWell(this.#scene.peers.filter(({ state }) => state === 'well'), colour('peer'));
    for (const peer of this.#scene.peers) this.#drawPeer(peer, colour);
    for (const seed of this.#scene.seeds) this.#drawSeed(seed, colour);
    const flying = this.#flying.map((flight) => ({ ...flight, part: Math.max(now - flight.since, 0) / FLIES }));
    for (const flight of [...(this.#scene.flights ?? []), ...flying]) this.#drawFlight(flight, colour);
    const opacityOf = ({ since = now }) => Math.min(1 - (now - since) / FADES, 1);
    for (const [name, node] of departed) {
      const spot = this.#spots.get(name);
      this.#pen.globalAlpha = opacityOf(node);
      if (node.left) this.#drawRing(spot, 0, colour('quiet'), 2);
      else this.#drawCross(spot, colour('dead'));
      this.#pen.globalAlpha = 1;
      if (this.#scene.lit.has(name)) this.#drawRing(spot, 4, colour('text'), 2);
    }
    const former = [...departed].map(([name, node]) =>
      ({ name, label: node.label, ink: node.left ? 'quiet' : 'dead', opacity: opacityOf(node), margin: 6 }));
    this.#drawLabels(this.#chooseLabels(former), links, { width, height }, colour);
  }

  /** Returns the lines that it drew. */
  #drawLinks(colour) {
    const pen = this.#pen;
    const lines = [];
    const isLit = ({ source, target }) => [source, target].some(({ name }) => name === this.#hovered);
    const isFew = this.#layout.links.length <= LINKS_MAX;
    for (const [links, stroke, alpha] of [
      [isFew ? this.#layout.links.filter((link) => !isLit(link)) : [], colour('link'), 0.8],
      [this.#layout.links.filter(isLit), colour('text'), 1],
    ]) {
      pen.beginPath();
      for (const { source, target } of links) {
        const [from, to] = [this.#spots.get(source.name), this.#spots.get(target.name)];
        pen.moveTo(from.x, from.y);
        pen.lineTo(to.x, to.y);
        lines.push({ from, to });
      }
      [pen.strokeStyle, pen.globalAlpha, pen.lineWidth] = [stroke, alpha, 1];
      pen.stroke();
    }
    pen.globalAlpha = 1;
    return lines;
  }

  #drawSeed(seed, colour) {
    const pen = this.#pen;
    const { x, y } = this.#spots.get(seed.name);
    pen.fillStyle = colour('paper');
    pen.fillRect(x - 10, y - 10, 20, 20);
    this.#drawRim(seed, { x, y, radius: 10 });
    if (seed.state === 'dead') this.#drawCross({ x, y }, colour('dead'));
    else {
      [pen.fillStyle, pen.strokeStyle, pen.lineWidth] = [colour('seed'), colour('seed'), 2];
      if (seed.state === 'well') pen.fillRect(x - 7, y - 7, 14, 14);
      else pen.strokeRect(x - 6, y - 6, 12, 12);
      if (seed.leads) pen.strokeRect(x - 11, y - 11, 22, 22);
    }
    if (this.#scene.lit.has(seed.name)) this.#drawRing({ x, y, radius: 14 }, 2, colour('text'), 2);
  }

  /** All at once: of a thousand, each for itself would take too long. */
  #drawWell(peers, fill) {
    const pen = this.#pen;
    pen.beginPath();
    for (const { name } of peers) {
      const { x, y, radius } = this.#spots.get(name);
      pen.moveTo(x + radius, y);
      pen.arc(x, y, radius, 0, 2 * Math.PI);
    }
    pen.fillStyle = fill;
    pen.fill();
  }

  /** What is to be seen of one but that it is well. */
  #drawPeer(peer, colour) {
    const pen = this.#pen;
    const spot = this.#spots.get(peer.name);
    if (peer.state === 'dead') return this.#drawCross(spot, colour('dead'));
    if (peer.state !== 'well') {
      pen.beginPath();
      pen.arc(spot.x, spot.y, spot.radius, 0, 2 * Math.PI);
      const isInDoubt = peer.state === 'suspected' || peer.state === 'unreachable';
      [pen.strokeStyle, pen.lineWidth] = [colour(isInDoubt ? 'suspected' : 'peer'), 3];
      pen.setLineDash(isInDoubt ? [4, 3] : []);
      pen.stroke();
      pen.setLineDash([]);
    }
    if (this.#scene.lit.has(peer.name)) this.#drawRing(spot, 4, colour('text'), 2);
  }

  /** The colour says which view a node has: where all are the same, all agree. */
  #drawRim({ epoch }, spot) {
    if (epoch) this.#drawRing(spot, 5, `hsl(${(epoch * 67) % 360} 65% 50%)`, 4);
  }

  #drawRing({ x, y, radius }, apart, stroke, width) {
    const pen = this.#pen;
    pen.beginPath();
    pen.arc(x, y, radius + apart, 0, 2 * Math.PI);
    [pen.strokeStyle, pen.lineWidth] = [stroke, width];
    pen.stroke();
  }

  /** What doubts make is a diamond, everything else a dot. */
  #drawFlight({ from, to, part, kind }, colour) {
    const [begin, end] = [this.#spots.get(from), this.#spots.get(to)];
    if (!begin || !end) return;
    const pen = this.#pen;
    const [x, y] = [begin.x + (end.x - begin.x) * part, begin.y + (end.y - begin.y) * part];
    pen.fillStyle = colour(kind === 'doubt' ? 'suspected' : kind === 'news' ? 'agreed' : 'quiet');
    pen.beginPath();
    const corners = [[0, -6], [6, 0], [0, 6], [-6, 0]];
    if (kind === 'doubt') corners.forEach(([right, down]) => pen.lineTo(x + right, y + down));
    else pen.arc(x, y, kind === 'news' ? 4 : 2.5, 0, 2 * Math.PI);
    pen.fill();
  }

  #drawCross({ x, y }, stroke) {
    const pen = this.#pen;
    pen.beginPath();
    for (const side of [-1, 1]) {
      pen.moveTo(x - 7, y - 7 * side);
      pen.lineTo(x + 7, y + 7 * side);
    }
    [pen.strokeStyle, pen.lineWidth] = [stroke, 3];
    pen.stroke();
  }

  /** Returns the nodes to label, most important first. `margin` is the room that rings take around a node. */
  #chooseLabels(former) {
    const { peers, seeds, lit } = this.#scene;
    const degreeOf = ({ name }) => this.#layout.nodes.get(name).degree;
    const isWanted = ({ name, state }) => name === this.#hovered || lit.has(name) || state === 'dead';
    const named = peers.toSorted((a, b) => isWanted(b) - isWanted(a) || degreeOf(b) - degreeOf(a))
      .filter((peer, rank) => isWanted(peer) || peers.length <= NAMED || rank < 12)
      .map(({ name, label, state, epoch }) =>
        ({ name, label, ink: state === 'dead' ? 'dead' : 'text', margin: epoch || lit.has(name) ? 7 : 2 }));
    const ofSeeds = seeds.map(({ name, label, state }) =>
      ({ name, label, ink: state === 'dead' ? 'dead' : 'seed', margin: 10, isRequired: true }));
    const rankOf = ({ name }) => (name === this.#hovered ? 2 : Number(lit.has(name)));
    return [...ofSeeds, ...[...former, ...named].sort((a, b) => rankOf(b) - rankOf(a))].slice(0, LABELS_MAX);
  }

  /** Draws each label on a background, so that it stays readable where it cannot avoid a link. */
  #drawLabels(chosen, links, canvas, colour) {
    const pen = this.#pen;
    const paper = colour('paper');
    [pen.textAlign, pen.font] = ['center', '12px system-ui, sans-serif'];
    const labels = chosen.map((each) => {
      const spot = this.#spots.get(each.name);
      return { ...each, spot, radius: spot.radius + each.margin, width: pen.measureText(each.label).width + 4 };
    });
    const radii = new Map(labels.map(({ spot, radius }) => [spot, radius]));
    const spots = [...this.#spots.values()].map((spot) => ({ ...spot, radius: radii.get(spot) ?? spot.radius }));
    for (const { label, ink, opacity = 1, width, box } of placeLabels(labels, spots, links, canvas)) {
      [pen.fillStyle, pen.globalAlpha] = [paper, opacity];
      pen.fillRect(box.left, box.top, width, LABEL_HEIGHT);
      pen.fillStyle = colour(ink);
      pen.fillText(label, box.left + width / 2, box.bottom - 4);
    }
    pen.globalAlpha = 1;
  }
}
