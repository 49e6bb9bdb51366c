// The node's event stream.

import { hasToken, locate, request } from './api.js';

/** An event source that sends the token, which the browser's `EventSource` cannot do. It does not reconnect. */
class TokenEventSource extends EventTarget {
  #abort = new AbortController();

  constructor(path) {
    super();
    const end = () => this.#abort.signal.aborted || this.onerror();
    this.#read(path).then(end, end);
  }

  close() {
    this.#abort.abort();
  }

  async #read(path) {
    const response = await request(path, { signal: this.#abort.signal });
    this.onopen();
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let incomplete = '';
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const events = (incomplete + chunk.value).split('\n\n');
      incomplete = events.pop();
      for (const event of events) {
        const field = (name) => event.split('\n').find((line) => line.startsWith(`${name}: `))?.slice(name.length + 2);
        // A keep-alive comment has no name.
        if (field('event')) this.dispatchEvent(new MessageEvent(field('event'), { data: field('data') }));
      }
    }
  }
}

export const openEvents = () =>
  (hasToken() ? new TokenEventSource('/v1/events') : new EventSource(locate('/v1/events')));
