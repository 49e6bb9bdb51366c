// The views of all elections and of one election.

import { nameOf } from './cluster.js';
import { make } from './dom.js';
import { describeFault, describeQueue, queueOf, STOPPED, withProgram } from './elections.js';
import { showHistory } from './history.js';
import { showListing } from './listing.js';
import { blockedElections, stoppedElections, unreachableMembers } from './outages.js';
import { counted, linkToMember, marked, note, pairsOf, showFacts, showLabels } from './parts.js';
import { hrefOf, link, linkTo } from './routes.js';

/** Returns each election's `name`, `leader`, the leader's `member`, and its `state` with a `text`. */
const listElections = ({ cluster, isConfirmed }) => {
  const stopped = stoppedElections(cluster);
  const faults = { isConfirmed, blocked: blockedElections(cluster), unreachable: unreachableMembers(cluster) };
  return [...new Set([...cluster.elections.names, ...stopped])].map((name) => {
    const leader = cluster.elections.leaderOf(name);
    const election = { key: name, name, leader, member: leader && cluster.find(leader) };
    if (!leader) return { ...election, ...(stopped.includes(name) ? { state: 'unhealthy', text: STOPPED } : { state: 'removed', text: 'no leader' }) };
    const fault = describeFault(name, leader, faults);
    return { ...election, state: fault ? 'unhealthy' : 'healthy', text: `${withProgram(leader.program, nameOf(election.member))} ${fault ?? 'leads'}` };
  });
};

const summarize = (elections) => {
  const count = (state) => elections.filter((election) => election.state === state).length;
  const state = ['unhealthy', 'healthy'].find((each) => count(each) > 0) ?? 'removed';
  return { state, text: `${count('healthy')} of ${elections.length} with a confirmed leader` };
};

/** Returns the candidates behind the leader in their order, or null if they are unknown. */
const showQueue = (name, { seeds, members }) => {
  const queue = queueOf(seeds?.candidates, name);
  if (!queue) return null;
  const { count, waiting, candidates } = queue;
  return make('span', {}, describeQueue(queue),
    ...waiting.flatMap((address, index) => [index === 0 ? ': ' : ', ', withProgram(candidates?.[index].program, ''),
      linkToMember(members.get(address) ?? { address })]),
    count > waiting.length ? ` and ${count - waiting.length} more` : null);
};

export const electionsView = (context) => {
  const items = listElections(context);
  const listing = () => showListing(context.route, {
    kind: 'elections',
    heads: ['election', 'state', 'fencing token', 'candidates', 'tags of the leader'],
    items,
    summarize,
    textsOf: ({ name, text, member }) => [name, text, member?.address, ...pairsOf(member?.tags)],
    cellsOf: ({ name, state, text, leader, member }) => [
      linkTo('elections', name),
      marked(state, text),
      leader && `fencing token ${leader.token}`,
      leader && showQueue(name, context.cluster),
      showLabels(pairsOf(member?.tags)),
    ],
  });
  return {
    title: 'Elections',
    summary: [counted(items.length, 'election')],
    hint: 'name, leader or tag',
    items,
    names: new Set(items.map(({ name }) => name)),
    body: items.length > 0 ? listing() : [note('No election has a candidate. Start a peer with --campaign NAME.')],
  };
};

export const electionView = (context, name) => {
  const { state = 'removed', text = 'no leader', leader, member } = listElections(context).find((it) => it.name === name) ?? {};
  const tags = pairsOf(member?.tags);
  const facts = leader && showFacts({
    Leader: make('span', {}, link(hrefOf(['members', leader.address]), leader.address), `, incarnation ${leader.incarnation}`),
    Program: leader.program && make('span', {}, [leader.program.name, leader.program.address].filter(Boolean).join(' at ')),
    'Fencing token': make('span', {}, `${leader.token}`),
    Candidates: showQueue(name, context.cluster),
    'Tags of the leader': tags.length > 0 && showLabels(tags, true),
  });
  return {
    title: name,
    summary: [marked(state, text)],
    hint: 'any word of an event',
    body: [facts ?? null, showHistory(context, { election: name }, { revision: leader?.token ?? 0 })],
  };
};
