// The present and the recently removed instances of services, and summaries of their states.

import { nameOf } from './cluster.js';
import { make } from './dom.js';
import { isLoss, showCause } from './history.js';
import { groupBy } from './listing.js';
import { unreachableMembers } from './outages.js';
import { note, pairsOf, showTime, userText } from './parts.js';
import { describeDrain, instancesOf, stateOf } from './services.js';

/** How long a removed instance stays listed. The seeds remember a lost service equally long. */
const RECENT_MS = 3600 * 1000;

const STATES = ['healthy', 'degraded', 'draining', 'unhealthy', 'lost'];

const keyOf = (service, member, id) => `${service} ${member.address} ${id}`;

const addressOf = ({ host, port }, member) => {
  const shown = host?.includes(':') ? `[${host}]` : host ?? member.address.replace(/:\d+$/, '');
  return port ? `${shown}:${port}` : shown;
};

/**
 * Returns the instances of the service `only`, or of all services. Each has its `member`, a `state`, an `address`, a
 * `key` and a `name`. An instance that `events`, newest first, removed in the last hour has that event as `removal`.
 */
export const listInstances = (cluster, events, only) => {
  const all = new Map();
  const unreachable = new Set(unreachableMembers(cluster));
  const add = (instance, member, rest) => {
    const key = keyOf(instance.service, member, instance.id);
    if (!all.has(key)) all.set(key, { ...instance, ...rest, member, key, name: `${instance.id} ${member.tags?.name ?? member.address}` });
  };
  for (const member of cluster.members.values()) {
    for (const instance of instancesOf(member).filter(({ service }) => !only || service === only)) {
      const drain = member.draining && `its member is ${describeDrain(cluster.seeds?.drains?.[member.address])}`;
      const reason = [unreachable.has(member.address) ? 'its member is unreachable' : instance.reason, drain].filter(Boolean).join('; ');
      add(instance, member, { state: stateOf(instance), address: addressOf(instance, member), reason });
    }
  }
  for (const removal of events ?? []) {
    if (removal.kind !== 'instance_removed' || Date.now() - Date.parse(removal.at) > RECENT_MS) continue;
    const { service, instance: id, address = '' } = removal;
    add({ service, id, address, metadata: null }, cluster.find(removal.member), { state: isLoss(removal) ? 'lost' : 'removed', removal });
  }
  return [...all.values()];
};

/** Returns a note if the lost instances of a result of `loadHistory` are unknown or incomplete, and otherwise null. */
export const showLossLimits = ({ answer, problem }) => {
  if (problem) return note(`Lost instances may be missing. ${problem}`);
  if (!answer) return null;
  const isRecent = ({ at }) => Date.now() - Date.parse(at) < RECENT_MS;
  if (answer.has_more && isRecent(answer.events[0])) {
    return note('Lost instances are counted only since ', showTime(new Date(answer.events[0].at)), ', because there are many events.');
  }
  return answer.gaps.some(isRecent) ? note('Lost instances may be missing, because the history has a gap in the last hour.') : null;
};

/** Returns the `state` of some instances together, a `text` with their numbers, and the `counts` by state. */
export const summarize = (instances) => {
  const byState = groupBy(instances, ({ state }) => state);
  const counts = Object.fromEntries([...STATES, 'removed'].map((state) => [state, byState.get(state)?.length ?? 0]));
  const { healthy, degraded, draining, unhealthy, lost, removed } = counts;
  const [available, present] = [healthy + degraded, healthy + degraded + draining + unhealthy];
  const number = (count) => count.toLocaleString('en');
  const text = [
    present > 0 ? `${number(available)} of ${number(present)} available` : 'no instance',
    ...['unhealthy', 'degraded', 'draining', 'lost'].filter((state) => counts[state] > 0).map((state) => `${number(counts[state])} ${state}`),
  ].join(', ');
  if (removed === instances.length) return { state: 'removed', text, counts };
  if (available === 0) return { state: 'unhealthy', text, counts };
  return { state: unhealthy + lost + degraded > 0 ? 'degraded' : draining > 0 ? 'draining' : 'healthy', text, counts };
};

/** Returns a bar with one segment for each state. */
export const showBar = (counts) => make('span', { className: 'shares' }, ...STATES.filter((state) => counts[state] > 0).map((state) => {
  const segment = make('i', { className: state });
  segment.style.flexGrow = counts[state];
  return segment;
}));

/** Returns why an instance is in its state, as a list of nodes. */
export const showReason = ({ reason, removal }, cluster) => {
  if (removal) return [showTime(new Date(removal.at)), ' ', showCause(removal, cluster)];
  return reason ? [userText(reason)] : [];
};

/** Returns the weight, the tags and the metadata of an instance. */
export const labelsOf = ({ weight = 1, instance_tags: tags = [], metadata }) =>
  [...(weight === 1 ? [] : [`weight ${weight}`]), ...tags, ...pairsOf(metadata)];

/** Returns what the search sees of an instance. */
export const textsOf = (instance) => {
  const { service, id, address, state, reason, member } = instance;
  return [service, id, address, state, reason, member.address, nameOf(member), ...labelsOf(instance), ...pairsOf(member.tags)];
};
