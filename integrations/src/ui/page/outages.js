// The outages of services, elections and shard groups, and the failures that are no outage yet.

import { instancesOf, isAvailable } from './services.js';
import { describeFailingCandidates, describeShardOutages } from './shards.js';

/** Returns what each seed that answered reports under `key` of its status. */
const reports = ({ seeds }, key) => (seeds?.seeds ?? []).filter(({ status }) => status).map(({ status }) => status[key] ?? []);

/** Returns each service's `name`, `instances` and number of `available` ones. Outages come first. */
export const listServices = (cluster) => {
  const instances = new Map(reports(cluster, 'lost_services').flat().map((name) => [name, []]));
  for (const member of cluster.members.values()) {
    for (const instance of instancesOf(member)) {
      if (!instances.has(instance.service)) instances.set(instance.service, []);
      instances.get(instance.service).push({ ...instance, member });
    }
  }
  const rank = ({ available, instances: all }) => (available === 0 ? 0 : available < all.length ? 1 : 2);
  return [...instances]
    .map(([name, all]) => ({ name, instances: all, available: all.filter(isAvailable).length }))
    .sort((a, b) => rank(a) - rank(b) || a.name.localeCompare(b.name));
};

/** Returns the names of the elections whose leader lacks the grants of a majority of the seeds that answered. */
export const blockedElections = (cluster) => {
  const all = reports(cluster, 'leaders_without_grant');
  return [...new Set(all.flat())].filter((name) => 2 * all.filter((names) => names.includes(name)).length >= all.length);
};

/** Returns the addresses of the members that the seeds cannot reach, and whose removal waits for a lease. */
export const unreachableMembers = ({ seeds }) => seeds?.unreachable ?? [];

/** Returns the names of the elections whose last candidate has failed, unless the page already knows a new leader. */
export const stoppedElections = ({ seeds, elections }) => (seeds?.stopped_elections ?? []).filter((name) => !elections.leaderOf(name));

/** Returns a phrase for each election that has stopped, or whose leader does not act. */
const describeElectionOutages = (cluster) => {
  const unreachable = cluster.elections.ledFrom(unreachableMembers(cluster));
  return [
    ...stoppedElections(cluster).map((name) => `election ${name} has stopped`),
    ...unreachable.map((name) => `election ${name} has an unreachable leader`),
    ...blockedElections(cluster).filter((name) => !unreachable.includes(name)).map((name) => `election ${name} has no acting leader`),
  ];
};

/** Returns a phrase for each group with a failing candidate, and for each unreachable member. */
export const describeWarnings = (cluster) => [
  ...describeFailingCandidates(cluster.shardGroups),
  ...unreachableMembers(cluster).map((address) => `${cluster.nameAt(address)} is unreachable`),
];

/** Returns a phrase for each outage. */
export const describeOutages = (cluster) => [
  ...listServices(cluster).filter(({ available }) => available === 0)
    .map(({ name }) => `service ${name} has no available instance`),
  ...describeElectionOutages(cluster),
  ...describeShardOutages(cluster.shardGroups),
];
