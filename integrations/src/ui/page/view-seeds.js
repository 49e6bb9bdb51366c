// The views of all seeds and of one seed.

import { isReady } from './cluster.js';
import { showHistory } from './history.js';
import { showListing } from './listing.js';
import { describeBuild, describeSeed, explainUnknownSeeds, showSeedState } from './nodes.js';
import { counted, marked, note, showFacts, userText } from './parts.js';
import { failuresAbout, showProblemTable } from './problems.js';
import { hrefOf, link } from './routes.js';

const labelOf = (address, { names }) => (names[address] ? `${names[address]} ${address}` : address);

const isClusterEvent = ({ kind }) => !kind.startsWith('member_');

export const seedsView = (context) => {
  const { cluster, route } = context;
  const unknown = explainUnknownSeeds(cluster);
  const items = (cluster.seeds?.seeds ?? [])
    .map((seed) => ({ ...seed, ...describeSeed(seed, cluster), key: seed.seed, name: labelOf(seed.seed, cluster) }));
  const ready = items.filter(isReady).length;
  // Seeds have no tags to group by.
  const listing = () => showListing({ ...route, query: { q: route.query.q } }, {
    kind: 'seeds',
    heads: ['seed', 'state', 'Raft log', 'sessions', 'version'],
    items,
    textsOf: ({ name, role, remarks }) => [name, role, ...remarks],
    cellsOf: ({ seed, name, status, ...description }) => [
      link(hrefOf(['seeds', seed]), userText(name)),
      showSeedState(description),
      status && `term ${status.term}, ${status.applied} of ${status.last} applied`,
      status && counted(status.sessions, 'session'),
      describeBuild(status?.build),
    ],
  });
  return {
    title: 'Seeds',
    summary: unknown ? [] : [
      marked(ready === items.length ? 'healthy' : ready > 0 ? 'degraded' : 'unhealthy', `${ready} of ${items.length} ready`),
      cluster.version > 0 ? `cluster version ${cluster.version}` : null,
    ],
    hint: 'address, state or event',
    body: [unknown && note(unknown), ...(items.length > 0 ? listing() : []), showHistory(context, { cluster: true }, { filter: isClusterEvent })],
  };
};

export const seedView = (context, address) => {
  const { cluster } = context;
  const unknown = explainUnknownSeeds(cluster);
  const seed = cluster.seeds?.seeds.find((it) => it.seed === address);
  const { state = 'removed', role = 'not a seed', remarks } = seed ? describeSeed(seed, cluster) : {};
  const status = seed?.status;
  const facts = status && showFacts({
    Remarks: remarks.join('; '),
    Leader: status.leader ? link(hrefOf(['seeds', status.leader]), labelOf(status.leader, cluster)) : 'none',
    'Raft log': `term ${status.term}, ${status.applied} of ${status.last} entries applied`,
    'Member list': `${counted(status.members, 'member')}, last changed at epoch ${status.epoch}`,
    Sessions: `${status.sessions}`,
    Version: describeBuild(status.build),
  });
  // An event without a seed, such as a lost quorum, concerns all seeds.
  const filter = (event) => isClusterEvent(event) && (event.seed ?? address) === address;
  return {
    title: labelOf(address, cluster),
    summary: unknown ? [] : [marked(state, role)],
    hint: 'any word of an event',
    body: [
      unknown && note(unknown),
      showProblemTable(failuresAbout(cluster, 'seed', address), cluster),
      facts ?? null,
      showHistory(context, { cluster: true }, { filter }),
    ],
  };
};
