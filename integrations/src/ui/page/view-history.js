// The view of the whole history.

import { make } from './dom.js';
import { showHistory } from './history.js';
import { hrefWith, link } from './routes.js';

export const historyView = (context) => {
  const { route } = context;
  const isNarrow = route.query.only === 'cluster';
  const choice = (text, only, isChosen) =>
    (isChosen ? make('b', {}, text) : link(hrefWith(route, { only, events: null, until: null }), text));
  return {
    title: 'History',
    summary: [choice('all events', null, !isNarrow), ' · ', choice('members, seeds and operators', 'cluster', isNarrow)],
    hint: 'any word of an event',
    body: [showHistory(context, isNarrow ? { cluster: true } : {}, { title: null })],
  };
};
