/** Runs an application's function without a cluster. For a test with a real one, run `coterie up -- npm test`. */
import type { WorkFunction } from './index.js';

/** One run of a function. */
export interface Run {
  /** Asks for the work, as a drain does. The function's signal aborts with the code `released`. */
  release(): void;
  /** Ends the work, as the end of a lease does. From then on, `check` throws the code `lost`. */
  lose(): void;
  /** Waits for the function. Rejects with its exception, unless that only repeats why the work has ended, and after 10 s. */
  wait(): Promise<void>;
}

/** Starts `work` as a leader or as the owner of a shard. The default token is 1, and the default shard is 0. */
export function grant(work: WorkFunction, options?: { token?: number; shard?: number }): Run;
