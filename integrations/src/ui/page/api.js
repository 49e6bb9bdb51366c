// Requests to the node that serves this page, directly or through a reverse proxy.

import { the } from './dom.js';

/** The path under which the browser sees the node, such as `/` or `/coterie/`. */
const ROOT = new URL('..', import.meta.url).pathname.replace(/^\/+/, '/');

const STORAGE_KEY = `coterie-token:${ROOT}`;

/** Calls `use` with the storage of this tab. Returns null if the browser blocks the storage. */
const withStorage = (use) => {
  try {
    return use(window.sessionStorage);
  } catch {
    return null;
  }
};

/**
 * The token of `--http-token` or `--http-read-token`. `coterie up --secure` prints a link with the former. Browsers do
 * not send the fragment.
 */
const linkedToken = new URLSearchParams(window.location.hash.slice(1)).get('token');

// Another view replaces the fragment, and must still work after a reload.
if (linkedToken) withStorage((storage) => storage.setItem(STORAGE_KEY, linkedToken));

let token = linkedToken ?? withStorage((storage) => storage.getItem(STORAGE_KEY));

let isPromptDismissed = false;

/** Why the node, which answers, serves no data: it is starting, or it requires a token. Otherwise null. */
export let refusal = null;

export const hasToken = () => Boolean(token);

/** Converts a path of the API to the path that the browser requests. */
export const locate = (path) => ROOT + path.slice(1);

/** Returns the dialog's text for the body of a response with status 403. */
const explain = ({ code, accepts, detail }) => {
  // The seeds or a route have refused the request, and not the node's access rules.
  if (!accepts) return token ? `The node rejected the token: ${detail}.` : 'Enter the token from the file that --http-token names.';
  const [write, read, named] = ['write', 'read', 'named'].map((kind) => accepts.includes(kind));
  if (code === 'read_only_token') {
    return `This token allows only reads. ${write
      ? 'For this action, enter the token from the file that --http-token names.'
      : 'For this action, start the node with --http-token.'}`;
  }
  if (accepts.length === 0) return 'This node accepts no token. Start it with --http-token.';
  if (token) return 'The node rejected the token.';
  if (!write && !read) return 'Enter your named read-only token.';
  const option = read ? '--http-read-token' : '--http-token';
  return `Enter the token from the file that ${option} names.${named ? ' Your named read-only token works too.' : ''}`;
};

const promptForToken = (problem) => {
  const dialog = the('login');
  if (dialog.open) return;
  const input = dialog.querySelector('input');
  dialog.querySelector('p').textContent = explain(problem);
  dialog.returnValue = '';
  dialog.onclose = () => {
    isPromptDismissed = dialog.returnValue !== 'use';
    if (!isPromptDismissed) {
      token = input.value.trim();
      withStorage((storage) => storage.setItem(STORAGE_KEY, token));
    }
    input.value = '';
  };
  dialog.showModal();
};

/** Sends a request. If the status is not 2xx, it throws an error, which has a `status` only if the node sent it. */
export const request = async (path, options = {}) => {
  const sent = token;
  const headers = { ...options.headers };
  // `Authorization` stays free for the login of a proxy.
  if (sent) headers['coterie-token'] = sent;
  // The node accepts this header as proof that a write comes from its own page.
  if (options.method) headers['x-requested-with'] = 'fetch';
  const response = await fetch(locate(path), { ...options, headers }).catch((error) => {
    if (error.name !== 'AbortError') refusal = null;
    throw error;
  });
  if (response.ok) {
    if (path.startsWith('/v1/')) refusal = null;
    return response;
  }
  const { status } = response;
  const problem = await response.json().catch(() => null);
  const { detail, code } = problem ?? {};
  refusal = code === 'starting' ? detail : null;
  if (!detail) throw new Error(`a proxy answered with status ${status}`);
  if (status === 403) {
    if (!options.method) refusal = `this node requires a token${isPromptDismissed ? '; reload the page to enter it' : ''}`;
    // The user may have entered another token since this request was sent.
    const needsToken = sent === token && (options.method || !isPromptDismissed);
    // Only a node without a token takes this page's writes for cross-origin ones, so no token would help.
    if (needsToken && code !== 'cross_origin') promptForToken(problem);
  }
  throw Object.assign(new Error(detail), { status });
};
