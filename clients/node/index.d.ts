/** Leader election, shards and service discovery through the Coterie peer on this host. */

export interface ClientOptions {
  /** The path of the peer's socket, or its URL. The default is `COTERIE_SOCKET`, or else `/run/coterie/peer.sock`. */
  peer?: string;
  /** The first line of the peer's `--http-token` file. The socket needs none. */
  token?: string;
  /** Options for the connections to an https URL. The default trusts Node's certificates. */
  tls?: { ca?: string | Uint8Array; servername?: string };
  /**
   * Identifies this program as a leader or an owner in every lookup. It has up to 63 letters, digits, `-`, `_` and `.`. The default
   * is the name of the script with the process ID.
   */
  name?: string;
  /** Where this program accepts requests, as `HOST:PORT`, or as `:PORT` on the peer's host. Lookups return it. */
  address?: string;
  /**
   * Declares that all work ends when this process ends. After a crash, the successor then starts at once. Leave it false if a
   * child process, or a request that another system still runs, can continue the work. It has no effect with a URL.
   */
  endsWithProcess?: boolean;
  /**
   * How long the peer waits for this process before it moves the work or marks an instance unhealthy, from 200 to 60,000. The
   * default is 10,000 for work and 5,000 for an instance. A longer time lets work survive a longer pause. The successor of a killed
   * process waits for a time that you set, and otherwise for 4.5 s.
   */
  ttlMs?: number;
  /** Receives retries and failures of work. The default is `console`. */
  logger?: { warn(message: string): void; error(message: string, error: unknown): void };
}

export interface CallOptions {
  /** Ends the call. */
  signal?: AbortSignal;
}

/** One term as a leader, or as the owner of one shard. */
export interface Work {
  /** The fencing token. Send it with each write, so that the resource can reject a former holder. */
  readonly token: number;
  /** The number of the shard, from 0. It is 0 in an election. */
  readonly shard: number;
  /** Aborts with a `WorkEnded` when the function must return. */
  readonly signal: AbortSignal;
  /**
   * Throws a `WorkEnded` unless the function may act. Call it before each action. It reads both clocks, so it notices a pause
   * before the signal does. The process can still pause right after the check, and only the token protects against that.
   * After a pause beyond the deadline, it blocks for up to 1 s while the peer confirms the work.
   */
  readonly check: () => void;
}

/**
 * Does the work until its signal aborts, and settles when all of that work has stopped.
 *
 * An earlier return gives the work up, and the function runs again when this process gets work again. An exception before the
 * signal aborts is reported as a failure of this work alone. Work that keeps failing moves elsewhere.
 */
export type WorkFunction = (work: Work) => PromiseLike<unknown>;

/** The member whose program leads an election or owns a shard. */
export interface Holder {
  /** The address of the member, and not of a service. */
  address: string;
  /** The member's `name` tag. */
  name: string | null;
  /** The holder's fencing token. */
  token: number;
  /** The program that does the work, with its `address` for requests. It is null if the member itself does, as with `coterie lead`. */
  program: { name: string; address: string | null } | null;
}

export interface Registration {
  /** The name of the service: one lower-case DNS label. */
  service: string;
  /** The port at which the instance listens, if it has one. */
  port?: number;
  /** Processes with one ID share the instance. The default is `SERVICE-PORT`, with a hash of any address. Without a port, it is random. */
  id?: string;
  /** The IP address or host name that clients connect to. The default is the peer's IP address, or that of this process if only that reaches it. */
  address?: string;
  tags?: string[];
  metadata?: Record<string, string>;
  /** The instance's share of requests. The default is 1. */
  weight?: number;
  /**
   * Called five times in each TTL. The instance is unavailable while this throws, returns false or hangs. Without it, the instance
   * is healthy while this process runs.
   */
  health?: (signal: AbortSignal) => unknown;
}

/** An available instance of a service. */
export interface Instance {
  /** `HOST:PORT`, or null if the instance has no port. */
  address: string | null;
  id: string;
  host: string;
  port: number | null;
  tags: string[];
  metadata: Record<string, string>;
  weight: number;
  /** The address of the instance's peer. */
  member: string;
  /** The tags of that peer, such as its zone. */
  memberTags: Record<string, string>;
}

/** A rejection by the peer. */
export class PeerError extends Error {
  private constructor();
  /** The HTTP status. */
  readonly status: number;
}

/** The reason of a work's signal. */
export class WorkEnded extends Error {
  private constructor();
  /**
   * After `lost`, a successor may already run. After `released` and `stopped`, it waits until the function has settled, unless
   * the work is lost first. `check` then throws `lost`, although the signal keeps its first reason.
   */
  readonly code: 'released' | 'stopped' | 'lost';
}

/**
 * Connects to one peer. `lead`, `ownShards`, `register` and the watches reconnect with a backoff. They fail only if a retry cannot help,
 * as with an invalid name or a wrong token.
 */
export class Client {
  constructor(options?: ClientOptions);
  /** Runs `work` whenever this process leads. When the signal aborts, it waits for `work`, hands over, and resolves. */
  lead(election: string, work: WorkFunction, options?: CallOptions): Promise<void>;
  /**
   * Runs `work` for each shard that this process owns, and ends like `lead`. It hands each shard over as soon as its `work` has
   * settled. Every worker must pass the same number of shards.
   */
  ownShards(group: string, shards: number, work: WorkFunction, options?: CallOptions): Promise<void>;
  /**
   * Keeps the instance registered while this process runs, also over a restart of the peer. When the signal aborts, it removes the
   * instance, unless another process shares it, and resolves.
   */
  register(instance: Registration, options?: CallOptions): Promise<void>;
  /** Yields the available instances, at first and after each change. While the peer is down, the last list stands. */
  watch(service: string, options?: CallOptions): AsyncGenerator<Instance[], void, undefined>;
  /** Yields the leader or null, at first and after each change. It can skip a leader that led only briefly. */
  watchLeader(election: string, options?: CallOptions): AsyncGenerator<Holder | null, void, undefined>;
  /** Yields the owner of each shard or null, at first and after each change. The index is the shard. */
  watchOwners(group: string, options?: CallOptions): AsyncGenerator<(Holder | null)[], void, undefined>;
  /** Returns the leader, if there is one. The answer may lag, so never use it to decide that this process leads. */
  leader(election: string, options?: CallOptions): Promise<Holder | null>;
  /** Returns the owner of the shard that `key` belongs to, if it has one. The answer may lag. */
  owner(group: string, key: string, options?: CallOptions): Promise<Holder | null>;
}
