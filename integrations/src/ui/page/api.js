// Requests to the node that serves this page, directly or through a reverse proxy.

import { the } from './dom.js';

/** The path under which the browser sees the node, such as `/` or `/coterie/`. */
const ROOT = new URL('..', import.meta.url).pathname.replace(/^\/+/, '/');

const STORAGE_KEY = `coterie-token:${ROOT}`;

const CHECK_TIMEOUT_MS = 10_000;

/** The pause before a failed check of the login is repeated. It is longer for a rejected token, which the node logs each time. */
const CHECK_PAUSE_MS = 1000;
const REJECTED_PAUSE_MS = 30_000;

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

/** The last check of the login, with its `result` and the time at which it `expiresAt`. Null if the next request must check. */
let check = null;

/** Why the node, which answers, serves no data: it is starting, or it requires a token. Otherwise null. */
export let refusal = null;

/** The last answer of `/page/login`: the `login` with its `name` and `rights`, or whether the token `is_rejected`. */
export let visitor = {};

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
  if (code === 'unknown_host' && accepts.length === 0) {
    return 'Open this page as localhost or by its IP address, or start the node with --http-token.';
  }
  if (accepts.length === 0) return 'This node accepts no token. Start it with --http-token.';
  if (token) return 'The node rejected the token.';
  if (!write && !read) return 'Enter your operator.token, or a named read-only token.';
  const option = read ? '--http-read-token' : '--http-token';
  return `Enter the token from the file that ${option} names.${named ? ' Your operator.token or a named read-only token works too.' : ''}`;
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
      [token, check] = [input.value.trim(), null];
      withStorage((storage) => storage.setItem(STORAGE_KEY, token));
    }
    input.value = '';
  };
  dialog.showModal();
};

/** Sends one request. If the status is not 2xx, it throws an error, which has a `status` only if the node sent it. */
const send = async (path, options) => {
  const sent = token;
  const headers = { ...options.headers };
  // `Authorization` stays free for the login of a proxy.
  if (sent) headers['coterie-token'] = sent;
  // The node accepts this header as proof that a write comes from its own page.
  if (options.method) headers['x-requested-with'] = 'fetch';
  const response = await fetch(locate(path), { ...options, headers }).catch((error) => {
    // The node may come back with other tokens.
    if (error.name !== 'AbortError') [refusal, check] = [null, null];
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
  if (!detail) throw Object.assign(new Error(`a proxy answered with status ${status}`), { problem: {} });
  throw Object.assign(new Error(detail), { status, problem, sent });
};

/** If `error` has status 403, asks for a token. Throws the error in any case. */
const askIfRefused = (error, isWrite) => {
  if (error.status === 403) {
    if (!isWrite) refusal = `this node requires a token${isPromptDismissed ? '; reload the page to enter it' : ''}`;
    // The user may have entered another token since this request was sent.
    const needsToken = error.sent === token && (isWrite || !isPromptDismissed);
    // Only a node without a token takes this page's writes for cross-origin ones, so no token would help.
    if (needsToken && error.problem.code !== 'cross_origin') promptForToken(error.problem);
  }
  throw error;
};

const startCheck = () => {
  const own = { expiresAt: Infinity };
  own.result = send('/page/login', { signal: AbortSignal.timeout(CHECK_TIMEOUT_MS) }).then((response) => response.json()).then((answer) => {
    if (check === own) visitor = answer;
  }, (error) => {
    own.expiresAt = window.performance.now() + (error.status === 403 && error.sent ? REJECTED_PAUSE_MS : CHECK_PAUSE_MS);
    if (error.status === 403 && check === own) visitor = {};
    // A proxy may block or replace only this answer. The other requests then show their own results.
    const isUnrelated = error.problem ? error.status !== 403 && error.problem.code !== 'starting' : error.name === 'SyntaxError';
    if (!isUnrelated) throw error;
  });
  return own;
};

/** Throws if the node would refuse a read. It logs each refused read as a denial, but not this check without a token. */
export const checkLogin = () => {
  if (!check || window.performance.now() >= check.expiresAt) check = startCheck();
  return check.result.catch((error) => askIfRefused(error, false));
};

/** Sends a request. If the status is not 2xx, it throws an error, which has a `status` only if the node sent it. */
export const request = async (path, options = {}) => {
  if (path.startsWith('/v1/')) await checkLogin();
  return send(path, options).catch((error) => {
    // The token may have been revoked or replaced.
    if (error.status === 403 && !options.method && error.sent === token) check = null;
    return askIfRefused(error, Boolean(options.method));
  });
};
