// The plot of the overlay's degree distribution.

import { make, the } from './dom.js';

/** Up to this degree, each degree has a column. It is the default of `--max-neighbours`. */
const EXACT_MAX = 16;

/** Returns the degree of each of `addresses`. One end's report is enough for a link, because JSON members send none. */
export const degreesOf = (addresses, links) => {
  const neighbours = new Map(addresses.map((address) => [address, new Set()]));
  for (const [from, own] of neighbours) {
    for (const to of (links[from] ?? []).filter((address) => neighbours.has(address))) {
      own.add(to);
      neighbours.get(to).add(from);
    }
  }
  return [...neighbours.values()].map(({ size }) => size);
};

/** Counts the degrees in ranges from `low` to `high`. Above `EXACT_MAX`, each range is twice as wide as the last. */
export const histogram = (degrees) => {
  const columns = [];
  const highest = Math.max(EXACT_MAX, ...degrees);
  for (let low = 0; low <= highest; low = columns.at(-1).high + 1) {
    const high = low <= EXACT_MAX ? low : 2 * (low - 1);
    columns.push({ low, high, count: degrees.filter((degree) => low <= degree && degree <= high).length });
  }
  return columns;
};

/** Plots the number of members by degree. The scale is logarithmic, so that a single hub stays visible. */
export const showDegrees = (addresses, links) => {
  const section = the('degrees');
  section.hidden = addresses.length === 0;
  if (section.hidden || !section.open) return;
  const degrees = degreesOf(addresses, links);
  const columns = histogram(degrees);
  const tallest = Math.max(...columns.map(({ count }) => count));
  const column = ({ low, high, count }) => {
    const range = low === high ? `${low}` : `${low} to ${high}`;
    const title = `${range} ${high === 1 ? 'link' : 'links'}: ${count} ${count === 1 ? 'member' : 'members'}`;
    const bar = make('i');
    bar.style.setProperty('--share', Math.log1p(count) / Math.log1p(tallest));
    return make('li', { title, ariaLabel: title },
      make('b', {}, count > 0 ? `${count}` : ''), bar, make('span', {}, low === high ? range : `≤${high}`));
  };
  const mean = degrees.reduce((sum, degree) => sum + degree, 0) / degrees.length;
  section.querySelector('ol').replaceChildren(...columns.map(column));
  section.querySelector('p').textContent =
    `Members (log scale) by number of links. Mean ${mean.toFixed(1)}, highest ${Math.max(...degrees)}.`;
};
