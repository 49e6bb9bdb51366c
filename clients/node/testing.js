// Runs an application's function as a leader or as the owner of a shard, without a cluster. testing.d.ts documents it.
import { isEndOfWork, WorkEnded } from './candidate.js';
import { onAbort, withTimeout } from './peer.js';

const RETURN_TIMEOUT_MS = 10_000;

export function grant(work, { token = 1, shard = 0 } = {}) {
  const controller = new AbortController();
  const { signal } = controller;
  let loss;
  const check = () => {
    if (signal.aborted) throw loss ?? signal.reason;
  };
  const settled = (async () => work({ token, shard, signal, check }))().catch((error) => {
    if (!signal.aborted || !isEndOfWork(error)) throw error;
  });
  // `wait` reports a failure.
  settled.catch(() => {});
  return {
    release: () => controller.abort(new WorkEnded('released', 'the peer asks for a release')),
    lose: () => controller.abort((loss = new WorkEnded('lost', 'the work is lost'))),
    wait: () => withTimeout(RETURN_TIMEOUT_MS, undefined, (late) => new Promise((resolve, reject) => {
      onAbort(late, reject);
      settled.then(() => resolve(), reject);
    })),
  };
}
