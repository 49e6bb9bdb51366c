// The time until which a candidate may act.
import { Worker } from 'node:worker_threads';

/** A timer does not count the time for which the host is suspended, so the wall clock is read at this interval. */
export const WALL_CLOCK_INTERVAL_MS = 100;

/** A longer gap between two of those readings shows that this process was paused, or that its event loop was blocked. */
const PAUSE_MIN_MS = 2 * WALL_CLOCK_INTERVAL_MS;

/** A process whose deadline has passed in a pause waits for a last renewal as long as it was paused, up to this time. */
const LAST_RENEWAL_MAX_MS = 1_000;

/** Reads both clocks. The monotonic one stops while the host is suspended, and the wall clock can be set back. */
export const readClocks = () => ({ monotonic: performance.now(), wall: Date.now() });

const between = (earlier, later) => Math.max(later.monotonic - earlier.monotonic, later.wall - earlier.wall);

/** Blocks this thread for the `renewals`. Returns the `valid_ms` of each, or 0 if it has failed. */
function renewBlocking(renewals, timeoutMs) {
  const results = new Int32Array(new SharedArrayBuffer(Int32Array.BYTES_PER_ELEMENT * (renewals.length + 1)));
  try {
    const workerData = { renewals, timeoutMs, results };
    const worker = new Worker(new URL('./last-renewal.js', import.meta.url), { workerData, execArgv: [] });
    worker.on('error', () => {}).unref();
    Atomics.wait(results, renewals.length, 0, timeoutMs);
    worker.terminate();
  } catch {
    // Node's permission model can forbid workers. The work then ends at the deadline that it has.
  }
  return renewals.map((_, index) => Atomics.load(results, index));
}

/**
 * A renewal covers all work that the candidate has not released, even after the deadline. So a process that was paused at a deadline
 * asks once more before it gives up. A process that runs then gives up on time, because its peer has not answered.
 */
export class Deadline {
  /** The deadlines on which functions depend, each with its renewal. A pause concerns them all, so they share one wait. */
  static #watched = new Map();
  /** The latest reading of the clocks for those. */
  static #seen;

  /** The clocks before the request of the last renewal. The deadline starts in the past. */
  #asked = { monotonic: 0, wall: 0 };
  #validMs = 0;

  /** Starts to notice pauses. A last renewal goes to `path` at `peer`. */
  watch({ settings }, path) {
    if (Deadline.#watched.size === 0) Deadline.#seen = readClocks();
    Deadline.#watched.set(this, { settings, path });
  }

  unwatch() {
    Deadline.#watched.delete(this);
  }

  /** Applies a renewal. The caller has read `asked` before its request, because the answer may be delayed. */
  extend(asked, validMs) {
    if (asked.monotonic >= this.#asked.monotonic) [this.#asked, this.#validMs] = [asked, validMs];
  }

  isHalfOver() {
    return this.#remainingMs(readClocks()) <= this.#validMs / 2;
  }

  /** Returns the time that is left. If a pause has used up a watched deadline, it first blocks for a renewal of each. */
  settle() {
    const [before, now] = [Deadline.#seen, readClocks()];
    const [watched, pauseMs] = [Deadline.#watched, between(before ?? now, now)];
    const hasJustPassed = (it) => it.#remainingMs(before) > 0 && it.#remainingMs(now) <= 0;
    Deadline.#seen = now;
    if (pauseMs > PAUSE_MIN_MS && [...watched.keys()].some(hasJustPassed)) {
      const results = renewBlocking([...watched.values()], Math.min(pauseMs, LAST_RENEWAL_MAX_MS));
      [...watched.keys()].forEach((it, index) => results[index] > 0 && it.extend(now, results[index]));
      Deadline.#seen = readClocks();
    }
    return this.#remainingMs(Deadline.#seen);
  }

  /** Returns the shorter of the times left on the two clocks. */
  #remainingMs(now) {
    return this.#validMs - between(this.#asked, now);
  }
}
