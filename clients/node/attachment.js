// Keeps an instance registered for as long as this process runs.
import { networkInterfaces } from 'node:os';
import { describe, isPermanent, lines, onAbort, REQUEST_TIMEOUT_MS, sleep, WITHDRAWAL_TIMEOUT_MS, withTimeout } from './peer.js';

/** The instance reports its health this often in each TTL. */
const REPORTS_PER_TTL = 5;

/** Returns a function that makes a report from `health`, which may hang. At most one call of it is outstanding. */
function healthReporter(health, timeoutMs, stop) {
  let settle;
  const check = (signal) => new Promise((resolve, reject) => {
    onAbort(signal, reject);
    const isPending = settle !== undefined;
    settle = { resolve, reject };
    if (isPending) return;
    const finish = (how) => (value) => {
      settle[how](value);
      settle = undefined;
    };
    Promise.resolve(signal).then(health).then(finish('resolve'), finish('reject'));
  });
  return async () => {
    try {
      const result = health && (await withTimeout(timeoutMs, stop, check));
      return { health: result === false ? 'unhealthy' : 'healthy' };
    } catch (error) {
      return { health: 'unhealthy', output: describe(error).slice(0, 200).toWellFormed() };
    }
  };
}

/** Returns the addresses from which the peer learns whether this process shares its network. */
function ownAddresses() {
  try {
    return Object.values(networkInterfaces()).flat().map((it) => it.address);
  } catch {
    // A sandbox may hide the interfaces. The instance then has the peer's address.
    return [];
  }
}

export class Attachment {
  #peer;
  #instance;
  /** The peer chooses a missing ID, and the instance keeps it after a restart of the peer. */
  #id;
  #ttlMs;
  #report;
  #signal;
  #log;

  constructor(peer, { id, health, ...instance }, ttlMs, signal, log) {
    [this.#peer, this.#instance, this.#id, this.#ttlMs, this.#signal, this.#log] = [peer, instance, id, ttlMs, signal, log];
    this.#report = healthReporter(health, ttlMs, signal);
  }

  /** Holds one stream, until the signal aborts or the peer loses the instance. Throws the cause in the second case. */
  async run() {
    // The stream outlasts the signal, because the peer counts a stream that closes before the removal as a crash.
    const [stream, attached] = [new AbortController(), new AbortController()];
    const forget = onAbort(this.#signal, () => attached.abort());
    try {
      const { health } = await this.#report();
      const { check, events } = await withTimeout(REQUEST_TIMEOUT_MS, this.#signal, async (opening) => {
        const keep = onAbort(opening, () => stream.abort());
        return this.#open(health, stream.signal).finally(keep);
      });
      (async () => {
        while (!(await events.next()).done);
        throw new Error('the peer has closed the stream');
      })().catch((error) => attached.abort(error));
      const [path, query] = [`/v1/registrations/${encodeURIComponent(this.#id)}`, `?check=${encodeURIComponent(check)}`];
      await this.#keepReporting(`${path}/health${query}`, attached.signal);
      if (!this.#signal?.aborted) throw attached.signal.reason;
      await this.#peer.call('DELETE', path + query, { timeoutMs: WITHDRAWAL_TIMEOUT_MS }).catch((error) => {
        if (error.status !== 404) this.#log(`the peer has not confirmed the removal: ${describe(error)}`);
      });
    } finally {
      forget();
      stream.abort();
    }
  }

  async #open(health, signal) {
    const query = new URLSearchParams({ own_addresses: ownAddresses(), ...(this.#id && { id: this.#id }) });
    const body = { ...this.#instance, checks: [{ ttl: `${this.#ttlMs}ms`, initial_health: health }] };
    const response = await this.#peer.open('POST', `/v1/attachments?${query}`, { body, signal }).catch((error) => {
      if (error.status === 404) error.message += '; a registration needs a peer of release 0.6.0 or later';
      throw error;
    });
    const events = lines(response);
    const { value: first } = await events.next();
    if (!first) throw new Error('the peer has closed the stream');
    this.#id = first.id;
    return { check: first.check, events };
  }

  async #keepReporting(path, signal) {
    for (;;) {
      await sleep(this.#ttlMs / REPORTS_PER_TTL, signal);
      if (signal.aborted) return;
      await this.#peer.call('PUT', path, { body: await this.#report(), signal }).catch((error) => {
        if (signal.aborted) return;
        if (error.status === 404 || isPermanent(error)) throw error;
        this.#log(`a report has failed: ${describe(error)}`);
      });
    }
  }
}
