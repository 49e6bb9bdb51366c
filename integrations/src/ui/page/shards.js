// The shard groups, and the moves that the page has seen.

import { make, the } from './dom.js';
import { keyed, patch } from './patch.js';
import { linkTo } from './routes.js';

/** The maximum number of candidates that the list shows of one group. */
const CANDIDATES_MAX = 20;

/** The maximum number of candidates that the list names for one problem. */
const NAMED_CANDIDATES_MAX = 3;

/** The maximum number of failing shards that the list names of one group. */
const FAILING_SHARDS_MAX = 8;

export const countedShards = (count) => `${count} ${count === 1 ? 'shard' : 'shards'}`;

const isUnreachableOwner = ({ unreachable, owned }) => unreachable && owned > 0;

const isFailing = ({ failing }) => failing > 0;

/** Joins the first `max` of `items`, and counts the rest. */
const listed = (items, max) => `${items.slice(0, max).join(', ')}${items.length > max ? ` and ${items.length - max} more` : ''}`;

/** Returns whether a group has shards without an owner, an unreachable owner or a hanging release. */
export const isBlocked = ({ unowned, candidates }) => unowned > 0 || candidates.some((it) => it.hanging || isUnreachableOwner(it));

/** Returns the candidates of `to` that own more shards than in `from`, each with its `gain`. */
const gains = (from, to) => {
  const key = ({ address, incarnation, candidacy }) => `${address} ${incarnation} ${candidacy}`;
  const before = new Map(from.candidates.map((it) => [key(it), it.owned]));
  return to.candidates.map((it) => ({ ...it, gain: it.owned - (before.get(key(it)) ?? 0) })).filter(({ gain }) => gain > 0);
};

/** Returns an event for each group whose shards have moved between two answers of `/v1/shard-groups`. */
export const describeMoves = (before, after, labelOf) => after.flatMap((group) => {
  const former = before.find((it) => it.group === group.group);
  if (!former || former.epoch >= group.epoch) return [];
  const event = (how, text) => [{ how, text, epoch: group.epoch, subject: `shard group ${group.group}` }];
  if (group.unowned > former.unowned) return event('unhealthy', `no owner for ${countedShards(group.unowned)}`);
  const [receivers, givers] = [gains(former, group), gains(group, former)];
  const list = (all) => (all.length > 3 ? `${all.length} candidates` : all.map(labelOf).join(', '));
  const count = receivers.reduce((sum, { gain }) => sum + gain, 0);
  const source = givers.length > 0 ? ` from ${list(givers)}` : '';
  return count > 0 ? event('healthy', `${countedShards(count)} moved${source} to ${list(receivers)}`) : [];
});

/** Returns the problems of a group, to follow its number of shards. The arguments are those of `showShardGroups`. */
export const showProblems = ({ shards, unowned, failing_shards: failingShards = [], candidates }, labelOf, isConfirmed) => {
  const outage = (text) => make('span', { className: 'outage' }, text);
  const named = (noun, items, max) => items.length > 0 ? outage(`; ${noun}${items.length === 1 ? '' : 's'} ${listed(items, max)}`) : null;
  const hanging = candidates.find((it) => it.hanging);
  return [
    unowned > 0 ? outage(`, ${unowned} without an owner`) : null,
    hanging ? outage(`, a release by ${labelOf(hanging)} hangs`) : null,
    !isConfirmed && unowned < shards ? outage('; owners are unconfirmed without a quorum') : null,
    named('unreachable owner', candidates.filter(isUnreachableOwner).map(labelOf), NAMED_CANDIDATES_MAX),
    named('failing shard', failingShards, FAILING_SHARDS_MAX),
    named('failing candidate', candidates.filter(isFailing).map(labelOf), NAMED_CANDIDATES_MAX),
  ];
};

/** Lists the groups. `labelOf` names a candidate. `isConfirmed` is false without a quorum. */
export const showShardGroups = (groups, labelOf, isConfirmed) => {
  const row = (group) => {
    const { group: name, shards, candidates } = group;
    const shares = candidates.slice(0, CANDIDATES_MAX).map((it) => `${labelOf(it)}: ${it.owned}`);
    if (candidates.length > CANDIDATES_MAX) shares.push(`and ${candidates.length - CANDIDATES_MAX} more`);
    return keyed(name, make('li', {}, make('b', {}, linkTo('shard-groups', name)), `: ${countedShards(shards)}`,
      ...showProblems(group, labelOf, isConfirmed),
      make('p', { className: 'quiet' }, shares.join(', ') || 'no candidate')));
  };
  the('shards').hidden = groups.length === 0;
  patch(the('shards').querySelector('ul'), ...groups.map(row));
};
