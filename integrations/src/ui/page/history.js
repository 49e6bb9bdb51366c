// The history that the seeds keep: requests for it, and its events as elements.

import { escapeControls, nameOf } from './cluster.js';
import { groupByCause, showConsequences } from './consequences.js';
import { make } from './dom.js';
import { matcherOf } from './listing.js';
import { counted, note, paginate, pairsOf, showEpoch, showTime, userText } from './parts.js';
import { keyed } from './patch.js';
import { hrefWith, link, linkTo } from './routes.js';

/** The number of events on one page. */
const EVENTS_MAX = 50;

/** The time ranges on offer, each with its value of `since`. */
const RANGES = [['last 15 minutes', '15m'], ['last hour', '1h'], ['last day', '24h'], ['all times', null]];

const STALE = 'The newest events may be missing, because the seed that answered is out of sync with the cluster.';

/** The symbol of each kind of event that has a fixed one. */
const MARKS = {
  quorum_lost: 'unhealthy',
  seeds_restarted: 'unhealthy',
  leases_stopped: 'unhealthy',
  leases_resumed: 'healthy',
  member_joined: 'joined',
  member_left: 'left',
  member_died: 'died',
  member_replaced: 'replaced',
  member_revoked: 'unhealthy',
  member_unreachable: 'degraded',
  member_reachable: 'healthy',
  member_drained: 'draining',
  member_undrained: 'healthy',
  instance_added: 'added',
  shards_granted: 'healthy',
  shards_requested: 'draining',
  shards_unowned: 'unhealthy',
  shard_group_ended: 'removed',
};

/** Returns whether an event removed an instance because its member died. The death of a draining member is no loss. */
export const isLoss = ({ kind, cause, draining }) => kind === 'instance_removed' && cause?.kind === 'died' && !draining;

const markOf = (event) => {
  if (event.kind === 'instance_health') return event.health;
  if (event.kind === 'instance_drain') return event.draining ? 'draining' : 'healthy';
  if (event.kind === 'instance_removed') return isLoss(event) ? 'unhealthy' : 'removed';
  if (event.kind === 'leader_changed') return event.member ? 'healthy' : 'removed';
  return MARKS[event.kind] ?? 'other';
};

/**
 * Returns the `events` of `/v1/history` with `parameters`, newest first, or null if they are unknown. `answer` is the
 * whole response, and `problem` says why the events are missing or out of date, unless the page `isLoading` them.
 * A new `revision` reloads them.
 */
export const loadHistory = ({ cluster, feeds }, parameters, revision = cluster.revision) => {
  if (!cluster.hasFormed) return { events: null, problem: null };
  const query = new URLSearchParams(Object.entries(parameters).filter(([, value]) => value !== undefined));
  const { value, error } = feeds.get(`/v1/history?${query}`, revision);
  const failure = error && `Cannot ${value ? 'update' : 'load'} the history: ${error.message}`;
  const problem = failure ?? (value?.stale ? STALE : null);
  return { events: value?.events.toReversed() ?? null, answer: value, problem, isLoading: !value && !error };
};

/** Returns the section of the page and the name of an event's subject, or nothing if that has no page. */
const subjectOf = ({ service, election, shard_group: group }) =>
  [['services', service], ['elections', election], ['shard-groups', group]].find(([, name]) => name) ?? [];

/** Splits `text` into nodes. Each `ADDRESS#INCARNATION` of `members` becomes a name, and the first mention of the subject a link. */
const annotate = (text, cluster, members, [section, name] = []) => {
  let isLinked = !section;
  return escapeControls(text).split(/((?:member (?=\S+#\d))?[\w.:%#[\]-]*\w)/).map((word) => {
    const member = members.find((it) => it && word.replace(/^member /, '') === `${it.address}#${it.incarnation}`);
    if (member) return make('bdi', { title: word }, nameOf(cluster.find(member)));
    if (isLinked || word !== name) return word;
    isLinked = true;
    return linkTo(section, name);
  });
};

const sentence = (...parts) => {
  const element = make('span', {}, ...parts);
  element.normalize();
  return element;
};

/** Returns the cause of an event, with its actor, the member's claim and a link to the evidence of a death. */
export const showCause = ({ cause, actor, claim, member, former }, cluster) => {
  const incarnation = /^\/v1\/deaths\/(\d+)$/.exec(cause?.evidence)?.[1];
  const claimant = cause?.member ?? former ?? member;
  const parts = [
    cause?.text && annotate(cause.text, cluster, [cause.member, member, former]),
    actor?.text && !cause?.text?.includes(actor.text) && ['by ', userText(actor.text)],
    claim && [claimant ? nameOf(cluster.find(claimant)) : 'the member', ' claims ', make('q', {}, userText(claim))],
    incarnation && [link(`#death=${incarnation}`, 'evidence')],
  ].filter(Boolean);
  return sentence(...parts.flatMap((part, index) => (index === 0 ? part : [' · ', ...part])));
};

/** Returns the list item of an event below its cause, which it does not repeat. */
export const showConsequence = (event, cluster) => {
  const { epoch, at, text, member, former, cause } = event;
  return keyed(`${epoch} ${text}`, make('li', { className: markOf(event), title: `epoch ${epoch}` },
    showTime(new Date(at)),
    make('div', { className: 'what' },
      sentence(...annotate(text, cluster, [member, former], subjectOf(event))),
      note(showCause({ ...event, cause: { member: cause?.member } }, cluster)))));
};

/** Returns the list item of an event. With `isLinked`, its subject is a link. */
export const showEvent = (event, cluster, isLinked) => {
  const { epoch, at, text, member, former } = event;
  return keyed(`${epoch} ${text}`, make('li', { className: markOf(event) },
    showEpoch(epoch),
    showTime(new Date(event.from ?? at)),
    make('div', { className: 'what' },
      sentence(...annotate(text, cluster, [member, former], isLinked ? subjectOf(event) : [])),
      note(showCause(event, cluster))),
    showConsequences(event, (it) => showConsequence(it, cluster))));
};

const textsOf = (event, cluster) => [
  event.text, event.kind, event.cause?.text, event.actor?.text, event.claim,
  ...[event.member, event.former].filter(Boolean).flatMap((member) => pairsOf(cluster.find(member).tags)),
];

/** Returns a line for each gap of an answer, and for where its events end. */
const showBounds = ({ starts, gaps, has_more: hasMore, events }, route) => [
  ...gaps.map(({ at, text }) => note('Gap until ', showTime(new Date(at)), ': ', userText(text))),
  hasMore ? make('p', {}, link(hrefWith(route, { until: events[0].at, events: null }), 'earlier events')) : null,
  !hasMore && starts ? note('The history starts at ', showTime(new Date(starts.at)), `, epoch ${starts.epoch}.`) : null,
];

/** Returns the choice of a time range, and the times that the listed `events` span. */
const showRange = (events, route) => {
  const { since = null, until } = route.query;
  const choices = RANGES.map(([text, value]) =>
    (value === since && !until ? make('b', {}, text) : link(hrefWith(route, { since: value, until: null, events: null }), text)));
  const span = events.length > 0
    ? [`${counted(events.length, 'event')} from `, showTime(new Date(events.at(-1).at)), ' to ', showTime(new Date(events[0].at)), ', local time']
    : [];
  return keyed('range', make('p', { className: 'range quiet' }, ...choices, make('span', {}, ...span)));
};

/**
 * Returns the section with the history of `subject`, as the `q`, `since`, `until` and `events` of the route select it. The
 * options are its `title`, the `revision` for `loadHistory`, and a `filter` for the events.
 */
export const showHistory = (context, subject, { title = 'History', revision, filter = () => true } = {}) => {
  const { cluster, route } = context;
  const { since, until, q: search } = route.query;
  const { events, answer, problem, isLoading } = loadHistory(context, { ...subject, since, until }, revision);
  const section = (...children) => keyed('history', make('section', { id: 'history' },
    title && make('h3', {}, title),
    until ? keyed('until', note('Up to ', userText(until, 40), '. ', link(hrefWith(route, { until: null, events: null }), 'newest events'))) : null,
    problem && note(problem),
    ...children));
  if (!events) return section(problem ? null : note(isLoading ? 'Loading the history.' : 'The history is unknown until a seed answers.'));
  const matches = matcherOf(route);
  const found = events.filter((event) => filter(event) && matches(() => textsOf(event, cluster)));
  // A collapsed group would hide the matches of a search.
  const rows = search ? found : groupByCause(found);
  const page = paginate(rows, EVENTS_MAX, route, 'events');
  const isLinked = subjectOf(subject).length === 0;
  const list = keyed('events', make('ol', { className: 'events' }, ...page.items.map((event) => showEvent(event, cluster, isLinked))));
  const heads = keyed('heads', make('p', { className: 'heads quiet' }, ...['epoch', 'time', 'event', 'cause'].map((head) => make('span', {}, head))));
  const isLast = page.items.at(-1) === rows.at(-1);
  return section(
    showRange(found, route),
    found.length > 0 ? heads : null,
    found.length > 0 ? list : note(search ? 'No event matches the search.' : 'No events.'),
    page.pager,
    ...showBounds(answer, route).slice(0, isLast ? Infinity : answer.gaps.length));
};
