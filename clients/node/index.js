// A client of the HTTP API of the peer on this host. index.d.ts documents each call.
import { createHash } from 'node:crypto';
import { Candidate } from './candidate.js';
import { Backoff, describe, onAbort, Peer, REQUEST_TIMEOUT_MS, sleep, WITHDRAWAL_TIMEOUT_MS, withTimeout } from './peer.js';

export { WorkEnded } from './candidate.js';
export { PeerError } from './peer.js';

/** The instance reports its health this often in each TTL. A report also notices that the peer has restarted. */
const REPORTS_PER_TTL = 5;

/** The peer removes the instance of a process that has crashed after this time. It is unavailable after one TTL. */
const DEREGISTER_AFTER = '10m';

const POLL_MS = 25_000;

function segment(name) {
  // A URL would resolve the last two as steps of its path.
  if (typeof name !== 'string' || ['', '.', '..'].includes(name)) throw new TypeError(`invalid name: "${name}"`);
  return encodeURIComponent(name);
}

const toHolder = (member) => (member ? { address: member.address, name: member.name, token: member.token } : null);

const toInstance = ({ address, id, host, port, instance_tags: tags, metadata, weight, member, tags: memberTags }) => (
  { address: address ?? null, id, host, port, tags, metadata, weight, member, memberTags }
);

function defaultId({ service, port, address }) {
  const hash = address ? `-${createHash('sha256').update(address).digest('hex').slice(0, 8)}` : '';
  return `${service}-${port || process.pid}${hash}`;
}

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

export class Client {
  #peer;
  #ttlMs;
  #declaration;
  #logger;

  constructor({ peer, token, tls, endsWithProcess = false, ttlMs = 5_000, logger = console } = {}) {
    this.#peer = new Peer({ peer, token, tls });
    this.#ttlMs = Math.round(ttlMs);
    this.#declaration = endsWithProcess && this.#peer.isSocket ? `&ends_with_pid=${process.pid}` : '';
    this.#logger = logger;
  }

  async lead(election, work, { signal } = {}) {
    await this.#campaign(`/v1/elections/${segment(election)}/candidates?`, `election ${election}`, work, signal);
  }

  async ownShards(group, shards, work, { signal } = {}) {
    const path = `/v1/shard-groups/${segment(group)}/candidates?shards=${Number(shards)}&`;
    await this.#campaign(path, `group ${group}`, work, signal);
  }

  async register({ id, health, ...instance }, { signal } = {}) {
    id ??= defaultId(instance);
    const report = healthReporter(health, this.#ttlMs, signal);
    const [path, log] = [`/v1/registrations/${segment(id)}`, this.#logFor(`instance ${id}`)];
    const body = { ...instance, checks: [{ ttl: `${this.#ttlMs}ms`, deregister_after: DEREGISTER_AFTER }] };
    for (const backoff = new Backoff(log, signal); !signal?.aborted;) {
      try {
        await this.#peer.call('PUT', path, { body, signal }).catch((error) => {
          // The peer has the instance, and only its disk has failed. This loop registers again after the peer's restart.
          if (error.status !== 500) throw error;
        });
        while (!signal?.aborted) {
          await this.#peer.call('PUT', `${path}/health`, { body: await report(), signal });
          await sleep(this.#ttlMs / REPORTS_PER_TTL, signal);
        }
      } catch (error) {
        await backoff.after(error);
      }
    }
    await this.#peer.call('DELETE', path, { timeoutMs: WITHDRAWAL_TIMEOUT_MS }).catch((error) => {
      if (error.status !== 404) log(`the instance may stay available for its TTL: ${describe(error)}`);
    });
  }

  async *watch(service, { signal } = {}) {
    const path = `/v1/services/${segment(service)}?available=true`;
    let etag;
    for (const backoff = new Backoff(this.#logFor(`service ${service}`), signal); !signal?.aborted;) {
      let answer;
      try {
        const query = etag ? `${path}&wait=${POLL_MS}ms` : path;
        const response = await this.#peer.call('GET', query, { etag, signal, timeoutMs: POLL_MS + REQUEST_TIMEOUT_MS });
        if (response.answer && !response.etag) throw new Error('the answer has no ETag');
        if (response.answer) ({ answer, etag } = response);
      } catch (error) {
        await backoff.after(error);
      }
      if (answer) yield [...answer.instances, ...(answer.other_instances ?? [])].map(toInstance);
    }
  }

  async leader(election, { signal } = {}) {
    const { answer } = await this.#peer.call('GET', `/v1/elections/${segment(election)}`, { signal });
    return toHolder(answer.leader);
  }

  async owner(group, key, { signal } = {}) {
    const path = `/v1/shard-groups/${segment(group)}/owners?key=${encodeURIComponent(key)}`;
    const { answer } = await this.#peer.call('GET', path, { signal });
    return toHolder(answer.owners[0]?.owner);
  }

  #logFor(subject) {
    return (message, error) => {
      if (error === undefined) this.#logger.warn(`coterie: ${subject}: ${message}`);
      else this.#logger.error(`coterie: ${subject}: ${message}`, error);
    };
  }

  async #campaign(path, subject, work, signal) {
    if (typeof work !== 'function') throw new TypeError('the work must be a function');
    const log = this.#logFor(subject);
    for (const backoff = new Backoff(log, signal); !signal?.aborted;) {
      const candidate = new Candidate(this.#peer, work, log);
      await backoff.after(await candidate.run(`${path}ttl=${this.#ttlMs}ms${this.#declaration}`, signal));
    }
  }
}
