import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { grant } from '../testing.js';

test('work is granted, then released, then lost', async () => {
  let given;
  const run = grant(async (work) => {
    given = work;
    await sleep(60_000, null, { signal: work.signal });
  }, { token: 7, shard: 3 });
  assert.deepEqual([given.token, given.shard, given.check()], [7, 3, undefined]);
  run.release();
  assert.throws(given.check, { code: 'released' });
  run.lose();
  assert.throws(given.check, { code: 'lost' });
  assert.equal(given.signal.reason.code, 'released');
  await run.wait();
});

test('wait rejects with a failure', async () => {
  await assert.rejects(grant(() => Promise.reject(new Error('broken'))).wait(), /broken/);
});
