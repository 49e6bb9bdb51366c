// The answers that only the open view needs, such as a history.

import { request } from './api.js';

/** The delay of the first request for a path, so that a held key sends none. */
const FIRST_DELAY_MS = 150;

/** The shortest pause between two requests for a path. */
const PAUSE_MS = 1000;

/** A large answer lengthens the pause by 1 ms for this many characters. */
const CHARACTERS_PER_MS = 500;

/** The number of pauses after which a path is requested again without a known change. */
const IDLE_PAUSES = 5;

const TIMEOUT_MS = 30_000;

const dueAt = ({ revision, loadedRevision, changedDueAt, idleDueAt }) => (revision === loadedRevision ? idleDueAt : changedDueAt);

/** Sends one request at a time, because stalled seeds delay each of them and a browser has only six connections. */
export class Feeds {
  #all = new Map();
  #used = new Set();
  #loading = null;
  #timer = null;
  #onChange;

  constructor(onChange) {
    this.#onChange = onChange;
  }

  /** Returns the last `value` of `path` and the `error` of its last request, or null for each. A new `revision` reloads it. */
  get(path, revision) {
    if (!this.#all.has(path)) {
      const first = window.performance.now() + FIRST_DELAY_MS;
      this.#all.set(path, { path, value: null, error: null, changedDueAt: first, idleDueAt: first, abort: new AbortController() });
    }
    this.#used.add(path);
    return Object.assign(this.#all.get(path), { revision });
  }

  /** Drops the paths that `get` has not received since the last call, and schedules the others. */
  flush() {
    for (const { path, abort } of this.#all.values()) {
      if (this.#used.has(path)) continue;
      abort.abort();
      this.#all.delete(path);
    }
    this.#used.clear();
    this.#schedule();
  }

  #schedule() {
    window.clearTimeout(this.#timer);
    const [next] = [...this.#all.values()].sort((a, b) => dueAt(a) - dueAt(b));
    if (!next || this.#loading || document.hidden) return;
    this.#timer = window.setTimeout(() => this.#load(next), dueAt(next) - window.performance.now());
  }

  async #load(feed) {
    this.#loading = feed;
    feed.loadedRevision = feed.revision;
    let pause = PAUSE_MS;
    try {
      const signal = AbortSignal.any([feed.abort.signal, AbortSignal.timeout(TIMEOUT_MS)]);
      const text = await (await request(feed.path, { signal })).text();
      pause += text.length / CHARACTERS_PER_MS;
      [feed.value, feed.error] = [JSON.parse(text), null];
    } catch (error) {
      feed.error = error;
    }
    const now = window.performance.now();
    [feed.changedDueAt, feed.idleDueAt] = [now + pause, now + pause * IDLE_PAUSES];
    this.#loading = null;
    this.#onChange();
  }
}
