// A client of the HTTP API of the peer on this host. index.d.ts documents each call.
import { parse } from 'node:path';
import { Attachment } from './attachment.js';
import { Candidate } from './candidate.js';
import { Backoff, Peer, REQUEST_TIMEOUT_MS } from './peer.js';

export { WorkEnded } from './candidate.js';
export { PeerError } from './peer.js';

const DEFAULT_INSTANCE_TTL_MS = 5_000;

const POLL_MS = 25_000;

function segment(name) {
  // A URL would resolve the last two as steps of its path.
  if (typeof name !== 'string' || ['', '.', '..'].includes(name)) throw new TypeError(`invalid name: "${name}"`);
  return encodeURIComponent(name);
}

const toHolder = (member) => (
  member ? { address: member.address, name: member.name, token: member.token, program: member.program ?? null } : null
);

/** Returns NAME-PID, with only those characters of the script's name that a name allows. */
function defaultName() {
  const words = parse(process.argv[1] ?? '').name.match(/[A-Za-z0-9]+/g) ?? ['node'];
  return `${words.join('-').slice(0, 50)}-${process.pid}`;
}

const toInstance = ({ address, id, host, port, instance_tags: tags, metadata, weight, member, tags: memberTags }) => (
  { address: address ?? null, id, host, port, tags, metadata, weight, member, memberTags }
);

export class Client {
  #peer;
  #ttlMs;
  /** The parameters of each candidate. */
  #options;
  #logger;

  constructor({ peer, token, tls, name = defaultName(), address, endsWithProcess = false, ttlMs, logger = console } = {}) {
    this.#peer = new Peer({ peer, token, tls });
    this.#ttlMs = ttlMs === undefined ? undefined : Math.round(ttlMs);
    this.#options = new URLSearchParams({ program: name });
    if (address) this.#options.set('address', address);
    if (ttlMs !== undefined) this.#options.set('ttl', `${this.#ttlMs}ms`);
    if (endsWithProcess && this.#peer.isSocket) this.#options.set('ends_with_pid', process.pid);
    this.#logger = logger;
  }

  async lead(election, work, { signal } = {}) {
    await this.#campaign(`/v1/elections/${segment(election)}/candidates?`, `election ${election}`, work, signal);
  }

  async ownShards(group, shards, work, { signal } = {}) {
    const path = `/v1/shard-groups/${segment(group)}/candidates?shards=${Number(shards)}&`;
    await this.#campaign(path, `group ${group}`, work, signal);
  }

  async register(instance, { signal } = {}) {
    if (instance.id != null) segment(instance.id);
    const log = this.#logFor(`instance ${instance.id ?? instance.service}`);
    const attachment = new Attachment(this.#peer, instance, this.#ttlMs ?? DEFAULT_INSTANCE_TTL_MS, signal, log);
    for (const backoff = new Backoff(log, signal); !signal?.aborted;) {
      await attachment.run().catch((error) => backoff.after(error));
    }
  }

  async *watch(service, { signal } = {}) {
    for await (const answer of this.#follow(`/v1/services/${segment(service)}?available=true&`, `service ${service}`, signal)) {
      yield [...answer.instances, ...(answer.other_instances ?? [])].map(toInstance);
    }
  }

  async *watchLeader(election, { signal } = {}) {
    for await (const answer of this.#follow(`/v1/elections/${segment(election)}?`, `election ${election}`, signal)) {
      yield toHolder(answer.leader);
    }
  }

  async *watchOwners(group, { signal } = {}) {
    for await (const answer of this.#follow(`/v1/shard-groups/${segment(group)}/owners?`, `group ${group}`, signal)) {
      yield answer.owners.map((it) => toHolder(it.owner));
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

  /** Long-polls `path`, which ends where a further parameter can begin, and yields each new answer. */
  async *#follow(path, subject, signal) {
    let etag;
    for (const backoff = new Backoff(this.#logFor(subject), signal); !signal?.aborted;) {
      let answer;
      try {
        const query = etag ? `${path}wait=${POLL_MS}ms` : path;
        const response = await this.#peer.call('GET', query, { etag, signal, timeoutMs: POLL_MS + REQUEST_TIMEOUT_MS });
        if (response.answer && !response.etag) throw new Error('the answer has no ETag');
        if (response.answer) ({ answer, etag } = response);
      } catch (error) {
        await backoff.after(error);
      }
      if (answer) yield answer;
    }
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
      const candidate = new Candidate(this.#peer, work, log, this.#ttlMs);
      await backoff.after(await candidate.run(path + this.#options, signal));
    }
  }
}
