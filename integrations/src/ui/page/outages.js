// The states that the seeds report of single services, elections and members. They mark rows, and not the headline.

/** Returns what each seed that answered reports under `key` of its status. */
const reports = ({ seeds }, key) => (seeds?.seeds ?? []).filter(({ status }) => status).map(({ status }) => status[key] ?? []);

/** Returns the names of the services whose last instance has recently died. */
export const lostServices = (cluster) => [...new Set(reports(cluster, 'lost_services').flat())];

/** Returns the names of the elections whose leader lacks the grants of a majority of the seeds that answered. */
export const blockedElections = (cluster) => {
  const all = reports(cluster, 'leaders_without_grant');
  return [...new Set(all.flat())].filter((name) => 2 * all.filter((names) => names.includes(name)).length >= all.length);
};

/** Returns the addresses of the members that the seeds cannot reach, and whose removal waits for a lease or pause tolerance. */
export const unreachableMembers = ({ seeds }) => seeds?.unreachable ?? [];

/** Returns the names of the elections whose last candidate has failed, unless the page already knows a new leader. */
export const stoppedElections = ({ seeds, elections }) => (seeds?.stopped_elections ?? []).filter((name) => !elections.leaderOf(name));
