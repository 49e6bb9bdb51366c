// Aborts each call at every point of its exchange with a scripted peer.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer } from 'node:http';
import { test } from 'node:test';
import { setTimeout as wait } from 'node:timers/promises';
import { Client } from '../index.js';
import { REQUEST_TIMEOUT_MS } from '../peer.js';

/** A call that waits for the timeout of a request misses this deadline. */
const DEADLINE_MS = 0.8 * REQUEST_TIMEOUT_MS;

const STEP_MS = 10;

const STREAM_LINES = [
  { event: 'waiting', candidate: 'a' },
  { event: 'heartbeat' },
  { event: 'leading', token: 1, shard: 0 },
  { event: 'leading', token: 1, shard: 1 },
  { event: 'heartbeat' },
  { event: 'release', token: 1, shard: 0 },
  { event: 'heartbeat' },
  { event: 'leading', token: 2, shard: 0 },
  { event: 'heartbeat' },
  { event: 'lost', reason: 'expired' },
];

const ANSWER = { valid_ms: 60_000, instances: [], owners: [], id: 'web', check: 'a' };

/** Counts the points of an exchange, and aborts the caller's signal at one of them. */
class ScriptedPeer {
  controller = new AbortController();
  points = 0;
  attempts = 0;
  reports = 0;
  running = 0;
  /** True from the start of a function, or from a report, until a withdrawal arrives while none runs. */
  owesWithdrawal = false;

  /**
   * After the abort, the peer continues no request whose method is in `hanging`. If it `restarts`, a new candidate's stream ends
   * without a loss, and the resumed stream has the other lines.
   */
  constructor(abortAt, { hanging, restarts }) {
    Object.assign(this, { abortAt, hanging, restarts });
  }

  pass() {
    if (++this.points === this.abortAt) this.controller.abort();
  }

  /** Writes a line in two halves, with a point before each. */
  async send(request, response, value) {
    const text = `${JSON.stringify(value)}\n`;
    for (const half of [text.slice(0, 5), text.slice(5)]) {
      this.pass();
      if (this.controller.signal.aborted && this.hanging.includes(request.method)) await new Promise(() => {});
      response.write(half);
      await wait(STEP_MS);
    }
  }

  async serve(request, response) {
    let lines = request.url.includes('/candidates?') ? STREAM_LINES : [ANSWER];
    if (this.restarts && lines === STREAM_LINES) lines = request.url.includes('resume=') ? lines.toSpliced(1, 3) : lines.slice(0, 4);
    const isAttachment = request.url.startsWith('/v1/attachments');
    if (request.method === 'DELETE') {
      this.owesWithdrawal = this.running > 0;
    } else if (request.method === 'PUT') {
      this.owesWithdrawal ||= !this.controller.signal.aborted;
      // The peer loses the instance at its third report.
      if (++this.reports % 3 === 0) response.statusCode = 404;
    } else if (!request.url.startsWith('/v1/candidates/') && ++this.attempts === 1) {
      [response.statusCode, lines] = [503, [{ detail: 'not ready' }]];
    }
    response.setHeader('ETag', '"1"');
    for (const line of lines) await this.send(request, response, line);
    if (response.statusCode === 404) this.owesWithdrawal = false;
    if (!isAttachment || response.statusCode !== 200) response.end();
  }

  work = async ({ signal }) => {
    this.running++;
    this.owesWithdrawal = true;
    this.pass();
    if (!signal.aborted) await once(signal, 'abort');
    await wait(3 * STEP_MS);
    this.pass();
    this.running--;
  };
}

async function repeat(signal, request) {
  while (!signal.aborted) await request().catch(() => {});
  await assert.rejects(request(), { name: 'AbortError' });
}

/** Each call, with a point by which it has repeated its whole exchange. */
const CALLS = {
  lead: [70, (client, peer, signal) => client.lead('e', peer.work, { signal })],
  ownShards: [70, (client, peer, signal) => client.ownShards('g', 2, peer.work, { signal })],
  register: [22, (client, peer, signal) => {
    const health = () => {
      peer.pass();
      return signal.aborted ? new Promise(() => {}) : true;
    };
    return client.register({ service: 'web', health }, { signal });
  }],
  watch: [12, async (client, peer, signal) => {
    for await (const instances of client.watch('web', { signal })) {
      assert.deepEqual(instances, []);
      peer.pass();
    }
  }],
  watchLeader: [12, async (client, peer, signal) => {
    for await (const leader of client.watchLeader('e', { signal })) {
      assert.equal(leader, null);
      peer.pass();
    }
  }],
  watchOwners: [12, async (client, peer, signal) => {
    for await (const owners of client.watchOwners('g', { signal })) {
      assert.deepEqual(owners, []);
      peer.pass();
    }
  }],
  leader: [8, (client, peer, signal) => repeat(signal, () => client.leader('e', { signal }))],
  owner: [8, (client, peer, signal) => repeat(signal, () => client.owner('g', 'key', { signal }))],
};

/** Returns the number of attempts that the peer has seen. */
async function abortAt(point, variant, call) {
  const peer = new ScriptedPeer(point, variant);
  const server = createServer((request, response) => peer.serve(request, response)).listen(0, '127.0.0.1');
  await once(server, 'listening');
  const logger = { warn() {}, error() {} };
  const client = new Client({ peer: `http://127.0.0.1:${server.address().port}`, ttlMs: 500, logger });
  const { signal } = peer.controller;
  const deadline = once(signal, 'abort').then(() => wait(DEADLINE_MS, 'is late', { ref: false }));
  try {
    const outcome = await Promise.race([call(client, peer, signal).then(() => 'has returned'), deadline]);
    assert.deepEqual(
      { point, outcome, running: peer.running, owesWithdrawal: peer.owesWithdrawal },
      { point, outcome: 'has returned', running: 0, owesWithdrawal: false },
    );
    return peer.attempts;
  } finally {
    server.close().closeAllConnections();
  }
}

for (const [name, [lastPoint, call]] of Object.entries(CALLS)) {
  for (const hanging of [[], ['GET', 'POST', 'PUT'], ['GET', 'POST', 'PUT', 'DELETE']]) {
    for (const restarts of ['lead', 'ownShards'].includes(name) ? [false, true] : [false]) {
      test(`${name} returns after its functions and the withdrawal, with hanging [${hanging}] and restarts ${restarts}`, async () => {
        const attempts = await Promise.all(Array.from({ length: lastPoint }, (_, index) => abortAt(index + 1, { hanging, restarts }, call)));
        assert.ok(attempts.at(-1) >= 3, 'the points end within the first exchange');
      });
    }
  }
}
