// The page's URLs. They differ only in the fragment, so they need no route at the node or at a proxy.

import { make } from './dom.js';

const decode = (segment) => {
  try {
    return decodeURIComponent(segment);
  } catch {
    return segment;
  }
};

/**
 * Returns the `path` and the `query` of a fragment such as `#/services/web?by=tag.zone`. The overlay has an empty path,
 * and its query is the whole fragment, as in `#epoch=9`.
 */
export const parseRoute = (hash) => {
  const [, path = '', query] = /^#?(?:\/([^?]*)\??)?(.*)$/s.exec(hash);
  return { path: path.split('/').filter(Boolean).map(decode), query: Object.fromEntries(new URLSearchParams(query)) };
};

/** Returns the fragment for a view. It omits the empty values of `query`. */
export const hrefOf = (path, query = {}) => {
  const pairs = new URLSearchParams(Object.entries(query).filter(([, value]) => (value ?? '') !== '')).toString();
  return `#/${path.map(encodeURIComponent).join('/')}${pairs && `?${pairs}`}`.replaceAll('%3A', ':');
};

/** Returns the fragment of `route` with some values of its query changed. */
export const hrefWith = ({ path, query }, changes) => hrefOf(path, { ...query, ...changes });

/** Returns whether `name` can be the name of a service, an election or a shard group. */
export const isName = (name) => /^[a-z0-9][\w.-]{0,62}$/i.test(name);

/** Returns whether `text` can be the `HOST:PORT` of a member or a seed. */
export const isAddress = (text) => /^[\w.:%[\]-]{1,255}:\d{1,5}$/.test(text);

export const link = (href, ...children) => make('a', { href }, ...children);

/** Returns a link to the page of a service, an election or a shard group. */
export const linkTo = (section, name, query = {}) => link(hrefOf([section, name], query), name);
