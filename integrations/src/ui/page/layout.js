// Where nodes stand. Whoever has found a place keeps it: nobody jumps because another one came.

/** Room in the middle, for the seeds. */
export const INNER = 100;

/** So many peers have room in a ring around them. */
const RING = 24;

/** Room around a node, for its circle and half of its name. */
const ROOM = 28;
const ROOMY = 300;

/** How long it may be thought about places between two pictures. */
const STEP_MS = 5;

/** An angle for a name, the same at every visit. */
const angleOf = (name) => {
  let hash = 2166136261;
  for (const letter of name) hash = Math.imul(hash ^ letter.codePointAt(0), 16777619);
  return ((hash >>> 0) / 2 ** 32) * 2 * Math.PI;
};

/** Keeps what it moves out of the middle. */
const outside = (nodes) => () => {
  for (const node of nodes) {
    const distance = Math.hypot(node.x, node.y) || 1;
    if (distance < INNER) {
      node.vx += (node.x / distance) * (INNER - distance) * 0.8;
      node.vy += (node.y / distance) * (INNER - distance) * 0.8;
    }
  }
};

/** How many places are kept of nodes that are gone: they may come back, and the past shows them. */
const KEPT = 10_000;

export class Layout {
  /** Peers, by name: `x`, `y` and `degree`. */
  nodes = new Map();
  /** Everybody who ever had a place. */
  #kept = new Map();
  /** Pairs of them. */
  links = [];
  #forces = null;
  #told = null;
  #hasLinks = false;

  /** These peers are there now, linked as told. */
  place(names, told) {
    const isKnown = names.length === this.nodes.size && names.every((name) => this.nodes.has(name));
    if (isKnown && told === this.#told) return;
    this.#told = told;
    const known = new Set(names.filter((name) => this.#kept.has(name)));
    const places = new Map(names.map((name) => [name, this.#kept.get(name) ?? this.#beside(name, told[name])]));
    const pairs = new Map();
    for (const [one, others] of Object.entries(told)) {
      for (const other of others) {
        if (places.has(one) && places.has(other)) pairs.set([one, other].sort().join(), [one, other]);
      }
    }
    if (isKnown && pairs.size === this.links.length && this.links.every((link) => pairs.has(link.key))) return;
    // Until there are links, and where hardly anybody has been seen before, there are no places to keep.
    const isNew = (!this.#hasLinks && pairs.size > 0) || known.size === 0;
    this.#hasLinks ||= pairs.size > 0;
    // Whoever is back stands where it stood, if nobody else does meanwhile.
    const isOn = (node) => (other) => other !== node && Math.hypot(other.x - node.x, other.y - node.y) < ROOM;
    for (const name of known) {
      const node = places.get(name);
      if (!this.nodes.has(name) && [...this.nodes.values()].some(isOn(node))) [node.fx, node.fy] = [null, null];
    }
    this.nodes = places;
    for (const [name, node] of places) {
      this.#kept.delete(name);
      this.#kept.set(name, node);
    }
    while (this.#kept.size > Math.max(KEPT, places.size)) this.#kept.delete(this.#kept.keys().next().value);
    this.links = [...pairs].map(([key, [one, other]]) => ({ key, source: places.get(one), target: places.get(other) }));
    for (const node of places.values()) {
      node.degree = 0;
      node.fx = isNew ? null : node.fx;
      node.fy = isNew ? null : node.fy;
    }
    for (const { source, target } of this.links) [source, target].forEach((node) => (node.degree += 1));
    const nodes = [...places.values()];
    this.#forces = d3.forceSimulation(nodes).stop()
      .force('apart', d3.forceManyBody().strength(-260).distanceMax(400))
      .force('outside', outside(nodes));
    // Among many there is none, and to look for it would take longer than a picture may.
    if (nodes.length <= ROOMY) this.#forces.force('room', d3.forceCollide(ROOM));
    const links = d3.forceLink(this.links).distance(70);
    // A few stand around the seeds; of many, those that are linked stand together.
    if (nodes.length <= RING) {
      this.#forces.force('links', links.strength(0.02)).force('ring', d3.forceRadial(INNER * 1.7).strength(0.5));
    } else {
      this.#forces.force('links', links)
        .force('x', d3.forceX().strength(0.05))
        .force('y', d3.forceY().strength(0.05));
    }
  }

  /** Some steps towards rest; whether anything moved. */
  step() {
    if (!this.#forces) return false;
    const began = performance.now();
    while (performance.now() - began < STEP_MS && this.#forces.alpha() >= this.#forces.alphaMin()) this.#forces.tick();
    if (this.#forces.alpha() < this.#forces.alphaMin()) {
      for (const node of this.nodes.values()) [node.fx, node.fy] = [node.x, node.y];
      this.#forces = null;
    }
    return true;
  }

  /** Returns a position for a node that is not in the layout: its last one, or else a free one. */
  formerPlace(name) {
    if (this.#kept.has(name)) return this.#kept.get(name);
    const nodes = [...this.nodes.values()];
    const isFree = ({ x, y }) => nodes.every((node) => Math.hypot(node.x - x, node.y - y) >= 2 * ROOM);
    const tries = [...Array(8).keys()].map((attempt) => this.#beside(`${attempt} ${name}`));
    return tries.find(isFree) ?? tries[0];
  }

  #beside(name, neighbours = []) {
    const angle = angleOf(name);
    const near = neighbours.map((other) => this.#kept.get(other)).find(Boolean);
    const [x, y, far] = near ? [near.x, near.y, 60] : [0, 0, 220];
    return { name, x: x + Math.cos(angle) * far, y: y + Math.sin(angle) * far, degree: 0 };
  }
}

/** The height of a label's background, in pixels. */
export const LABEL_HEIGHT = 16;

/** The gaps between a node and its label that are tried, in pixels. */
const LABEL_GAPS = [2, 12, 24];

/** The directions that are tried, as turns in radians from the preferred one, smallest first. */
const LABEL_TURNS = [0, 1, -1, 2, -2, 3, -3, 4, -4, 5, -5, 6, -6, 7, -7, 8].map((step) => (step * Math.PI) / 8);

/** With more links and nodes than this near a label, no place is free, so only four places are tried. */
const CROWDED = 60;
const CROWDED_TURNS = [0, Math.PI / 2, -Math.PI / 2, Math.PI];

/** The cost of each thing that a label covers. A label is left out if it cannot avoid another label. */
const COVER_COST = { link: 1, node: 20, label: 1e6 };

const grow = ({ left, top, right, bottom }, by) =>
  ({ left: left - by, top: top - by, right: right + by, bottom: bottom + by });

const overlap = (a, b) => a.left < b.right && b.left < a.right && a.top < b.bottom && b.top < a.bottom;

const coversNode = ({ left, top, right, bottom }, { x, y, radius }) =>
  Math.max(left - x, 0, x - right) ** 2 + Math.max(top - y, 0, y - bottom) ** 2 < radius ** 2;

const coversLink = ({ left, top, right, bottom }, { from, to }) => {
  if (Math.max(from.x, to.x) < left || Math.min(from.x, to.x) > right) return false;
  if (Math.max(from.y, to.y) < top || Math.min(from.y, to.y) > bottom) return false;
  // The line crosses the box if the box reaches further along the line's normal than its centre is from the line.
  const [dx, dy] = [to.x - from.x, to.y - from.y];
  const offset = dx * (top + bottom - 2 * from.y) - dy * (left + right - 2 * from.x);
  return Math.abs(offset) <= Math.abs(dx) * (bottom - top) + Math.abs(dy) * (right - left);
};

/** Returns the angle that points away from the links of `spot`. Without links, it points away from the centre. */
const awayFromLinks = (spot, links, canvas) => {
  const angles = links.filter(({ from, to }) => from === spot || to === spot)
    .map(({ from, to }) => (from === spot ? to : from))
    .map(({ x, y }) => Math.atan2(y - spot.y, x - spot.x)).sort((a, b) => a - b);
  if (angles.length === 0) {
    const [x, y] = [spot.x - canvas.width / 2, spot.y - canvas.height / 2];
    return Math.hypot(x, y) < 1 ? Math.PI / 2 : Math.atan2(y, x);
  }
  const gaps = angles.map((angle, index) => (angles[index + 1] ?? angles[0] + 2 * Math.PI) - angle);
  const widest = gaps.indexOf(Math.max(...gaps));
  return angles[widest] + gaps[widest] / 2;
};

/** Returns the box of a label that is `gap` pixels from its node in direction `angle`, moved inside the canvas. */
const labelBox = ({ spot, radius, width }, angle, gap, canvas) => {
  const [x, y] = [Math.cos(angle), Math.sin(angle)];
  // The side or corner of the box that faces the node touches the circle around the node.
  const anchor = (part) => Math.max(-1, Math.min(part * 2, 1));
  const inside = (start, size, whole) => Math.max(1, Math.min(start, whole - size - 1));
  const left = inside(spot.x + x * (radius + gap) + ((anchor(x) - 1) * width) / 2, width, canvas.width);
  const top = inside(spot.y + y * (radius + gap) + ((anchor(y) - 1) * LABEL_HEIGHT) / 2, LABEL_HEIGHT, canvas.height);
  return { left, top, right: left + width, bottom: top + LABEL_HEIGHT };
};

/**
 * Gives each label a `box` inside the canvas that covers as few links, nodes and other labels as possible.
 *
 * A label has the `spot` of its node, the `radius` to keep clear around it, and a `width`. Earlier labels choose first.
 * A label that would cover another one is left out of the result, unless it `isRequired`. `links` have the spots `from`
 * and `to`. All values are in canvas pixels.
 */
export const placeLabels = (labels, spots, links, canvas) => {
  const placed = [];
  for (const label of labels) {
    const { x, y } = label.spot;
    const around = { left: x - label.width, top: y - LABEL_HEIGHT, right: x + label.width, bottom: y + LABEL_HEIGHT };
    const area = grow(around, label.radius + LABEL_GAPS.at(-1) + 2);
    const nearLinks = links.filter((link) => coversLink(area, link));
    const nearSpots = spots.filter((spot) => coversNode(area, spot));
    const preferred = awayFromLinks(label.spot, nearLinks, canvas);
    const isCrowded = !label.isRequired && nearLinks.length + nearSpots.length > CROWDED;
    const [gaps, turns] = isCrowded ? [LABEL_GAPS.slice(0, 1), CROWDED_TURNS] : [LABEL_GAPS, LABEL_TURNS];
    let best = { cost: Infinity };
    for (const [step, gap] of gaps.entries()) {
      for (const turn of turns) {
        // A distant label is harder to match with its node, but that is better than covering a link.
        let cost = step * 0.4;
        if (cost >= best.cost) break;
        const box = labelBox(label, preferred + turn, gap, canvas);
        const padded = grow(box, 1);
        for (const other of placed) if (overlap(padded, other.box)) cost += COVER_COST.label;
        for (const spot of nearSpots) if (cost < best.cost && coversNode(padded, spot)) cost += COVER_COST.node;
        for (const link of nearLinks) if (cost < best.cost && coversLink(padded, link)) cost += COVER_COST.link;
        if (cost < best.cost) best = { cost, box };
      }
    }
    if (best.cost < COVER_COST.label || label.isRequired) placed.push({ ...label, box: best.box });
  }
  return placed;
};
