// The headline: the node's list of problems, and what only the page knows about its connection and the nodes' views.

import { refusal, visitor } from './api.js';
import { abbreviate } from './cluster.js';
import { make, the } from './dom.js';
import { failuresOf, selectProblems, summaryOf } from './problems.js';

/** The maximum number of problems that the headline names. */
const NAMED_MAX = 3;

/** Joins the first two items and counts the rest. */
const firstTwo = (items) => `${items.slice(0, 2).join(', ')}${items.length > 2 ? ` and ${items.length - 2} more` : ''}`;

/** Names the nodes whose view differs from this node's, or returns an empty string. */
export const describeDivergence = (cluster) => {
  const names = firstTwo(cluster.diverged.map((address) => cluster.nameAt(address)));
  return names && `views differ at the same epoch: this node disagrees with ${names}`;
};

/** Names the nodes that lack the newest view, or returns an empty string. */
export const describeLag = (cluster) => firstTwo((cluster.agreement?.behind ?? [])
  .map(({ address, epoch }) => `${cluster.nameAt(address)} ${epoch === null ? 'is not connected' : 'has an older member list'}`));

const describeFailures = (cluster, count) => {
  const failures = failuresOf(cluster);
  // The node omits only problems of a kind that it also lists.
  if (failures.length === 0) return '';
  const named = selectProblems(failures, count).map((problem) => summaryOf(problem, cluster));
  const more = failures.length - named.length + (cluster.report.omitted ?? 0);
  return [...named, ...(more > 0 ? [`and ${more} more`] : [])].join('; ');
};

/** Returns the state and the text. Only `agreed` is green. */
const describe = (cluster, isForming) => {
  const { agreement, lost, seedsError, trouble } = cluster;
  if (lost && cluster.isSilent && !refusal) return ['behind', `no answer since ${lost.toLocaleTimeString()}`];
  if (lost) return ['unknown', cluster.lostReason];
  const divergence = describeDivergence(cluster);
  if (divergence) return ['diverged', [divergence, describeFailures(cluster, 1)].filter(Boolean).join('; ')];
  const failures = describeFailures(cluster, NAMED_MAX);
  if (failures) return [cluster.problems.some(({ severity }) => severity === 'outage') ? 'outage' : 'behind', failures];
  if (seedsError?.status === 503) return ['stuck', 'unknown: this node cannot reach any seed'];
  if (isForming) return ['unknown', 'waiting for a cluster: the queried seed has not bootstrapped or joined one'];
  if (cluster.isEmpty) return ['unknown', 'waiting for the first member'];
  if (trouble) return ['unknown', `unknown: ${abbreviate(trouble, 120)}`];
  if (!cluster.seeds?.suspected || !agreement) return ['unknown', 'querying the seeds'];
  const text = `${agreement.nodes - agreement.behind.length} of ${agreement.nodes} nodes agree`;
  if (agreement.behind.length > 0) return ['behind', `${text}; ${describeLag(cluster)}`];
  if (cluster.isOverdue || !cluster.hasFreshReport) return ['unknown', 'waiting for the seeds to answer'];
  return ['agreed', `${text}, no problems`];
};

/** Names the token in use and its rights, if there is one. */
export const showLogin = () => {
  const { login, is_rejected: isRejected } = visitor;
  const parts = login ? ['logged in as ', make('b', {}, make('bdi', {}, login.name)), ` · ${login.rights}`]
    : isRejected ? ['not logged in: the node rejected the token'] : [];
  the('user').hidden = parts.length === 0;
  the('user').replaceChildren(...parts);
};

/** Updates the headline. `isForming` says that the queried seed is in no cluster yet. */
export const showHeadline = (cluster, isForming) => {
  const [state, text] = describe(cluster, isForming);
  const headline = the('agreement');
  headline.dataset.state = state;
  // A screen reader announces every update.
  if (headline.lastChild.textContent === text) return;
  const [first, ...rest] = text.split(/(?=; )/);
  headline.lastChild.replaceChildren(first, make('small', {}, rest.join('')));
};
