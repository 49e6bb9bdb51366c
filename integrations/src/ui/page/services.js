// Services and drain states, as the lists of members, services and events show them.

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

/** Returns an event, with its kind (`how`) and `text`, for each difference in the health and drain state of a member. */
export const describeUpdate = (before, { services = {}, draining = false }) => {
  const events = Object.entries(services)
    .filter(([name, { healthy }]) => before.services?.[name] && before.services[name].healthy !== healthy)
    .map(([name, { healthy }]) => ({ how: healthy ? 'healthy' : 'unhealthy', text: `${name} is ${healthy ? '' : 'un'}healthy` }));
  if (draining !== Boolean(before.draining)) {
    events.push(draining ? { how: 'draining', text: 'draining' } : { how: 'healthy', text: 'no longer draining' });
  }
  return events;
};

/** The maximum number of instances that the list shows of one service. */
const INSTANCES_MAX = 20;

/** Returns the table row of a service. `labelOf` names a member, and `select` receives a clicked address. */
export const serviceRow = ({ name, instances, available }, labelOf, select) => {
  const item = ({ member, port, state }) => {
    const button = make('button', { title: member.address, onclick: () => select(member.address) }, labelOf(member));
    button.dataset.key = `${name}@${member.address}`;
    return make('p', { className: state }, button, ` port ${port} ${state}`);
  };
  const sorted = instances.toSorted((a, b) => (a.state === 'healthy') - (b.state === 'healthy'));
  const items = sorted.slice(0, INSTANCES_MAX).map(item);
  if (instances.length > INSTANCES_MAX) items.push(make('p', {}, `and ${instances.length - INSTANCES_MAX} more`));
  if (instances.length === 0) items.push(make('p', { className: 'unhealthy' }, 'its last instance has died'));
  const marked = (text) => make('span', { className: available === 0 ? 'outage' : '' }, text);
  return { cells: [marked(name), marked(`${available}`), `${instances.length}`, make('div', {}, ...items)] };
};
