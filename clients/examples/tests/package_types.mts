// Uses every declaration of the Node package. The compiler must accept this file, and reject each marked line.
import { Client, type Holder, type Instance, PeerError, WorkEnded } from 'coterie';
import { grant } from 'coterie/testing';

const { signal } = new AbortController();
const client = new Client({ peer: 'peer.sock', token: 'a', tls: { ca: 'a' }, endsWithProcess: true, ttlMs: 1, logger: console });
await client.lead('a', async ({ token, signal, check }) => [token.toFixed(), signal.aborted, check()], { signal });
await client.ownShards('a', 1, async ({ shard }) => shard.toFixed());
await client.register({ service: 'a', port: 1, health: (signal) => fetch('a', { signal }) }, { signal });
for await (const instances of client.watch('a')) instances satisfies Instance[];
[await client.leader('a'), await client.owner('a', 'b')] satisfies (Holder | null)[];
for await (const leader of client.watchLeader('a')) leader satisfies Holder | null;
for await (const owners of client.watchOwners('a')) owners satisfies (Holder | null)[];
const run = grant(async ({ check }) => check(), { token: 1, shard: 1 });
[run.release(), run.lose(), await run.wait()] satisfies void[];
export const cause = (error: unknown) => (error instanceof PeerError ? error.status : error instanceof WorkEnded && error.code);

// @ts-expect-error The work must return a promise.
await client.lead('a', () => {});
// @ts-expect-error An election may have no leader.
(await client.leader('a')).token;
