// The grouping of events under the event that caused them.

import { make } from './dom.js';
import { counted } from './parts.js';
import { patch } from './patch.js';

/** The keys of the groups that the user has expanded. */
const expanded = new Set();

/** Returns the key by which other events name `event` as their cause, or null. */
const keyOf = ({ kind, member, epoch, from, at }) => {
  if (kind === 'leases_stopped') return `${kind} ${at}`;
  if (kind === 'quorum_lost' || kind === 'seeds_restarted') return `quorum_lost ${from}`;
  if (kind === 'member_died') return `${kind} ${member?.incarnation}`;
  return kind?.startsWith('member_') ? `${kind} ${member?.address} ${epoch}` : null;
};

const causeKeyOf = ({ cause, epoch }) => {
  if (cause?.from) return `${cause.kind} ${cause.from}`;
  // A death can follow the lapse that it has caused.
  if (cause?.kind === 'died') return `member_died ${cause.member?.incarnation}`;
  return `member_${cause?.kind} ${cause?.member?.address} ${epoch}`;
};

/** Returns a map from each event to the event under which it belongs. A member that became unreachable and then died is one failure. */
const findParents = (events) => {
  const causes = new Map(events.map((event) => [keyOf(event), event]));
  const [parents, deaths] = [new Map(), new Map()];
  for (const event of events) {
    const incarnation = event.member?.incarnation;
    if (event.kind === 'member_died') deaths.set(incarnation, event);
    if (event.kind === 'member_reachable') deaths.delete(incarnation);
    const parent = (event.kind === 'member_unreachable' && deaths.get(incarnation)) || causes.get(causeKeyOf(event));
    if (parent) parents.set(event, parent);
  }
  return parents;
};

/**
 * Returns those of `events`, newest first, whose cause is not among them. Each has its `consequences`, oldest first.
 * A death always keeps its own row.
 */
export const groupByCause = (events) => {
  const parents = findParents(events);
  const rootOf = (event) => {
    const seen = new Set();
    let root = event;
    for (; parents.has(root) && root.kind !== 'member_died' && !seen.has(root); root = parents.get(root)) seen.add(root);
    return root;
  };
  const groups = new Map(events.filter((event) => rootOf(event) === event).map((event) => [event, []]));
  for (const event of events.toReversed()) if (!groups.has(event)) groups.get(rootOf(event)).push(event);
  // The seeds record their outage after the work has recovered. Its row belongs below that recovery.
  const places = new Map(events.map((event, index) => [event, index]));
  const placeOf = ([event, [oldest = event]]) => Math.max(places.get(event), event.from ? places.get(oldest) : 0);
  return [...groups].sort((a, b) => placeOf(a) - placeOf(b)).map(([event, consequences]) => ({ ...event, consequences }));
};

/** Counts the events, and names the services, elections and shard groups that they concern. */
const summarize = (events) => {
  const subjects = [['service', 'service'], ['election', 'election'], ['shard_group', 'shard group']].flatMap(([field, noun]) => {
    const names = [...new Set(events.map((event) => event[field]).filter(Boolean))];
    if (names.length === 0) return [];
    return names.length > 3 ? counted(names.length, noun) : `${noun}${names.length > 1 ? 's' : ''} ${names.join(', ')}`;
  });
  return [counted(events.length, 'related event'), subjects.join('; ')].filter(Boolean).join(': ');
};

/** Returns the consequences of an event as an expandable list, or null. It calls `show` for each only while it is expanded. */
export const showConsequences = (event, show) => {
  if (!event.consequences?.length) return null;
  const key = keyOf(event);
  const toggle = (click) => {
    click.preventDefault();
    if (!expanded.delete(key)) expanded.add(key);
    patch(click.target.closest('.consequences'), details());
  };
  const details = () => make('details', { open: expanded.has(key) },
    make('summary', { onclick: toggle }, summarize(event.consequences)),
    expanded.has(key) ? make('ol', {}, ...event.consequences.map(show)) : null);
  return make('div', { className: 'consequences' }, details());
};
