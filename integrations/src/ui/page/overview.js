// The summaries of the problems and the services above the map.

import { make, the } from './dom.js';
import { loadHistory } from './history.js';
import { listInstances } from './instances.js';
import { compareStates } from './listing.js';
import { marked } from './parts.js';
import { keyed, patch } from './patch.js';
import { failuresOf, markOf, selectProblems, summaryOf } from './problems.js';
import { hrefOf, link, linkTo } from './routes.js';
import { serviceRows, withVanished } from './service-rows.js';

const ROWS_MAX = 5;

/** Fills the section `id` with the first `rows` of `count`, and links to the view of the same name for the rest. */
const showSection = (id, rows, count) => {
  const more = count - rows.length;
  the(id).hidden = count === 0;
  patch(the(id).querySelector('ul'), ...rows,
    more > 0 ? keyed('and more', make('li', { className: 'quiet' }, link(hrefOf([id]), `and ${more.toLocaleString('en')} more`))) : null);
};

const listServices = (cluster, feeds) => {
  const { events } = loadHistory({ cluster, feeds }, { since: '1h' }, cluster.epoch);
  return serviceRows(withVanished(listInstances(cluster, events), cluster), cluster).filter(({ state }) => state !== 'removed');
};

/** Lists the worst problems and services. Neither is known of a past epoch. */
export const showOverview = ({ cluster, feeds }, isPast) => {
  const failures = isPast ? [] : failuresOf(cluster);
  showSection('problems', selectProblems(failures, ROWS_MAX)
    .map((problem) => make('li', {}, marked(markOf(problem), summaryOf(problem, cluster)))), failures.length);
  const services = isPast || !cluster.hasView ? [] : listServices(cluster, feeds);
  showSection('services', services.sort(compareStates).slice(0, ROWS_MAX).map(({ name, state, text }) =>
    keyed(name, make('li', {}, marked(state, make('b', {}, linkTo('services', name)), `: ${text}`)))), services.length);
};
