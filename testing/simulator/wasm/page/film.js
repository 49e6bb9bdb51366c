// A film as the simulator tells it, and what there is to be seen at a moment of it.

const DOUBTS = new Set(
  ['SuspectRequest', 'SuspectResponse', 'SuspectUndecided', 'Hint', 'Report', 'DeathProposal', 'Vote'],
);
const NEWS = new Set(['Changes', 'Whole', 'Registered', 'List']);

const LINE = /^ *([\d.]+) (?:-- (.+)|> ([\d.]+) (\w+ \d+) > (\w+ \d+) (\w+)|(\w+ \d+) (\S+) ?(.*))$/;

/** How a node is, beside what it logs. */
const STATE = /^ *([\d.]+) ~ (\w+ \d+) sessions=(\d+) probes=(\d+) unwell=(\d+)$/;

/** `peer 3`, by its address. */
const hostAt = (address) => {
  const [block, , high, low] = address.split(/[.:]/).map(Number);
  return `${block === 10 ? 'seed' : 'peer'} ${high * 256 + low - 1}`;
};

/** What a node is called on the page: they count from 1 there. */
export const labelOf = (name) => name.replace(/^(.)\w+ (\d+)$/, (_, kind, index) => `${kind}${Number(index) + 1}`);

/** A line of the log with these names in it. */
const readable = (text) => text
  .replace(/1[01]\.0\.\d+\.\d+:7000/g, (address) => labelOf(hostAt(address)))
  .replace(/\b(?:peer|seed) \d+\b/, labelOf)
  .replace(/(Peer|Seed)\((\d+)\)/g, (_, kind, index) => labelOf(`${kind.toLowerCase()} ${index}`))
  .replace(/ (Leave|Broadcast|SetTags)\((\d+)/, (_, deed, index) => ` ${deed}(${labelOf(`peer ${index}`)}`);

const hostsOf = (fault) =>
  [...fault.matchAll(/(Peer|Seed)\((\d+)\)/g)].map(([, kind, index]) => `${kind.toLowerCase()} ${index}`);

const milliseconds = (time) => Number.parseFloat(time) * (time.endsWith('ms') ? 1 : 1000);

const kindOf = (name) => (DOUBTS.has(name) ? 'doubt' : NEWS.has(name) ? 'news' : 'other');

export class Film {
  /** What happened: `at`, `text`, and `who` logged it, or which `fault`. */
  lines = [];
  /** What flew: `at` which time it set out, `until` it arrives. */
  flights = [];
  /** How each peer was: `at` which time it became so. */
  #states = new Map();
  #told = 0;
  #nodes = new Map();

  constructor(text) {
    for (const line of text.split('\n')) {
      // What the simulator objects to is the last that there is to read.
      if (line.startsWith('!')) this.lines.push({ at: this.lines.at(-1)?.at ?? 0, text: line, who: null, rest: '' });
      const state = STATE.exec(line);
      if (state) {
        const [, at, who, ...numbers] = state;
        const [sessions, probes, unwell] = numbers.map(Number);
        if (!this.#states.has(who)) this.#states.set(who, []);
        this.#states.get(who).push({ at: Number(at), sessions, probes, unwell });
        continue;
      }
      const found = LINE.exec(line);
      if (!found) continue;
      const [, at, fault, until, from, to, name, who, event, rest] = found;
      if (until) this.flights.push({ at: Number(at), until: Number(until), from, to, kind: kindOf(name) });
      else this.lines.push({ at: Number(at), text: readable(line.trim()), fault, who, event, rest });
    }
  }

  /** The first line from there on that fits, or none. */
  find(pattern, from = 0) {
    return this.lines.find((line) => line.at >= from && pattern.test(line.text));
  }

  /** Every node that was ever started, as it is at that time. */
  at(time) {
    if (this.#told > 0 && this.lines[this.#told - 1].at > time) [this.#told, this.#nodes] = [0, new Map()];
    while (this.#told < this.lines.length && this.lines[this.#told].at <= time) this.#tell(this.lines[this.#told++]);
    const suspected = new Set([...this.#nodes.values()].flatMap(({ suspects, runs }) => (runs ? [...suspects] : [])));
    return [...this.#nodes].map(([name, { runs, still, epoch, links, leads, suspects }]) => {
      const state = !runs ? 'dead' : still > time ? 'still' : suspected.has(name) ? 'suspected' : 'well';
      const known = { epoch: runs ? epoch : null, links: [...links], suspects: [...suspects] };
      return { name, label: labelOf(name), state, leads, ...known };
    });
  }

  /** With how many seeds a peer has sessions then, how many probes it makes, and how unwell it finds itself, of 8. */
  strain(name, time) {
    return this.#states.get(name)?.findLast(({ at }) => at <= time);
  }

  /** What is on its way then. */
  flying(time) {
    const now = this.flights.filter(({ at, until }) => at <= time && time < until);
    return now.map(({ at, until, ...flight }) => ({ ...flight, part: (time - at) / (until - at) }));
  }

  #tell({ at, fault, who, event, rest }) {
    if (fault) return this.#strike(at, fault);
    const node = this.#nodes.get(who);
    if (!node) return;
    const fields = Object.fromEntries([...rest.matchAll(/(\w+)=("[^"]*"|\S+)/g)].map(([, key, value]) => [key, value]));
    if (fields.epoch) node.epoch = Number(fields.epoch);
    if (event === 'LINK_UP') node.links.add(hostAt(fields.peer));
    if (event === 'LINK_DOWN') node.links.delete(hostAt(fields.peer));
    if (event === 'SUSPICION') node.suspects.add(hostAt(fields.suspect));
    if (event === 'SUSPICION_DROPPED') node.suspects.delete(hostAt(fields.suspect));
    if (event === 'DEAD_CONFIRMED') node.suspects.delete(hostAt(fields.dead));
    if (event === 'LEFT') {
      const gone = this.#nodes.get(hostAt(fields.peer));
      // It may have been started again before everybody had heard of it.
      if (gone?.leaves) Object.assign(gone, { runs: false, leaves: false, links: new Set() });
    }
    if (event === 'LEADER') {
      const leader = hostAt(fields.leader);
      for (const [name, each] of this.#nodes) each.leads = name === leader;
    }
  }

  #strike(at, fault) {
    const anew = { runs: true, still: 0, epoch: null, links: new Set(), suspects: new Set(), leads: false };
    const leaver = this.#nodes.get(`peer ${/^Leave\((\d+)\)/.exec(fault)?.[1]}`);
    if (leaver) leaver.leaves = true;
    const seeds = [...this.#nodes.keys()].filter((name) => name.startsWith('seed'));
    const struck = fault === 'KillAllSeeds' ? seeds : hostsOf(fault);
    for (const name of struck) {
      const isStarted = fault.startsWith('Start') && !this.#nodes.get(name)?.runs;
      if (isStarted) this.#nodes.set(name, { ...anew, links: new Set(), suspects: new Set() });
      const node = this.#nodes.get(name);
      if (/^(Kill|PowerOff)/.test(fault) && node) Object.assign(node, { runs: false, leads: false, links: new Set() });
      if (fault.startsWith('Pause') && node) node.still = at + milliseconds(/, ([\d.]+m?s)\)/.exec(fault)[1]);
    }
  }
}

/** The simulator: makes films of scripts. */
export const simulator = async (module) => {
  const { instance } = await WebAssembly.instantiate(await (await fetch(module)).arrayBuffer());
  const { room, film, text, memory } = instance.exports;
  return (script) => {
    const asked = new TextEncoder().encode(script);
    const place = room(asked.length);
    new Uint8Array(memory.buffer, place, asked.length).set(asked);
    const length = film();
    return new Film(new TextDecoder().decode(new Uint8Array(memory.buffer, text(), length)));
  };
};
