// A shard group through the HTTP API of a local peer. Each shard has its own coterie/examples/fenced_store.rs.
// Usage: node shards.mjs /run/coterie/peer.sock STORE_ADDRESS...
//    or: [PEER_TOKEN=secret] node shards.mjs http://127.0.0.1:8080 STORE_ADDRESS...
import { connect } from 'node:net';
import { performance } from 'node:perf_hooks';
import { json, text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const [peer, ...stores] = process.argv.slice(2);
if (stores.length === 0) throw new Error('usage: node shards.mjs PEER_SOCKET|PEER_URL STORE_ADDRESS...');
const headers = process.env.PEER_TOKEN ? { Authorization: `Bearer ${process.env.PEER_TOKEN}` } : {};
const [url, socketPath] = peer.includes('://') ? [peer] : ['http://localhost', peer];
const { request } = await import(/^https:/i.test(url) ? 'node:https' : 'node:http');
// After a crash, the peer then hands over at once. Remove this if the work can outlive this process, as in a child.
const declaration = socketPath ? `&ends_with_pid=${process.pid}` : '';

/** Makes a request, and throws unless the status is 2xx. Reading the response frees its connection. */
async function send(method, path, body, signal = AbortSignal.timeout(2000)) {
  const response = await new Promise((resolve, reject) => {
    request(url + path, { socketPath, method, headers, signal }, resolve).on('error', reject).end(body);
  });
  if (response.statusCode >= 300) throw new Error(await text(response));
  return response;
}

async function* lines(response) {
  let rest = '';
  for await (const chunk of response.setEncoding('utf8').iterator({ destroyOnReturn: false })) {
    const parts = (rest + chunk).split('\n');
    rest = parts.pop();
    yield* parts.map((part) => JSON.parse(part));
  }
  throw new Error('the peer closed the stream');
}

/** One step of the work. The token lets the store reject it if it arrives late. */
async function write(store, token) {
  const [, host, port] = store.match(/^\[?(.*?)\]?:(\d+)$/); // An IPv6 address is in brackets.
  const socket = connect({ host, port, signal: AbortSignal.timeout(1000) });
  socket.write(`${token} by Node ${process.pid}\n`);
  await text(socket).then((reply) => console.log(reply.trim()), (error) => console.error(error.message));
}

let end = async () => {}; // Ends the current candidate.

/** Runs one candidate until it ends, and throws the cause. */
async function campaign() {
  const stream = new AbortController();
  const workers = new Map();
  let candidate, failure;
  let hasEnded = false;
  let isValid = () => false; // It covers all shards of this candidate.
  const stopped = []; // The `leading` lines of the shards that wait for their release.
  let releasing = Promise.resolve();

  /** Releases all shards whose work has stopped, in one request. */
  async function releaseStopped() {
    const batch = stopped.splice(0);
    if (hasEnded || batch.length === 0) return;
    await send('POST', `${candidate}/release`, JSON.stringify(batch)).then(text);
    console.log(batch.map((line) => `released shard ${line.shard}`).join('\n'));
  }

  async function work(line, stop) {
    try {
      while (!stop.aborted && !hasEnded) {
        if (isValid()) await write(stores[line.shard], line.token);
        await sleep(100, null, { signal: stop }).catch(() => {});
      }
    } catch (error) {
      // The other shards continue. The peer pauses a shard that keeps failing.
      console.log(`shard ${line.shard} failed:`, error.message);
      line.failed = true;
    }
    stopped.push(line);
    // One request is in flight at a time. The shards that stop meanwhile share the next one.
    releasing = releasing.then(releaseStopped);
    await releasing;
  }

  end = async () => {
    hasEnded = true;
    for (const { stop } of workers.values()) stop.abort();
    for (const { done } of workers.values()) await done;
    // All work has stopped, so a successor need not wait. A stream that closes without a deletion reports a failure.
    if (candidate && !failure) await send('DELETE', candidate).then(text).catch(() => {});
    stream.abort();
  };
  try {
    const path = `/v1/shard-groups/writers/candidates?shards=${stores.length}${declaration}`;
    for await (const line of lines(await send('POST', path, null, stream.signal))) {
      if (failure) throw failure;
      if (line.event === 'waiting') {
        candidate = `/v1/candidates/${line.candidate}`;
        console.log('waiting');
      } else if (line.event === 'heartbeat') {
        const [asked, wallAsked] = [performance.now(), Date.now()]; // Before the request, whose answer may be delayed.
        const renewal = await send('POST', `${candidate}/renew`).then(json);
        // The monotonic clock stops while the host is suspended, and the wall clock can be set back.
        isValid = () => Math.max(performance.now() - asked, Date.now() - wallAsked) < renewal.valid_ms;
      } else if (line.event === 'leading') {
        console.log(`owning shard ${line.shard} with token ${line.token}`);
        const stop = new AbortController();
        workers.set(line.shard, { stop, done: work(line, stop.signal).catch((error) => { failure = error; }) });
      } else if (line.event === 'release') {
        workers.get(line.shard).stop.abort();
      } else if (line.event === 'lost') {
        throw new Error(`lost ${line.reason}`);
      }
    }
  } finally {
    await end();
  }
}

for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => end().then(() => process.exit()));
for (; ; await sleep(1000)) {
  await campaign().catch((error) => console.log('ended:', error.message || error.code));
}
