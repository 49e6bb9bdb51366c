// The views of all shard groups and of one group.

import { abbreviate, nameOf } from './cluster.js';
import { make } from './dom.js';
import { withProgram } from './elections.js';
import { showHistory } from './history.js';
import { compareNames, groupBy, groupOf, matcherOf, showListing } from './listing.js';
import { counted, linkToMember, marked, note, pairsOf, showLabels } from './parts.js';
import { hrefWith, link, linkTo } from './routes.js';
import { COLOURS } from './shard-map.js';
import { countedShards, isBlocked, showProblems } from './shards.js';

/** The length of an owner's name in a cell of the map. */
const CELL_LABEL_LENGTH_MAX = 9;

const keyOf = ({ address, incarnation, candidacy }) => `${address} ${incarnation} ${candidacy}`;

/** Returns the `state` of a candidate and its `text`. */
const describeCandidate = ({ unreachable, hanging, failing, withdrawing, releasing }, isConfirmed) => {
  if (!isConfirmed) return { state: 'degraded', text: 'unconfirmed without a quorum' };
  if (unreachable) return { state: 'unhealthy', text: 'unreachable' };
  if (hanging) return { state: 'unhealthy', text: 'a release hangs' };
  if (failing > 0) return { state: 'degraded', text: `failing, declines ${countedShards(failing)}` };
  if (withdrawing) return { state: 'draining', text: 'withdrawing' };
  return releasing > 0 ? { state: 'draining', text: `releasing ${countedShards(releasing)}` } : { state: 'healthy', text: 'active' };
};

const candidatesOf = (group, { cluster, isConfirmed }) => group.candidates.map((candidate) => {
  const member = cluster.find(candidate);
  return { ...candidate, ...describeCandidate(candidate, isConfirmed), group, member, key: keyOf(candidate), name: withProgram(candidate.program, nameOf(member)) };
});

const textsOf = ({ name, address, text, member }) => [name, address, text, ...pairsOf(member?.tags)];

const summarize = (all) => {
  const candidates = all.filter(({ member }) => member);
  const state = ['unhealthy', 'degraded', 'draining', 'healthy'].find((each) => candidates.some((it) => it.state === each)) ?? 'unhealthy';
  return { state, text: `${countedShards(candidates.reduce((sum, { owned }) => sum + owned, 0))} on ${counted(candidates.length, 'candidate')}` };
};

const stateOf = (group, isConfirmed) => {
  if (!isConfirmed || isBlocked(group)) return 'unhealthy';
  return group.candidates.some(({ failing }) => failing > 0) ? 'degraded' : 'healthy';
};

const showState = (group, { cluster, isConfirmed }) => marked(stateOf(group, isConfirmed), countedShards(group.shards),
  ...showProblems(group, (candidate) => nameOf(cluster.find(candidate)), isConfirmed));

export const shardGroupsView = (context) => {
  const { cluster, route, isConfirmed } = context;
  // A group that has stopped has no candidate, but needs a row.
  const items = cluster.shardGroups.flatMap((group) => (group.candidates.length > 0 ? candidatesOf(group, context) : [{ group }]));
  const listing = () => showListing(route, {
    kind: 'groups',
    heads: ['shard group', 'state', 'owners'],
    items,
    summarize,
    rowsOf: (all) => [...groupBy(all, ({ group }) => group)]
      .map(([group, candidates]) => ({ key: group.group, name: group.group, state: stateOf(group, isConfirmed), group, candidates })),
    textsOf: ({ name, candidates }) => [name, ...candidates.flatMap(textsOf)],
    cellsOf: ({ name, group, candidates }) => [
      linkTo('shard-groups', name, { by: route.query.by }),
      showState(group, context),
      group.candidates.length > 0 ? showLabels(candidates.map((it) => `${it.name}: ${it.owned}`)) : 'no candidate',
    ],
  });
  return {
    title: 'Shard groups',
    summary: [counted(cluster.shardGroups.length, 'shard group')],
    hint: 'name, candidate or tag',
    items,
    names: new Set(cluster.shardGroups.map(({ group }) => group)),
    body: items.length > 0 ? listing() : [note('The cluster has no shard group. Start a peer with --shard-group NAME:COUNT.')],
  };
};

/** Returns the scene for `ShardMap`. `colourOf` gives the colour of a candidate. */
const mapOf = (owners, candidates, colourOf, selected, { cluster, route }) => {
  const matches = matcherOf(route);
  const { by, group: only, q: search } = route.query;
  const byKey = new Map(candidates.map((candidate) => [candidate.key, {
    colour: colourOf(candidate),
    label: abbreviate(candidate.name.replace(/^.*(?=:\d+$)/, ''), CELL_LABEL_LENGTH_MAX),
    isDimmed: !matches(() => textsOf(candidate)) || Boolean(by && only && groupOf(candidate, by) !== only),
  }]));
  // The list of candidates and the owners are separate answers, so the list may lack an owner for a moment.
  const unlisted = { colour: COLOURS - 1, label: '', isDimmed: true };
  const cells = owners.map(({ owner }) =>
    (owner ? { ...(byKey.get(keyOf(owner)) ?? unlisted), isReleasing: owner.releasing } : { colour: null, isDimmed: Boolean(search) }));
  const describe = (shard) => {
    const { owner } = owners[shard];
    if (!owner) return `shard ${shard} has no owner`;
    return `shard ${shard}: ${withProgram(owner.program, nameOf(cluster.find(owner)))}, fencing token ${owner.token}${owner.releasing ? ', must be released' : ''}`;
  };
  return { cells, describe, selected: cells[selected] ? selected : null };
};

export const shardGroupView = (context, name) => {
  const { cluster, feeds, route } = context;
  const { by } = route.query;
  const group = cluster.shardGroups.find((it) => it.group === name);
  const shard = /^\d{1,5}$/.test(route.query.shard) ? Number(route.query.shard) : undefined;
  const title = shard === undefined ? 'History' : `History of shard ${shard}`;
  const history = showHistory(context, { shard_group: name, shard }, { title, revision: group?.epoch ?? 0 });
  const view = { title: name, hint: 'candidate or tag' };
  if (!group) return { ...view, summary: [marked('removed', 'no such shard group at present')], body: [history] };

  const items = candidatesOf(group, context);
  const colourKeyOf = (candidate) => (by ? groupOf(candidate, by) : `${candidate.name} ${candidate.key}`);
  const colours = new Map([...new Set(items.map(colourKeyOf))].sort(compareNames).map((key, index) => [key, index % COLOURS]));
  const colourOf = (candidate) => colours.get(colourKeyOf(candidate));
  const { value, error } = feeds.get(`/v1/shard-groups/${name}/owners`, group.epoch);
  const map = value?.owners.length > 0 ? mapOf(value.owners, items, colourOf, shard, context) : null;
  const selection = () => [
    make('b', {}, map.selected === null ? `The group has no shard ${shard}.` : map.describe(shard)), ' ',
    link(hrefWith(route, { shard: null, events: null }), 'all shards'),
  ];
  const repeats = colours.size > COLOURS ? ' Colours repeat: search for a candidate to see only its shards.' : '';
  const listing = () => showListing(route, {
    kind: 'candidates',
    heads: ['candidate', 'shards', 'state', 'tags'],
    items,
    summarize,
    textsOf,
    cellsOf: (candidate) => [
      [make('i', { className: `swatch owner-${colourOf(candidate)}` }), withProgram(candidate.program, ''), linkToMember(candidate.member)],
      countedShards(candidate.owned),
      marked(candidate.state, candidate.text),
      showLabels(pairsOf(candidate.member.tags)),
    ],
  });
  const owners = items.length > 0 ? listing() : [note('The group has stopped, because its last candidate has failed.')];
  return {
    ...view,
    summary: [showState(group, context)],
    items,
    map,
    caption: map && (shard === undefined ? [`Select a shard to see its history. A line marks a requested release.${repeats}`] : selection()),
    body: [
      error ? note(`Cannot load the owners: ${error.message}`) : value ? null : note('Loading the owners.'),
      ...(shard === undefined ? [...owners, history] : [history, make('h3', {}, 'Candidates'), ...owners]),
    ],
  };
};
