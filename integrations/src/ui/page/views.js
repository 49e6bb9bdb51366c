// The frame of the full-width views: the navigation, the heading, the search and the grouping.

import { make, the } from './dom.js';
import { compareNames, groupingsOf } from './listing.js';
import { note, userText } from './parts.js';
import { keyed, patch } from './patch.js';
import { hrefOf, hrefWith, isAddress, isName, link, linkTo, parseRoute } from './routes.js';
import { ShardMap } from './shard-map.js';
import { electionsView, electionView } from './view-elections.js';
import { historyView } from './view-history.js';
import { membersView, memberView } from './view-members.js';
import { problemsView } from './view-problems.js';
import { seedsView, seedView } from './view-seeds.js';
import { instanceView, servicesView, serviceView } from './view-services.js';
import { shardGroupsView, shardGroupView } from './view-shards.js';

/** The maximum number of keys that the grouping offers. A URL may name any other. */
const GROUPINGS_MAX = 200;

/**
 * Each section's `title`, its `views` by the number of further segments of the path,
 * and whether its present state `isKnown`. Leaders and owners are unknown until the first poll of the seeds ends.
 * The second segment must be a name, unless the section has its own `isValid`.
 *
 * A view returns its `title`, and the nodes of its `summary` and its `body`. It may add a `hint` for the search, the
 * `items` to group, the `names` that it lists, and a shard `map` with a `caption`.
 */
const SECTIONS = new Map([
  ['services', { title: 'Services', views: { 0: servicesView, 1: serviceView, 3: instanceView }, isKnown: ({ cluster }) => cluster.epoch > 0 }],
  ['elections', { title: 'Elections', views: { 0: electionsView, 1: electionView }, isKnown: ({ cluster, isPolled }) => isPolled && cluster.hasElections }],
  ['shard-groups', { title: 'Shard groups', views: { 0: shardGroupsView, 1: shardGroupView }, isKnown: ({ cluster, isPolled }) => isPolled && cluster.hasShardGroups }],
  ['history', { title: 'History', views: { 0: historyView }, isKnown: () => true }],
  ['members', { title: 'Members', views: { 0: membersView, 1: memberView }, isValid: isAddress, isKnown: ({ cluster, isPolled }) => isPolled && cluster.hasView }],
  ['seeds', { title: 'Seeds', views: { 0: seedsView, 1: seedView }, isValid: isAddress, isKnown: () => true }],
  ['problems', { title: 'Problems', views: { 0: problemsView }, isKnown: ({ cluster }) => Boolean(cluster.report ?? cluster.reportError) }],
]);

const describeView = (context) => {
  const { cluster, route: { path: [name, ...rest] } } = context;
  const section = SECTIONS.get(name);
  const view = section?.views[rest.length];
  if (!view || (rest.length > 0 && !(section.isValid ?? isName)(rest[0]))) return { title: 'No such page', body: [note('The address names no view of this page.')] };
  const described = view(context, ...rest);
  const without = (text) => ({ title: described.title, hint: described.hint, body: [note(text), described.body.find((it) => it?.id === 'history') ?? null] });
  if (section.isKnown(context) || cluster.isEmpty) return described;
  return without(cluster.lost ? `The present state is unknown while ${cluster.lostReason}.` : 'The present state is not known yet.');
};

export class Views {
  #form = the('tools');
  #map;
  #route = { path: [], query: {} };

  /** `onChange` is called after a control has changed the URL. */
  constructor(onChange) {
    const change = (changes, method = 'replaceState') => {
      window.history[method](null, '', hrefWith(this.#route, changes));
      onChange();
    };
    const { q, by, shard } = this.#form.elements;
    this.#form.onsubmit = (event) => event.preventDefault();
    q.oninput = () => change({ q: q.value, page: null, events: null });
    by.onchange = () => change({ by: by.value, group: null, page: null }, 'pushState');
    shard.oninput = () => change({ shard: shard.value, events: null });
    this.#map = new ShardMap(the('owners').querySelector('canvas'), (selected) => change({ shard: selected, events: null }));
  }

  focusSearch() {
    this.#form.elements.q.focus();
  }

  /** Shows the view of `context.route`, or the overlay if its path is empty. */
  show(context) {
    const former = this.#route;
    const { path } = this.#route = context.route;
    the('view').hidden = path.length === 0;
    the('overlay').hidden = the('timeline').hidden = path.length > 0;
    for (const anchor of document.querySelectorAll('nav a')) {
      anchor.ariaCurrent = parseRoute(anchor.hash).path[0] === path[0] ? 'page' : null;
    }
    const view = path.length > 0 ? describeView(context) : null;
    if (view) this.#showView(view, context);
    else patch(the('content'));
    const title = view ? `${the('title').textContent} · Coterie` : 'Coterie';
    if (document.title !== title) document.title = title;
    if (hrefOf(former.path) !== hrefOf(path)) this.#arrive(former);
    else if (former.query.page !== context.route.query.page && the('content').getBoundingClientRect().top < 0) the('content').scrollIntoView();
  }

  /** Moves the focus to the link that leads back to the `former` route, or else to the heading. */
  #arrive(former) {
    window.scrollTo(0, 0);
    if (document.activeElement.matches('nav a')) return;
    const left = hrefOf(former.path);
    const back = this.#route.path.length > 0 && [...the('content').querySelectorAll('td a')].find(({ hash }) => hash.split('?')[0] === left);
    if (back) back.focus();
    else if (this.#route.path.length > 0) the('title').focus({ preventScroll: true });
    else if (this.#route.query.death) the('panel').focus();
  }

  #showView({ title, summary = [], hint, items, names, map, caption, body }, { cluster, route }) {
    const { path, query } = route;
    const section = SECTIONS.get(path[0]);
    const trail = path.slice(0, section ? Math.min(path.length - 1, 2) : 0)
      .map((name, index) => link(hrefOf(path.slice(0, index + 1)), index === 0 ? section.title : userText(name, 63)));
    patch(the('trail'), ...trail);
    patch(the('title'), userText(title));
    patch(the('summary'), make('span', {}, ...summary.flatMap((part) => (part ? [part, ' '] : []))));
    this.#showTools(hint, items, map, query);
    the('owners').hidden = !map;
    if (map) {
      this.#map.show(map);
      patch(the('owners').querySelector('p'), make('span', {}, ...caption));
    }
    const isStale = path[0] === 'services' && !cluster.hasView && cluster.epoch > 0;
    // A name that is not listed any more still has a history.
    const unlisted = names && isName(query.q ?? '') && ![...names].some((name) => name.includes(query.q));
    patch(the('content'),
      isStale ? keyed('stale', make('p', { className: 'outage' }, `This may be out of date. The last view received is shown, epoch ${cluster.epoch}.`)) : null,
      ...body,
      unlisted ? keyed('unlisted', note('If this is a former name, see the history of ', linkTo(path[0], query.q), '.')) : null);
  }

  #showTools(hint, items, map, query) {
    const { q, by, shard } = this.#form.elements;
    // Setting an equal value would move the caret, and a number that is being typed reads as empty.
    const set = (control, value = '') => {
      if (control.value !== value) control.value = value;
    };
    this.#form.hidden = !hint;
    q.placeholder = hint ?? '';
    set(q, query.q);
    shard.parentElement.hidden = !map;
    shard.max = map ? map.cells.length - 1 : 0;
    set(shard, query.shard);
    by.parentElement.hidden = !items;
    const offered = [...new Set([query.by, ...groupingsOf(items ?? []).slice(0, GROUPINGS_MAX)])].filter(Boolean).sort(compareNames);
    const option = (value) => keyed(value, make('option', { value }, userText(value.slice(value.indexOf('.') + 1), 30).textContent));
    const options = (label, isMetadata) => {
      const values = offered.filter((value) => value.startsWith('meta.') === isMetadata);
      return values.length > 0 ? keyed(label, make('optgroup', { label }, ...values.map(option))) : null;
    };
    patch(by, make('option', { value: '' }, 'nothing'), options('Tag of the member', false), options('Metadata of the instance', true));
    set(by, query.by);
  }
}
