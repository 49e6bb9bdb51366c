// The views of all services, of one service, and of one instance.

import { nameOf } from './cluster.js';
import { make } from './dom.js';
import { loadHistory, showHistory } from './history.js';
import { labelsOf, listInstances, showBar, showLossLimits, showReason, summarize, textsOf } from './instances.js';
import { compareStates, showListing } from './listing.js';
import { counted, marked, memberTags, note, pairsOf, showFacts, showLabels, userText } from './parts.js';
import { hrefOf, link, linkTo } from './routes.js';
import { serviceRows, summarizeService, withVanished } from './service-rows.js';

const HINT = 'name, address, tag or state';

/** Returns the reason of the worst instance, and the number of other instances that have one. */
const showFirstReason = (instances, cluster) => {
  const explained = instances.filter(({ state, reason }) => state === 'lost' || reason);
  if (explained.length === 0) return [];
  const first = explained.reduce((a, b) => (compareStates(a, b) <= 0 ? a : b));
  const others = explained.length > 1 ? make('span', { className: 'quiet' }, ` and ${explained.length - 1} more`) : null;
  return [...(first.removal ? [] : [make('bdi', {}, nameOf(first.member)), ': ']), ...showReason(first, cluster), others];
};

export const servicesView = (context) => {
  const { cluster, route } = context;
  const history = loadHistory(context, { since: '1h' }, cluster.epoch);
  const instances = listInstances(cluster, history.events);
  const items = withVanished(instances, cluster);
  const rowsOf = (all) => serviceRows(all, cluster, Boolean(route.query.by));
  const summarizeAll = (all) => {
    const summary = summarize(all.filter(({ isPlaceholder }) => !isPlaceholder));
    return summary.state === 'removed' ? { ...summary, state: rowsOf(all).sort(compareStates)[0].state } : summary;
  };
  const rows = rowsOf(items).filter(({ state }) => state !== 'removed');
  const outages = rows.filter(({ state }) => state === 'unhealthy').length;
  const listing = () => showListing(route, {
    kind: 'services',
    heads: ['service', 'instances', 'state', 'reason', 'tags'],
    items,
    rowsOf,
    summarize: summarizeAll,
    textsOf: (row) => [row.name, ...row.instances.flatMap(textsOf)],
    cellsOf: ({ name, state, text, counts, fault, instances: own }) => [
      linkTo('services', name, { by: route.query.by }),
      showBar(counts),
      marked(state, text),
      [fault ? make('p', {}, userText(fault)) : null, ...showFirstReason(own, cluster)],
      showLabels([...new Set(own.flatMap((instance) => instance.instance_tags ?? []))].sort()),
    ],
  });
  return {
    title: 'Services',
    summary: [
      make('span', {}, `${counted(rows.length, 'service')}, ${counted(instances.filter(({ removal }) => !removal).length, 'instance')}`),
      outages > 0 ? marked('unhealthy', `${outages} without an available instance`) : null,
    ],
    hint: HINT,
    items,
    names: new Set(items.map(({ service }) => service)),
    body: [
      ...(items.length > 0 ? listing() : [note('No member advertises a service. Start a peer with --service NAME:PORT.')]),
      showLossLimits(history),
    ],
  };
};

export const serviceView = (context, name) => {
  const { cluster, route } = context;
  const history = loadHistory(context, { service: name }, cluster.epoch);
  const items = listInstances(cluster, history.events, name);
  const { state, text, fault } = summarizeService(name, items, cluster);
  const listing = () => showListing(route, {
    kind: 'instances',
    heads: ['instance', 'member', 'state', 'reason', 'tags'],
    items,
    summarize,
    textsOf,
    cellsOf: (instance) => {
      const { id, member, address } = instance;
      return [
        link(hrefOf(['services', name, member.address, id]), userText(address || id, 60), ...(id === name || !address ? [] : [' (', userText(id, 40), ')'])),
        make('bdi', { title: member.address }, nameOf(member)),
        marked(instance.state, instance.state),
        showReason(instance, cluster),
        showLabels([...labelsOf(instance), ...memberTags(member)]),
      ];
    },
  });
  return {
    title: name,
    summary: [marked(state, text), fault && link(hrefOf(['problems'], { q: name }), userText(fault))],
    hint: HINT,
    items,
    body: [
      ...(items.length > 0 ? listing() : [note('No member advertises this service.')]),
      history.events && showLossLimits(history),
      showHistory(context, { service: name }, { revision: cluster.epoch }),
    ],
  };
};

export const instanceView = (context, name, address, id) => {
  const { cluster } = context;
  const { events } = loadHistory(context, { service: name }, cluster.epoch);
  const instance = listInstances(cluster, events, name).find((it) => it.member.address === address && it.id === id);
  const labels = (all) => all.length > 0 && showLabels(all, true);
  const facts = instance && showFacts({
    Address: userText(instance.address),
    Member: make('span', {}, link(hrefOf(['members', address]), address), `, incarnation ${instance.member.incarnation} · `, link(hrefOf(['services'], { q: address }), 'its services')),
    Weight: instance.weight?.toString(),
    Tags: labels(instance.instance_tags ?? []),
    Metadata: labels(pairsOf(instance.metadata)),
    'Tags of the member': labels(pairsOf(instance.member.tags)),
  });
  // An event without an instance concerns all instances of its member.
  const filter = (event) => event.member?.address === address && (event.instance ?? id) === id;
  return {
    title: `${id} on ${instance ? nameOf(instance.member) : address}`,
    summary: instance ? [marked(instance.state, instance.state), make('span', {}, ...showReason(instance, cluster))] : [marked('removed', 'not registered')],
    body: [facts ?? null, showHistory(context, { service: name }, { revision: cluster.epoch, filter })],
  };
};
