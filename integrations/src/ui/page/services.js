// Services and drain states, as the lists of members and events show them.

import { escapeControls } from './cluster.js';
import { make } from './dom.js';
import { linkTo } from './routes.js';

/** The maximum number of instances that the list shows of one member. */
const INSTANCES_MAX = 12;

/** The same for all members of one table together. */
const TABLE_INSTANCES_MAX = 300;

/** Returns the instances of a member. */
export const instancesOf = ({ instances = [] }) => instances;

/** Returns whether an instance gets requests. */
export const isAvailable = ({ health, draining }) => health !== 'unhealthy' && !draining;

/** Returns `unhealthy`, `draining`, `degraded` or `healthy`: the first that applies. */
export const stateOf = ({ health, draining }) => (health !== 'unhealthy' && draining ? 'draining' : health);

/** Returns the address of an instance if that is not the IP address of `member`, and otherwise null. */
const ownAddress = ({ host, port }, member) => {
  const bracketed = host?.includes(':') ? `[${host}]` : host;
  if (host === undefined || member.address.startsWith(`${bracketed}:`)) return null;
  return port ? `${bracketed}:${port}` : host;
};

/** Returns the ID of an instance in parentheses, or nothing if it is the name of the service. */
const showId = ({ service, id }) => (id === service ? [] : [' (', make('bdi', {}, id), ')']);

/** Describes the drain of a member. `drain` is its entry in `/v1/seeds`, if it has one. */
export const describeDrain = (drain) => (drain?.reason ? `draining: ${escapeControls(drain.reason)}` : 'draining');

/** Returns a list of a member's instances with their health, or an empty string if it has nothing. Its table has `rows` members. */
export const showServices = (member, drain, rows = 1) => {
  const max = Math.min(INSTANCES_MAX, Math.ceil(TABLE_INSTANCES_MAX / rows));
  const { draining = false } = member;
  const item = (className, ...parts) => make('p', { className }, ...parts);
  const all = instancesOf(member);
  const problemsFirst = (a, b) => (stateOf(a) === 'healthy') - (stateOf(b) === 'healthy');
  const shown = all.length > max ? all.toSorted(problemsFirst).slice(0, max) : all;
  const items = shown.map((instance) => {
    const state = draining ? instance.health : stateOf(instance);
    const address = ownAddress(instance, member);
    const place = address ? ` at ${address}` : instance.port ? `:${instance.port}` : '';
    return item(state, linkTo('services', instance.service), place, ...showId(instance), ` ${state}`);
  });
  if (all.length > shown.length) items.push(item('quiet', `and ${all.length - shown.length} more`));
  if (draining) items.unshift(item('draining', describeDrain(drain)));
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
