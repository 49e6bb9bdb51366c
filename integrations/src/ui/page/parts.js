// The small elements that the views share.

import { abbreviate, escapeControls, nameOf } from './cluster.js';
import { make } from './dom.js';
import { keyed } from './patch.js';
import { hrefOf, hrefWith, link } from './routes.js';

const CLOCK = new Intl.DateTimeFormat([], { timeStyle: 'medium', hourCycle: 'h23' });
const DAY = new Intl.DateTimeFormat([], { month: 'short', day: 'numeric' });

/** The maximum number of labels in a row, and the maximum length of each. */
const LABELS_MAX = 6;
const LABEL_LENGTH_MAX = 48;

/** The number of digits above which an epoch is long, as outside the demo, and the number that a narrow list then shows. */
const EPOCH_DIGITS_MAX = 7;
const EPOCH_DIGITS_SHOWN = 4;

export const note = (...children) => make('p', { className: 'quiet' }, ...children);

/** Returns a user's text, which cannot change the direction of the text around it. */
export const userText = (text, length = Infinity) => make('bdi', {}, abbreviate(escapeControls(text), length));

/** Returns the name of a member as a link to its page. */
export const linkToMember = (member) => link(hrefOf(['members', member.address]), make('bdi', { title: member.address }, nameOf(member)));

export const counted = (count, noun) => `${count.toLocaleString('en')} ${noun}${count === 1 ? '' : 's'}`;

/** Returns text with the symbol of `state`, such as `healthy`, `degraded` or `unhealthy`. */
export const marked = (state, ...children) => make('span', { className: `mark ${state}` }, ...children);

/** Returns the local time of `date`, with the day unless that is today. */
export const showTime = (date) => {
  if (!date) return make('time', { title: 'time unknown' });
  const day = date.toDateString() === new Date().toDateString() ? '' : `${DAY.format(date)} `;
  return make('time', { title: date.toISOString() }, day + CLOCK.format(date));
};

/** Returns an epoch or an incarnation, as its `noun` says. The style sheet may hide the leading digits of a long one. */
export const showEpoch = (epoch, noun = 'epoch') => {
  const digits = `${epoch}`;
  const parts = digits.length <= EPOCH_DIGITS_MAX ? [digits]
    : [make('span', { className: 'leading' }, digits.slice(0, -EPOCH_DIGITS_SHOWN)), make('span', {}, digits.slice(-EPOCH_DIGITS_SHOWN))];
  return make('span', { className: 'epoch', title: `${noun} ${digits}` }, ...parts);
};

/** Returns `key=value` for each entry of tags or metadata. */
export const pairsOf = (tags) => Object.entries(tags ?? {}).map(([key, value]) => `${key}=${value}`);

/** Returns `key=value` for each tag of a member except its name. */
export const memberTags = ({ tags }) => pairsOf(tags).filter((pair) => !pair.startsWith('name='));

/** Returns tags or metadata as labels. Unless `isComplete`, it shows only the first few, abbreviated. */
export const showLabels = (labels, isComplete = false) => {
  const shown = isComplete ? labels : labels.slice(0, LABELS_MAX);
  return make('span', { className: 'labels' },
    ...shown.flatMap((label) => [userText(label, isComplete ? Infinity : LABEL_LENGTH_MAX), ' ']),
    labels.length > shown.length ? `and ${labels.length - shown.length} more` : null);
};

/** Returns a list of terms and values. It omits the entries without a value. */
export const showFacts = (facts) => keyed('facts', make('dl', {}, ...Object.entries(facts).filter(([, value]) => value)
  .flatMap(([term, value]) => [make('dt', {}, term), make('dd', {}, value)])));

/**
 * Returns the `items` of the page whose number is under `key` in the query, and a `pager`, which is null if there is
 * only one page.
 */
export const paginate = (items, size, route, key) => {
  const last = Math.max(Math.ceil(items.length / size), 1);
  const page = Math.min(Math.max(Number.parseInt(route.query[key], 10) || 1, 1), last);
  const start = (page - 1) * size;
  const step = (text, to) => (to < 1 || to > last ? null : keyed(text, link(hrefWith(route, { [key]: to > 1 ? to : null }), text)));
  const range = [start + 1, Math.min(start + size, items.length), items.length].map((number) => number.toLocaleString('en'));
  const pager = keyed(`pager ${key}`, make('p', { className: 'pager quiet' },
    `${range[0]}–${range[1]} of ${range[2]}`, step('previous', page - 1), step('next', page + 1)));
  return { items: items.slice(start, start + size), pager: last > 1 ? pager : null };
};
