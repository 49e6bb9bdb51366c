// One row for each service, for the overview and the list of services.

import { summarize } from './instances.js';
import { groupBy } from './listing.js';
import { lostServices } from './outages.js';
import { failuresAbout, markOf } from './problems.js';
import { isName } from './routes.js';

/** Returns `instances`, and a placeholder for each service that has none but that the seeds or a problem name. */
export const withVanished = (instances, cluster) => {
  const listed = new Set(instances.map(({ service }) => service));
  const named = cluster.problems.filter(({ subject }) => subject === 'service').flatMap(({ names }) => names).filter(isName);
  const vanished = [...new Set([...lostServices(cluster), ...named])].filter((name) => !listed.has(name));
  return [...instances, ...vanished.map((service) => ({ service, isPlaceholder: true, member: { tags: null }, metadata: null }))];
};

/**
 * Returns the `state`, `text` and `counts` of a service's `instances`. If the node reports a failure that they do not show,
 * that decides the state, and `fault` describes it. If they are only a part of the service, a healthy part stays healthy.
 */
export const summarizeService = (name, instances, cluster, isPart = false) => {
  const summary = summarize(instances);
  const isGone = summary.state === 'removed';
  if (isGone && lostServices(cluster).includes(name)) return { ...summary, state: 'unhealthy', fault: 'its last instance has died' };
  const [problem] = failuresAbout(cluster, 'service', name);
  const isHidden = problem && (isGone || (!isPart && ['healthy', 'draining'].includes(summary.state)));
  return isHidden ? { ...summary, state: markOf(problem), fault: problem.summary } : summary;
};

/** Returns the rows for items of `withVanished`. */
export const serviceRows = (items, cluster, isPart) => [...groupBy(items, ({ service }) => service)].map(([name, own]) => {
  const instances = own.filter(({ isPlaceholder }) => !isPlaceholder);
  return { key: name, name, instances, ...summarizeService(name, instances, cluster, isPart) };
});
