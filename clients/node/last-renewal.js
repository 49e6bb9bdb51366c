// Makes renewals on a worker thread, because `check` is synchronous and blocks the thread that owns the connections.
import { workerData } from 'node:worker_threads';
import { Peer } from './peer.js';

// `results` has the `valid_ms` of each renewal, and then a flag for the end.
const { renewals, timeoutMs, results } = workerData;
await Promise.allSettled(renewals.map(async ({ settings, path }, index) => {
  const { answer } = await new Peer(settings).call('POST', path, { timeoutMs });
  Atomics.store(results, index, Number(answer.valid_ms) || 0);
}));
Atomics.store(results, renewals.length, 1);
Atomics.notify(results, renewals.length);
