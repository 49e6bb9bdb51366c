// The outages of services, elections and shard groups, and the failures that are no outage yet.

import { instancesOf, isAvailable } from './services.js';
import { describeFailingCandidates, describeShardOutages } from './shards.js';

/** Returns what each seed that answered reports under `key` of its status. */
const reports = ({ seeds }, key) => (seeds?.seeds ?? []).filter(({ status }) => status).map(({ status }) => status[key] ?? []);

/** Returns the names of the services whose last instance has recently died. */
export const lostServices = (cluster) => [...new Set(reports(cluster, 'lost_services').flat())];

/** Returns the names of the services without an available instance, sorted. */
const unavailableServices = (cluster) => {
  const isServed = new Map(lostServices(cluster).map((name) => [name, false]));
  for (const member of cluster.members.values()) {
    for (const instance of instancesOf(member)) isServed.set(instance.service, isServed.get(instance.service) || isAvailable(instance));
  }
  return [...isServed.keys()].filter((name) => !isServed.get(name)).sort((a, b) => a.localeCompare(b));
};

/** Returns the names of the elections whose leader lacks the grants of a majority of the seeds that answered. */
export const blockedElections = (cluster) => {
  const all = reports(cluster, 'leaders_without_grant');
  return [...new Set(all.flat())].filter((name) => 2 * all.filter((names) => names.includes(name)).length >= all.length);
};

/** Returns the addresses of the members that the seeds cannot reach, and whose removal waits for a lease or pause tolerance. */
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
  ...unavailableServices(cluster).map((name) => `service ${name} has no available instance`),
  ...describeElectionOutages(cluster),
  ...describeShardOutages(cluster.shardGroups),
];
