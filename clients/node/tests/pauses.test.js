// A function that blocks the event loop past its deadline. The peer runs on another thread, so that it can still answer.
import assert from 'node:assert/strict';
import { once } from 'node:events';
import { test } from 'node:test';
import { Worker } from 'node:worker_threads';
import { Deadline, readClocks } from '../deadline.js';
import { Client } from '../index.js';

const VALID_MS = 2_000;

/** Grants the first renewal, and then treats the others as `workerData` says. */
const PEER = `
const { parentPort, workerData } = require('node:worker_threads');
let renewals = 0;
const server = require('node:http').createServer((request, response) => {
  if (request.url.startsWith('/v1/elections')) {
    response.write('{"event":"waiting","candidate":"a"}\\n{"event":"heartbeat"}\\n{"event":"leading","token":1}\\n');
  } else if (!request.url.endsWith('/renew') || renewals++ === 0 || workerData === 'grants') {
    response.end('{"valid_ms":${VALID_MS}}');
  } else if (workerData === 'refuses') {
    response.writeHead(404).end();
  }
}).listen(0, '127.0.0.1', () => parentPort.postMessage(server.address().port));
`;

/** Returns what `work` returns in the first term. */
async function leadOnce(behaviour, work) {
  const peer = new Worker(PEER, { eval: true, workerData: behaviour });
  const [port] = await once(peer, 'message');
  const [client, stop] = [new Client({ peer: `http://127.0.0.1:${port}` }), new AbortController()];
  let result;
  await client.lead('e', async (given) => {
    result = await work(given).catch((error) => error.code);
    stop.abort();
  }, { signal: stop.signal });
  await peer.terminate();
  return result;
}

for (const [behaviour, expected] of [['grants', 'continues'], ['refuses', 'lost'], ['hangs', 'lost']]) {
  test(`after a pause, the work ${expected} if the peer ${behaviour}`, async () => {
    const result = await leadOnce(behaviour, async ({ check }) => {
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, VALID_MS + 100);
      check();
      return 'continues';
    });
    assert.equal(result, expected);
  });
}

test('all candidates of a process share one wait, and a pause that ends before the deadline gets none', async (context) => {
  const wait = context.mock.method(Atomics, 'wait', () => 'timed-out');
  const start = readClocks();
  let elapsedMs = 0;
  context.mock.method(performance, 'now', () => start.monotonic + elapsedMs);
  context.mock.method(Date, 'now', () => start.wall + elapsedMs);
  for (const [readings, waits] of [[[900, 1_001], []], [[900, 1_200, 1_300], [300]], [[8_000], [1_000]]]) {
    const base = elapsedMs;
    const deadlines = Array.from({ length: 6 }, () => new Deadline());
    for (const it of deadlines) {
      it.extend(readClocks(), 1_000);
      // No socket has this path.
      it.watch({ settings: { peer: '/dev/null/peer.sock' } }, '/renew');
    }
    wait.mock.resetCalls();
    for (const at of readings) {
      elapsedMs = base + at;
      deadlines.forEach((it) => assert.equal(it.settle() > 0, at < 1_000));
    }
    assert.deepEqual(wait.mock.calls.map((call) => Math.round(call.arguments[3])), waits);
    deadlines.forEach((it) => it.unwatch());
  }
});
