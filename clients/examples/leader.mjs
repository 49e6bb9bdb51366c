// Leader election through the HTTP API of a local peer. The leader writes to coterie/examples/fenced_store.rs.
// Usage: node leader.mjs /run/coterie/peer.sock STORE_ADDRESS
//    or: [PEER_TOKEN=secret] node leader.mjs http://127.0.0.1:8080 STORE_ADDRESS
import { connect } from 'node:net';
import { performance } from 'node:perf_hooks';
import { json, text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const [peer, store] = process.argv.slice(2);
if (!store) throw new Error('usage: node leader.mjs PEER_SOCKET|PEER_URL STORE_ADDRESS');
const headers = process.env.PEER_TOKEN ? { Authorization: `Bearer ${process.env.PEER_TOKEN}` } : {};
const [url, socketPath] = peer.includes('://') ? [peer] : ['http://localhost', peer];
const { request } = await import(/^https:/i.test(url) ? 'node:https' : 'node:http');
// After a crash, the peer then hands over at once. Remove this if the work can outlive this process, as in a child.
const declaration = socketPath ? `?ends_with_pid=${process.pid}` : '';

/** Makes a request, and throws unless the status is 2xx. Reading the response frees its connection. */
async function send(method, path, signal = AbortSignal.timeout(2000)) {
  const response = await new Promise((resolve, reject) => {
    request(url + path, { socketPath, method, headers, signal }, resolve).on('error', reject).end();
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
}

/** One step of the work. The token lets the store reject it if it arrives late. */
async function write(token) {
  const [, host, port] = store.match(/^\[?(.*?)\]?:(\d+)$/); // An IPv6 address is in brackets.
  const socket = connect({ host, port, signal: AbortSignal.timeout(1000) });
  socket.write(`${token} by Node ${process.pid}\n`);
  await text(socket).then((reply) => console.log(reply.trim()), (error) => console.error(error.message));
}

let end = async () => {}; // Ends the current candidate.

/** Runs one candidate until it ends, and returns or throws the cause. */
async function campaign() {
  const stream = new AbortController();
  let candidate, worker, failure;
  let isValid = () => false;
  let hasEnded = false;
  async function work(token) {
    for (; !hasEnded; await sleep(100)) {
      if (isValid()) await write(token);
    }
  }
  end = async () => {
    hasEnded = true;
    await worker; // The successor starts as soon as the candidate is deleted.
    // A stream that closes without a deletion reports a failure.
    if (candidate && !failure) await send('DELETE', candidate).then(text).catch(() => {});
    stream.abort();
  };
  try {
    const path = `/v1/elections/writer/candidates${declaration}`;
    for await (const line of lines(await send('POST', path, stream.signal))) {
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
        console.log(`leading with token ${line.token}`);
        worker = work(line.token).catch((error) => { failure = error; });
      } else if (line.event === 'release' || line.event === 'lost') {
        return `${line.event} ${line.reason ?? ''}`;
      }
    }
    return 'the peer closed the stream';
  } finally {
    await end();
  }
}

for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => end().then(() => process.exit()));
for (; ; await sleep(1000)) {
  console.log('ended:', await campaign().catch((error) => error.message || error.code));
}
