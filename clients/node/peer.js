// Requests to the peer's HTTP API, and their retries.
import { setMaxListeners } from 'node:events';
import * as http from 'node:http';
import * as https from 'node:https';
import { text } from 'node:stream/consumers';
import { setTimeout as wait } from 'node:timers/promises';

const DEFAULT_SOCKET = '/run/coterie/peer.sock';

/** The peer answers every request except a stream and a long poll within this time. */
export const REQUEST_TIMEOUT_MS = 10_000;

/** A stopping program waits this long for its peer. The peer ends the work itself after the TTL. */
export const WITHDRAWAL_TIMEOUT_MS = 2_000;

const FIRST_RETRY_MS = 100;
const LAST_RETRY_MS = 5_000;

/** A rejection by the peer. */
export class PeerError extends Error {
  name = 'PeerError';

  constructor(status, detail) {
    super(`the peer answered ${status}: ${detail}`);
    this.status = status;
  }
}

/** Returns whether repeating the same request cannot help. */
export const isPermanent = (error) => error instanceof PeerError && [400, 403].includes(error.status);

/** Describes an error. One for several addresses has no message. */
export const describe = (error) => error?.message || error?.code || String(error);

/** Waits for the time, or until the signal aborts. */
export const sleep = (milliseconds, signal) => wait(milliseconds, undefined, { signal }).catch(() => {});

/** Calls `listener` when `signal` aborts, or at once if it has. Returns a function that removes the listener. */
export function onAbort(signal, listener) {
  if (signal?.aborted) listener();
  signal?.addEventListener('abort', listener);
  return () => signal?.removeEventListener('abort', listener);
}

/** Runs `action` with a signal that aborts after the time, or with `parent`. */
export async function withTimeout(milliseconds, parent, action) {
  // AbortSignal.any() would keep a reference to each of these signals in a long-lived parent.
  const controller = new AbortController();
  const timer = setTimeout(() => controller.abort(new Error(`no answer in ${milliseconds} ms`)), milliseconds);
  const forget = onAbort(parent, () => controller.abort(parent.reason));
  try {
    return await action(controller.signal);
  } catch (error) {
    throw controller.signal.aborted ? controller.signal.reason : error;
  } finally {
    clearTimeout(timer);
    forget();
  }
}

/** Yields the JSON lines of a stream. */
export async function* lines(response) {
  // The abort of the stream is an error of the response, also when nothing reads it.
  response.on('error', () => {});
  let rest = '';
  for await (const chunk of response.setEncoding('utf8').iterator({ destroyOnReturn: false })) {
    const parts = (rest + chunk).split('\n');
    rest = parts.pop();
    yield* parts.filter(Boolean).map((part) => JSON.parse(part));
  }
}

/** The delays between the attempts of one task. */
export class Backoff {
  #delay = FIRST_RETRY_MS;
  #since = performance.now();

  constructor(log, signal) {
    Object.assign(this, { log, signal });
    // A program may pass one signal to all its calls, and Node warns of more than ten listeners.
    if (signal) setMaxListeners(0, signal);
  }

  /** Throws `error` if it is permanent. Otherwise logs it and waits. */
  async after(error) {
    if (this.signal?.aborted) return;
    if (isPermanent(error)) throw error;
    if (performance.now() - this.#since > LAST_RETRY_MS) this.#delay = FIRST_RETRY_MS;
    this.log(`retrying: ${describe(error)}`);
    await sleep((this.#delay * (1 + Math.random())) / 2, this.signal);
    this.#delay = Math.min(2 * this.#delay, LAST_RETRY_MS);
    this.#since = performance.now();
  }
}

/** The connections to one peer. */
export class Peer {
  #url;
  #request;
  #options;

  constructor({ peer, token, tls }) {
    peer ||= process.env.COTERIE_SOCKET || DEFAULT_SOCKET;
    /** With these, another thread reaches the same peer. */
    this.settings = { peer, token, tls };
    this.isSocket = !peer.includes('://');
    this.#url = this.isSocket ? 'http://localhost' : peer.replace(/\/+$/, '');
    const protocol = { 'http:': http, 'https:': https }[new URL(this.#url).protocol];
    if (!protocol) throw new TypeError('peer must be a path, or a URL with http or https');
    const headers = token?.trim() ? { Authorization: `Bearer ${token.trim()}` } : {};
    if (/[\r\n]/.test(headers.Authorization)) throw new TypeError('token must be one line');
    this.#request = protocol.request;
    // The peer closes an idle connection after 120 s.
    const agent = new protocol.Agent({ keepAlive: true, timeout: 90_000, ...tls });
    this.#options = { agent, headers, socketPath: this.isSocket ? peer : undefined };
  }

  /** Sends a request, and returns the response unless its status is an error. The caller reads the body. */
  async open(method, path, { body, etag, signal }) {
    const headers = { ...this.#options.headers, ...(etag && { 'If-None-Match': etag }) };
    const response = await new Promise((resolve, reject) => {
      const request = this.#request(this.#url + path, { ...this.#options, method, headers, signal }, resolve);
      request.on('error', reject).end(body && JSON.stringify(body));
    });
    if (response.statusCode < 300 || response.statusCode === 304) return response;
    let detail = await text(response);
    try {
      detail = JSON.parse(detail).detail ?? detail;
    } catch {
      // A proxy's answer need not be JSON.
    }
    throw new PeerError(response.statusCode, detail);
  }

  /** Sends a request with a timeout. Returns the decoded `answer`, if there is one, and its `etag`. */
  call(method, path, { body, etag, signal, timeoutMs = REQUEST_TIMEOUT_MS } = {}) {
    return withTimeout(timeoutMs, signal, async (limited) => {
      const response = await this.open(method, path, { body, etag, signal: limited });
      const answer = await text(response);
      return { answer: answer ? JSON.parse(answer) : undefined, etag: response.headers.etag };
    });
  }
}
