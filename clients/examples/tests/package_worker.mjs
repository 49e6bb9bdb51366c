// A program for the tests of the Node package. package_worker.go does the same, and test_packages.py describes both.
import { existsSync } from 'node:fs';
import { connect } from 'node:net';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import { Client } from 'coterie';

const [kind, peer, ...rest] = process.argv.slice(2);
const has = (name) => existsSync(`${name}-${process.pid}`);
const hangs = (shard) => has('hang') || has(`hang-${shard}`);

// A suspended host advances only the wall clock.
const now = Date.now;
Date.now = () => now() + (has('suspend') ? 3_600_000 : 0);

async function write(store, token) {
  const [host, port] = store.split(':');
  const socket = connect({ host, port, signal: AbortSignal.timeout(1000) });
  socket.write(`${token} by Node ${process.pid}\n`);
  await text(socket).catch(() => {});
}

async function work({ shard, token, signal, check }) {
  console.log(`started ${shard} ${token}`);
  try {
    while (!has('return')) {
      check();
      await write(rest[shard], token);
      if (hangs(shard)) {
        console.log(`hanging ${shard}`);
        signal.onabort = () => console.log(`cancelled ${shard} ${signal.reason.message}`);
        while (hangs(shard)) await sleep(10);
        await Promise.resolve().then(check).catch((error) => console.log(`checked ${error.message}`));
      }
      if (has(`fail-${shard}`)) throw new Error('broken');
      if (has(`panic-${shard}`)) throw 'broken';
      await sleep(100, null, { signal });
    }
  } finally {
    console.log(`returned ${shard}`);
  }
}

function health() {
  if (has('fail-0')) throw new Error('broken');
  return has('hang') ? new Promise(() => {}) : true;
}

const stop = new AbortController();
process.once('SIGTERM', () => stop.abort());
const client = new Client({ peer, token: process.env.PEER_TOKEN, address: ':8080', endsWithProcess: true });
const options = { signal: stop.signal };
console.log('waiting');
if (kind === 'leader') {
  await client.lead('writer', work, options);
} else if (kind === 'shards') {
  await client.ownShards('writers', rest.length, work, options);
} else if (kind === 'register') {
  await client.register({ service: 'web', address: rest[0], port: 80, tags: ['v2'], metadata: { k: 'v' }, health }, options);
} else if (kind === 'watch') {
  for await (const instances of client.watch('web', options)) {
    console.log(`instances [${instances.map((it) => `${it.id} ${it.address} ${it.tags[0]} ${it.metadata.k}`)}]`);
  }
} else {
  for (const holder of [await client.leader('writer'), await client.owner('writers', rest[0])]) {
    console.log(holder ? `${holder.name} ${holder.token} ${holder.program.name} ${holder.program.address}` : 'none');
  }
}
