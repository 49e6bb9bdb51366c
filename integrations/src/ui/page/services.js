// Services and drain states, as the lists of members, services and events show them.

import { make } from './dom.js';

/** Returns the instances of a member. A node of an earlier release sends only `services`. */
export const instancesOf = ({ instances, services = {}, draining = false }) => instances
  ?? Object.entries(services).map(([service, { port, healthy }]) => (
    { service, id: service, port, draining, health: healthy ? 'healthy' : 'unhealthy' }));

/** Returns whether an instance gets requests. */
export const isAvailable = ({ health, draining }) => health !== 'unhealthy' && !draining;

/** Returns `unhealthy`, `draining`, `degraded` or `healthy`: the first that applies. */
const stateOf = ({ health, draining }) => (health !== 'unhealthy' && draining ? 'draining' : health);

/** Returns the address of an instance if that is not the IP address of `member`, and otherwise null. */
const ownAddress = ({ host, port }, member) => {
  const bracketed = host?.includes(':') ? `[${host}]` : host;
  if (host === undefined || member.address.startsWith(`${bracketed}:`)) return null;
  return port ? `${bracketed}:${port}` : host;
};

/** Returns the ID of an instance in parentheses, or nothing if it is the name of the service. */
const showId = ({ service, id }) => (id === service ? [] : [' (', make('bdi', {}, id), ')']);

/** Returns a list of a member's instances with their health, or an empty string if there is nothing to show. */
export const showServices = (member) => {
  const { draining = false } = member;
  const item = (className, ...parts) => make('p', { className }, ...parts);
  const items = instancesOf(member).map((instance) => {
    const state = draining ? instance.health : stateOf(instance);
    const address = ownAddress(instance, member);
    const place = address ? ` at ${address}` : instance.port ? `:${instance.port}` : '';
    return item(state, `${instance.service}${place}`, ...showId(instance), ` ${state}`);
  });
  if (draining) items.unshift(item('draining', 'draining'));
  return items.length === 0 ? '' : make('div', {}, ...items);
};

/** Returns the names, IDs and tags of a member's instances, for the search. */
export const serviceNames = (member) => instancesOf(member).flatMap(({ service, id, instance_tags: tags = [] }) => [service, id, ...tags]);

/** Returns an event, with its kind (`how`) and `text`, for each difference in the health and drain state of a member. */
export const describeUpdate = (before, member) => {
  const { draining = false } = member;
  const former = new Map(instancesOf(before).map((instance) => [instance.id, instance]));
  const events = [];
  for (const instance of instancesOf(member).filter(({ id }) => former.has(id))) {
    const { service, id, health } = instance;
    const name = id === service ? service : `${service} (${id})`;
    if (former.get(id).health !== health) events.push({ how: health, text: `${name} is ${health}` });
    if (!draining && !before.draining && former.get(id).draining !== instance.draining) {
      events.push(instance.draining ? { how: 'draining', text: `${name} is draining` } : { how: 'healthy', text: `${name} is no longer draining` });
    }
  }
  if (draining !== Boolean(before.draining)) {
    events.push(draining ? { how: 'draining', text: 'draining' } : { how: 'healthy', text: 'no longer draining' });
  }
  return events;
};

/** The maximum number of instances that the list shows of one service. */
const INSTANCES_MAX = 20;

/** Returns the weight, the tags and the metadata of an instance, or nothing if it has none. */
const showDetails = ({ weight = 1, instance_tags: tags = [], metadata = {} }) => {
  const words = [
    ...(weight === 1 ? [] : [`weight ${weight}`]),
    ...tags.map((tag) => `tag ${tag}`),
    ...Object.entries(metadata).map(([key, value]) => `${key}=${value}`),
  ];
  const parts = words.flatMap((word, index) => [index === 0 ? ' ' : ', ', make('bdi', {}, word)]);
  return words.length === 0 ? [] : [make('span', { className: 'details' }, ...parts)];
};

/** Returns the table row of a service. `labelOf` names a member, and `select` receives a clicked address. */
export const serviceRow = ({ name, instances, available }, labelOf, select) => {
  const item = (instance) => {
    const { member, id, port } = instance;
    const button = make('button', { title: member.address, onclick: () => select(member.address) }, labelOf(member));
    button.dataset.key = `${id}@${member.address}`;
    const [state, address] = [stateOf(instance), ownAddress(instance, member)];
    const place = address ? `at ${address}` : port ? `port ${port}` : 'no port';
    return make('p', { className: state }, button, ` ${place}`, ...showId(instance), ` ${state}`, ...showDetails(instance));
  };
  const sorted = instances.toSorted((a, b) => (stateOf(a) === 'healthy') - (stateOf(b) === 'healthy'));
  const items = sorted.slice(0, INSTANCES_MAX).map(item);
  if (instances.length > INSTANCES_MAX) items.push(make('p', {}, `and ${instances.length - INSTANCES_MAX} more`));
  if (instances.length === 0) items.push(make('p', { className: 'unhealthy' }, 'its last instance has died'));
  const marked = (text) => make('span', { className: available === 0 ? 'outage' : '' }, text);
  return { cells: [marked(name), marked(`${available}`), `${instances.length}`, make('div', {}, ...items)] };
};
