// A stream from the peer, with the work that it holds. It resumes the stream after a restart of the peer.
import { Deadline, readClocks, WALL_CLOCK_INTERVAL_MS } from './deadline.js';
import { describe, isPermanent, lines, onAbort, sleep, WITHDRAWAL_TIMEOUT_MS } from './peer.js';

/** The peer sends a heartbeat at least every 5 s. */
const STREAM_SILENCE_MAX_MS = 15_000;

/** A function that ignores its signal for this time is logged. */
const SLOW_STOP_MS = 5_000;

/** A function that gives its work up runs at most once in this time, because each release costs the seeds an entry. */
const RERUN_INTERVAL_MS = 1_000;

/** The pauses between the attempts to resume at a restarted peer, which keeps a place without work for 1 s. */
const FIRST_RESUME_MS = 10;
const LAST_RESUME_MS = 200;

/** A candidate tries to resume until its deadline, or for this time if no function runs. */
const IDLE_RESUME_MS = 5_000;

/** The reason of a work's signal. */
export class WorkEnded extends Error {
  name = 'WorkEnded';

  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

/** Returns whether a function's exception only repeats that its signal has aborted. */
export const isEndOfWork = (error) => error instanceof WorkEnded || error?.name === 'AbortError';

const expired = () => new Error('its deadline has passed');

export class Candidate {
  #peer;
  #work;
  #log;
  #id;
  /** The path of the candidate's other requests. */
  #path;
  /** Closes the present stream. */
  #stream;
  /** When the last stream has ended, until the next has begun. A restarted peer accepts no other request before that. */
  #brokenAt;
  #resumeMs = 0;
  /** Aborts with the cause of the candidate's end. */
  #alive = new AbortController();
  /** What a check throws after that end. */
  #loss;
  /** Whether the caller has stopped. The renewals then continue until every function has returned. */
  #isStopping = false;
  /** Resolves to whether the peer has agreed to grant no further shards. */
  #hasStopped = false;
  #deadline = new Deadline();
  /** It exceeds every pause of this process that the peer allows. */
  #silenceMaxMs;
  #timer;
  /** The running functions by shard, which is undefined in an election. */
  #tasks = new Map();
  #rerunAt = new Map();
  /** The work that waits for its release. One request is in flight at a time. */
  #finished = [];
  #releasing = Promise.resolve();

  constructor(peer, work, log, ttlMs = 0) {
    this.#silenceMaxMs = Math.max(STREAM_SILENCE_MAX_MS, ttlMs);
    this.#peer = peer;
    this.#work = work;
    this.#log = log;
  }

  /** Returns the cause of the candidate's end. No function runs by then. */
  async run(path, signal) {
    const reading = this.#keepReading(path).catch((error) => this.#end(error));
    const forget = onAbort(signal, () => this.#stop());
    await new Promise((resolve) => onAbort(this.#alive.signal, resolve));
    forget();
    await this.#allReturned();
    // The candidate may have ended already.
    if (this.#path) await this.#peer.call('DELETE', this.#path, { timeoutMs: WITHDRAWAL_TIMEOUT_MS }).catch(() => {});
    // The peer counts a stream that closes before the withdrawal as a failure.
    this.#stream.abort();
    await reading;
    return this.#alive.signal.reason;
  }

  #allReturned() {
    return Promise.all([...this.#tasks.values()].map((task) => task.done));
  }

  #abortWork(reason) {
    for (const task of [...this.#tasks.values()]) task.controller.abort(reason);
  }

  async #stop() {
    this.#isStopping = true;
    if (this.#brokenAt === undefined) this.#hasStopped = this.#askToStop();
    this.#abortWork(new WorkEnded('stopped', 'the program stops'));
    await this.#allReturned();
    this.#end(new Error('the program stops'));
  }

  async #askToStop() {
    // A leader needs only its withdrawal.
    if (this.#tasks.size === 0 || this.#tasks.has(undefined)) return false;
    const { signal } = this.#alive;
    return this.#peer.call('POST', `${this.#path}/stop`, { signal }).then(() => true, (error) => {
      if (!signal.aborted) this.#log(`the shards will move together, when the last function has returned: ${describe(error)}`);
      return false;
    });
  }

  #end(cause) {
    if (this.#alive.signal.aborted) return;
    clearTimeout(this.#timer);
    this.#deadline.unwatch();
    this.#alive.abort(cause);
    this.#loss = new WorkEnded('lost', `the work is lost: ${describe(cause)}`);
    this.#abortWork(this.#loss);
  }

  /** Reads the stream. After its end, it asks the peer's successor for the work that still runs, which continues until its deadline. */
  async #keepReading(path) {
    const { signal } = this.#alive;
    for (let query = '', body; !signal.aborted; query = `&resume=${this.#id}`) {
      if (query) {
        body = [...this.#tasks.values()].map(({ token, shard }) => ({ token, shard }));
        // The peer releases all other work.
        this.#finished.length = 0;
        if (body.length === 0) this.#deadline.extend(readClocks(), 0);
      }
      this.#stream = new AbortController();
      const cause = await this.#read(path + query, body, this.#stream.signal).catch((error) => error);
      if (signal.aborted) return;
      this.#brokenAt ??= performance.now();
      const isIdle = this.#tasks.size === 0 && performance.now() - this.#brokenAt > IDLE_RESUME_MS;
      if (this.#id === undefined || cause?.status < 500 || isIdle) throw cause;
      this.#stream.abort();
      this.#resumeMs = Math.min(Math.max(2 * this.#resumeMs, FIRST_RESUME_MS), LAST_RESUME_MS);
      // A release that is still on its way must not reach the next stream's candidate.
      await Promise.all([sleep(this.#resumeMs, signal), this.#releasing]);
    }
  }

  async #read(path, body, signal) {
    const onSilence = () => this.#end(new Error('the peer is silent'));
    let silence = setTimeout(onSilence, this.#silenceMaxMs);
    try {
      const response = await this.#peer.open('POST', path, { body, signal });
      for await (const line of lines(response)) {
        clearTimeout(silence);
        if (this.#alive.signal.aborted) return;
        await this.#handle(line);
        silence = setTimeout(onSilence, this.#silenceMaxMs);
      }
      throw new Error('the peer has closed the stream');
    } finally {
      clearTimeout(silence);
    }
  }

  async #handle({ event, candidate, token, shard, reason, detail }) {
    if (event === 'waiting') {
      [this.#id, this.#path, this.#brokenAt] = [candidate, `/v1/candidates/${candidate}`, undefined];
      if (this.#isStopping) this.#hasStopped = this.#askToStop();
      this.#scheduleRelease();
    } else if (event === 'heartbeat') {
      await this.#renew();
    } else if (event === 'leading') {
      // A heartbeat may wait behind thousands of these lines.
      if (this.#deadline.isHalfOver()) await this.#renew();
      if (this.#alive.signal.aborted || this.#tasks.has(shard)) return;
      if (this.#isStopping) this.#release({ token, shard, failed: false });
      else this.#start(token, shard);
    } else if (event === 'release' && this.#tasks.get(shard)?.token === token) {
      this.#tasks.get(shard).controller.abort(new WorkEnded('released', 'the peer asks for a release'));
    } else if (event === 'lost') {
      this.#end(new Error(`${reason}: ${detail}`));
    }
  }

  /** Extends the deadline. After a failed request, the work continues until the previous deadline. */
  async #renew() {
    const asked = readClocks();
    try {
      const { answer } = await this.#peer.call('POST', `${this.#path}/renew`, { signal: this.#alive.signal });
      this.#deadline.extend(asked, Number(answer.valid_ms) || 0);
      if (answer.valid_ms > 0) this.#resumeMs = 0;
      this.#watchDeadline();
    } catch (error) {
      if (isPermanent(error)) throw error;
      // After a 404, the stream shows whether the work is lost, or whether the peer has restarted.
      if (error?.status !== 404 && !this.#alive.signal.aborted) this.#log(`a renewal has failed: ${describe(error)}`);
    }
  }

  /** Returns the time for which the work may continue. After a pause, it blocks for a renewal. */
  #remainingMs() {
    return this.#alive.signal.aborted ? 0 : this.#deadline.settle();
  }

  #watchDeadline() {
    clearTimeout(this.#timer);
    if (this.#tasks.size === 0 || this.#alive.signal.aborted) return;
    const remaining = this.#remainingMs();
    if (remaining <= 0) return this.#end(expired());
    this.#timer = setTimeout(() => this.#watchDeadline(), Math.min(remaining, WALL_CLOCK_INTERVAL_MS));
  }

  #start(token, shard) {
    const task = { token, shard, controller: new AbortController() };
    this.#deadline.watch(this.#peer, `${this.#path}/renew`);
    this.#tasks.set(shard, task);
    // The function starts in a microtask, so that `done` is set before it can stop the program.
    task.done = Promise.resolve().then(() => this.#execute(task)).then((failed) => this.#finish(task, failed));
    this.#watchDeadline();
  }

  /** Runs the function, and returns whether it has failed. */
  async #execute({ token, shard, controller: { signal } }) {
    const log = (message, error) => this.#log(shard === undefined ? message : `shard ${shard}: ${message}`, error);
    const hasEnded = () => {
      if (this.#tasks.has(shard) && this.#remainingMs() <= 0) this.#end(expired());
      return signal.aborted;
    };
    const check = () => {
      if (hasEnded()) throw this.#loss ?? signal.reason;
    };
    const pause = (this.#rerunAt.get(shard) ?? 0) - performance.now();
    if (pause > 0) await sleep(pause, signal);
    if (hasEnded()) return false;

    const started = performance.now();
    let slowStop;
    const forget = onAbort(signal, () => {
      slowStop = setTimeout(log, SLOW_STOP_MS, `the work has not returned since its signal aborted: ${signal.reason.message}`);
    });
    try {
      await this.#work.call(undefined, { token, shard: shard ?? 0, signal, check });
      if (!hasEnded()) this.#rerunAt.set(shard, started + RERUN_INTERVAL_MS);
      return false;
    } catch (error) {
      if (!hasEnded()) {
        log('the work has failed', error);
        return true;
      }
      if (!isEndOfWork(error)) log('the work has thrown while it stopped', error);
      return false;
    } finally {
      forget();
      clearTimeout(slowStop);
    }
  }

  #finish({ token, shard, controller }, failed) {
    this.#tasks.delete(shard);
    if (this.#tasks.size === 0) this.#deadline.unwatch();
    controller.abort(new WorkEnded('released', 'the work has returned'));
    this.#release({ token, shard, failed });
  }

  #release(work) {
    this.#finished.push(work);
    this.#scheduleRelease();
  }

  #scheduleRelease() {
    this.#releasing = this.#releasing.then(() => this.#releaseFinished());
  }

  async #releaseFinished() {
    // Unless the peer knows of the stop, this candidate would get the work again. Its withdrawal releases everything.
    if (this.#isStopping && !(await this.#hasStopped)) return;
    if (this.#finished.length === 0 || this.#brokenAt !== undefined || this.#alive.signal.aborted) return;
    const { signal } = this.#alive;
    // After a failure, the next stream releases the work, because it lists only what still runs.
    await this.#peer.call('POST', `${this.#path}/release`, { body: this.#finished.splice(0), signal }).catch(() => signal.aborted || this.#stream.abort());
  }
}
