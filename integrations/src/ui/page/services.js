// A member's services and drain state, as the list of members shows them.

import { make } from './dom.js';

/** Returns a list of a member's services with their health, or an empty string if there is nothing to show. */
export const showServices = ({ services = {}, draining = false }) => {
  const item = (className, text) => make('p', { className }, text);
  const items = Object.entries(services).map(([name, { port, healthy }]) => {
    const health = healthy ? 'healthy' : 'unhealthy';
    return item(health, `${name}:${port} ${health}`);
  });
  if (draining) items.unshift(item('draining', 'draining'));
  return items.length === 0 ? '' : make('div', {}, ...items);
};

/** Returns the names of a member's services, for the search. */
export const serviceNames = ({ services = {} }) => Object.keys(services);
