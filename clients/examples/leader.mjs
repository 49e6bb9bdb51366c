// Leader election through the HTTP API of a local peer. The leader writes to coterie/examples/fenced_store.rs.
// Usage: [PEER_TOKEN=secret] node leader.mjs http://127.0.0.1:8080 STORE_ADDRESS
import { connect } from 'node:net';
import { performance } from 'node:perf_hooks';
import { text } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';

const [peer, store] = process.argv.slice(2);
if (!store) throw new Error('usage: node leader.mjs PEER_URL STORE_ADDRESS');
const headers = process.env.PEER_TOKEN ? { Authorization: `Bearer ${process.env.PEER_TOKEN}` } : {};

/** Makes a request, and throws unless the status is 2xx. */
async function send(method, path, signal = AbortSignal.timeout(2000)) {
  const response = await fetch(peer + path, { method, headers, signal });
  if (!response.ok) throw new Error(await response.text());
  return response;
}

async function* lines(response) {
  let rest = '';
  for await (const chunk of response.body.pipeThrough(new TextDecoderStream()).values({ preventCancel: true })) {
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
    if (candidate && !failure) await send('DELETE', candidate).catch(() => {});
    stream.abort();
  };
  try {
    for await (const line of lines(await send('POST', '/v1/elections/writer/candidates', stream.signal))) {
      if (failure) throw failure;
      if (line.event === 'waiting') {
        candidate = `/v1/candidates/${line.candidate}`;
        console.log('waiting');
      } else if (line.event === 'heartbeat') {
        const [asked, wallAsked] = [performance.now(), Date.now()]; // Before the request, whose answer may be delayed.
        const renewal = await (await send('POST', `${candidate}/renew`)).json();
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
  console.log('ended:', await campaign().catch((error) => (error.cause ?? error).message));
}
