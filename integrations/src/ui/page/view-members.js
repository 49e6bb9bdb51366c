// The views of all members and of one member.

import { nameOf } from './cluster.js';
import { make } from './dom.js';
import { showHistory } from './history.js';
import { showListing } from './listing.js';
import { describeBuild, describeChange, describeMemberFault } from './nodes.js';
import { unreachableMembers } from './outages.js';
import { counted, linkToMember, marked, memberTags, note, pairsOf, showFacts, showLabels, showTime } from './parts.js';
import { failuresAbout, showProblemTable, summaryOf } from './problems.js';
import { hrefOf, link, linkTo } from './routes.js';
import { describeDrain, instancesOf, serviceNames, showServices, stateOf } from './services.js';
import { countedShards } from './shards.js';

/** The maximum number of services, and of elections and shard groups, in a row. */
const NAMED_MAX = 4;

const rowOf = (member, state, text) => ({ key: member.address, name: nameOf(member), member, state, text });

const presentRow = (member, { cluster, isConfirmed }) => {
  const { address, draining } = member;
  const isUnreachable = unreachableMembers(cluster).includes(address);
  const contact = isUnreachable ? 'unreachable' : cluster.seeds?.suspected?.includes(address) ? 'suspected' : 'well';
  const [problem] = failuresAbout(cluster, 'member', address);
  const fault = describeMemberFault(cluster, address, contact)
    || (problem && summaryOf(problem, cluster)) || (!isConfirmed && 'unconfirmed without a quorum');
  const text = [fault, draining && describeDrain(cluster.seeds?.drains?.[address])].filter(Boolean).join('; ');
  return rowOf(member, isUnreachable ? 'unhealthy' : fault ? 'degraded' : draining ? 'draining' : 'healthy', text || 'alive');
};

const formerRow = (member) =>
  ({ ...rowOf(member, member.how === 'died' ? 'lost' : 'removed', describeChange(member.how, member.certainty)), isFormer: true });

/** Returns the members, and the last former member of each other address that had one in the last hour. */
const listMembers = (context) => {
  const { cluster } = context;
  const recent = cluster.former.filter(({ address, epoch }) => !cluster.members.has(address) && cluster.isRecent(epoch));
  const former = new Map(recent.toReversed().map((member) => [member.address, member]));
  return [...[...cluster.members.values()].map((member) => presentRow(member, context)), ...[...former.values()].map(formerRow)];
};

const summarize = (rows) => {
  const count = (state) => rows.filter((row) => row.state === state).length;
  const present = rows.filter(({ isFormer }) => !isFormer).length;
  const others = Object.entries({ unhealthy: 'unreachable', degraded: 'with a warning', draining: 'draining', lost: 'lost' })
    .filter(([state]) => count(state) > 0).map(([state, word]) => `${count(state)} ${word}`);
  const text = [counted(present, 'member'), ...others].join(', ');
  if (count('removed') === rows.length) return { state: 'removed', text };
  if (count('unhealthy') === present) return { state: 'unhealthy', text };
  return { state: count('unhealthy') + count('degraded') + count('lost') > 0 ? 'degraded' : 'healthy', text };
};

const showState = ({ member, state, text, isFormer }, cluster) => make('span', {}, marked(state, text),
  ...(isFormer ? [' ', showTime(cluster.times.get(member.epoch))] : []),
  ...(state === 'lost' ? [' · ', link(`#death=${member.incarnation}`, 'evidence')] : []));

/** Joins the first `max` items, each a node or a list of nodes, and counts the rest. Returns null without items. */
const showFirst = (items, max = Infinity) => (items.length === 0 ? null : make('span', {},
  ...items.slice(0, max).flatMap((item) => [', ', item]).slice(1).flat(), items.length > max ? ` and ${items.length - max} more` : null));

/** Returns a link for each service of a member. Those with an instance that is not healthy come first. */
const servicesOf = (member) => {
  const instances = instancesOf(member);
  const faults = new Map(instances.map((it) => [it.service, member.draining ? it.health : stateOf(it)]).filter(([, state]) => state !== 'healthy'));
  return [...new Set([...faults.keys(), ...instances.map(({ service }) => service)])]
    .map((name) => (faults.has(name) ? marked(faults.get(name), linkTo('services', name), ` ${faults.get(name)}`) : linkTo('services', name)));
};

const workOf = (member, { elections, shardGroups }) => [
  ...elections.ledBy(member).map((name) => ['leader of ', linkTo('elections', name)]),
  ...shardGroups.flatMap(({ group, candidates }) => candidates.filter((it) => it.incarnation === member.incarnation && it.owned > 0)
    .map(({ owned }) => [`${countedShards(owned)} of `, linkTo('shard-groups', group)])),
];

export const membersView = (context) => {
  const { cluster, route } = context;
  const items = listMembers(context);
  const { state, text } = summarize(items);
  const listing = () => showListing(route, {
    kind: 'members',
    heads: ['member', 'address', 'state', 'services', 'work', 'tags'],
    items,
    summarize,
    textsOf: (row) => [row.key, row.state, row.text, ...pairsOf(row.member.tags), ...serviceNames(row.member)],
    cellsOf: (row) => [
      linkToMember(row.member),
      row.key,
      showState(row, cluster),
      showFirst(servicesOf(row.member), NAMED_MAX),
      showFirst(workOf(row.member, cluster), NAMED_MAX),
      showLabels(memberTags(row.member)),
    ],
  });
  return {
    title: 'Members',
    summary: [marked(state, text)],
    hint: 'name, address, tag or service',
    items,
    body: [
      ...(items.length > 0 ? listing() : [note('The cluster has no members.')]),
      cluster.hasHistory ? null : note('Former members have not been loaded from a seed.'),
    ],
  };
};

export const memberView = (context, address) => {
  const { cluster } = context;
  const present = cluster.members.get(address);
  const member = present ?? cluster.former.find((it) => it.address === address);
  const drain = present?.draining && cluster.seeds?.drains?.[address];
  const neighbours = (present && cluster.hasLinks && cluster.links[address]) || [];
  const facts = member && showFacts({
    Address: `${address}, incarnation ${member.incarnation}`,
    Joined: cluster.times.has(member.incarnation) && showTime(cluster.times.get(member.incarnation)),
    'Draining since': drain?.since && showTime(new Date(drain.since)),
    Services: instancesOf(member).length > 0 && make('div', {}, showServices(member, drain), link(hrefOf(['services'], { q: address }), 'all its services')),
    Work: showFirst(workOf(member, cluster)),
    Links: showFirst(neighbours.map((other) => linkToMember(cluster.members.get(other) ?? { address: other }))),
    Version: describeBuild(cluster.builds.get(member.incarnation)),
    Tags: pairsOf(member.tags).length > 0 && showLabels(pairsOf(member.tags), true),
  });
  return {
    title: member ? nameOf(member) : address,
    summary: [member ? showState(present ? presentRow(member, context) : formerRow(member), cluster) : marked('removed', 'not a member')],
    hint: 'any word of an event',
    body: [showProblemTable(failuresAbout(cluster, 'member', address), cluster), facts ?? null, showHistory(context, { member: address })],
  };
};
