// A table with a search, a grouping and pages. It bounds the number of elements, however many rows there are.

import { make } from './dom.js';
import { marked, note, paginate, userText } from './parts.js';
import { keyed } from './patch.js';
import { hrefWith, link } from './routes.js';

/** The maximum numbers of rows and of groups on one page. */
const ROWS_MAX = 100;
const GROUPS_MAX = 20;

/** The order of the states of groups and rows: problems come first. */
const STATES = ['unhealthy', 'lost', 'degraded', 'draining', 'healthy', 'removed'];

export const compareNames = new Intl.Collator('en', { numeric: true }).compare;

/** Orders objects by their `state`, and then by their `name`. */
export const compareStates = (a, b) => STATES.indexOf(a.state) - STATES.indexOf(b.state) || compareNames(a.name, b.name);

/** Returns a map from each result of `keyOf` to its items. */
export const groupBy = (items, keyOf) => {
  const groups = new Map();
  for (const item of items) {
    const key = keyOf(item);
    if (!groups.has(key)) groups.set(key, []);
    groups.get(key).push(item);
  }
  return groups;
};

/** Returns a function that checks whether a list of texts contains every word of the search. */
export const matcherOf = ({ query }) => {
  const words = (query.q ?? '').toLowerCase().split(/\s+/).filter(Boolean);
  return (textsOf) => {
    if (words.length === 0) return true;
    const text = ` ${textsOf().join(' ')}`.toLowerCase();
    // A search for "healthy" must not find "unhealthy".
    return words.every((word) => text.includes(word === 'healthy' ? ' healthy' : word));
  };
};

/**
 * Returns the name of the group of an item with a `member` and optional `metadata`. `by` is `tag.KEY` or `meta.KEY`.
 * Tags or metadata that are null are unknown.
 */
export const groupOf = ({ member, metadata }, by) => {
  const key = by.slice(by.indexOf('.') + 1);
  const values = by.startsWith('meta.') ? metadata : member?.tags;
  if (values === null) return `${key} unknown`;
  return values && Object.hasOwn(values, key) ? `${key}=${values[key]}` : `no ${key}`;
};

/** Returns the values of `by` that `items` offer, the most frequent first. */
export const groupingsOf = (items) => {
  const counts = new Map();
  const count = (prefix, values) => {
    for (const key of Object.keys(values ?? {})) counts.set(prefix + key, (counts.get(prefix + key) ?? 0) + 1);
  };
  for (const member of new Set(items.map((item) => item.member))) count('tag.', member?.tags);
  for (const { metadata } of items) count('meta.', metadata);
  return [...counts].sort(([, a], [, b]) => b - a).map(([by]) => by);
};

/**
 * Returns the elements of a listing, as the `q`, `by`, `group` and `page` of the route select them.
 *
 * `rowsOf` turns the items of a group into rows, each with a `key`, a `name` and a `state`. `textsOf` returns what the
 * search sees of a row, and `cellsOf` its cells. `summarize` returns the `state` and the `text` of a group. The search
 * hides rows but changes no count, so that it cannot feign an outage.
 */
export const showListing = (route, { kind, heads, items, rowsOf = (all) => all, textsOf, cellsOf, summarize }) => {
  const { by, group: only } = route.query;
  const matches = matcherOf(route);
  const find = (all) => rowsOf(all).filter((row) => matches(() => textsOf(row))).sort(compareStates);
  const table = (rows) => keyed('table', make('table', { className: kind },
    make('thead', {}, make('tr', {}, ...heads.map((head) => make('th', { scope: 'col' }, head)))),
    make('tbody', {}, ...rows.map((row) =>
      keyed(row.key, make('tr', {}, ...cellsOf(row).map((cell) => make('td', {}, ...[cell].flat()))))))));
  const pagedTable = (rows) => {
    const page = paginate(rows, ROWS_MAX, route, 'page');
    return [table(page.items), page.pager];
  };
  const nothing = note('Nothing matches the search.');
  if (!by) {
    const rows = find(items);
    return rows.length > 0 ? pagedTable(rows) : [nothing];
  }
  const groups = [...groupBy(items, (item) => groupOf(item, by))].filter(([name]) => !only || name === only)
    .map(([name, all]) => ({ name, rows: find(all), ...summarize(all) })).filter(({ rows }) => rows.length > 0).sort(compareStates);
  const section = ({ name, state, text }, ...children) => keyed(`group ${name}`, make('section', { className: 'group' },
    make('h3', {}, userText(name, 80), ' ', marked(state, text)), ...children));
  if (only) {
    const back = keyed('all groups', make('p', {}, link(hrefWith(route, { group: null, page: null }), 'all groups')));
    return [back, groups.length > 0 ? section(groups[0], ...pagedTable(groups[0].rows)) : nothing];
  }
  if (groups.length === 0) return [nothing];
  const page = paginate(groups, GROUPS_MAX, route, 'page');
  // Each of several long groups shows only its first rows, so that the next heading stays near.
  const isShort = page.items.reduce((sum, { rows }) => sum + rows.length, 0) <= ROWS_MAX;
  const shown = isShort ? ROWS_MAX : ROWS_MAX / GROUPS_MAX;
  const more = ({ name, rows }) => keyed('more', make('p', { className: 'pager' },
    link(hrefWith(route, { group: name, page: null }), `show all ${rows.length.toLocaleString('en')}`)));
  return [
    ...page.items.map((group) => section(group, table(group.rows.slice(0, shown)), group.rows.length > shown ? more(group) : null)),
    page.pager,
  ];
};
