// The leaders of the elections, and the takeovers that the page has seen.

import { make, the } from './dom.js';
import { keyed, patch } from './patch.js';
import { linkTo } from './routes.js';

/** How long a change of leader is highlighted, in milliseconds. */
const HIGHLIGHT_MS = 10_000;

/** How long an election stays in the list after it has lost its last candidate. */
const VACANT_MS = 60_000;

export const STOPPED = 'stopped, because its last candidate has failed';

const CLOCK = new Intl.DateTimeFormat([], { timeStyle: 'medium', hourCycle: 'h23' });

/** Returns why the `leader` of an election may not be acting, or null. See `Elections.show` for the last argument. */
export const describeFault = (name, leader, { isConfirmed, unreachable, blocked }) => {
  if (!isConfirmed) return 'is unconfirmed without a quorum';
  if (unreachable.includes(leader.address)) return 'is first, but is unreachable';
  return blocked.includes(name) ? 'is first, but has no lease' : null;
};

/** Returns the `count` and the first `waiting` addresses behind a leader, or null if the seed has not listed the election. */
export const queueOf = (candidates, name) => (candidates && Object.hasOwn(candidates, name) ? candidates[name] : null);

/** Returns the `label` of a member, after the name of its `program` if a program does the work. */
export const withProgram = (program, label) => (program ? `${program.name} on ${label}` : label);

export const describeQueue = ({ count }) => (count > 1 ? `${count} candidates wait` : `${count || 'no'} candidate waits`);

export class Elections {
  /** Each election's `leader`, its `former` leader and the time at which the page saw the change, by name. */
  #all = new Map();

  /** The names of the elections that have a leader, or had one a moment ago. */
  get names() {
    return [...this.#all.keys()];
  }

  /** Applies the list of `/v1/elections`. */
  update(elections, now = Date.now()) {
    const leaders = new Map(elections.map(({ election, leader }) => [election, leader]));
    for (const name of new Set([...this.#all.keys(), ...leaders.keys()])) {
      const leader = leaders.get(name) ?? null;
      const known = this.#all.get(name);
      if (!known) this.#all.set(name, { leader, former: null, changedAt: null });
      else if (known.leader?.token !== leader?.token) {
        this.#all.set(name, { leader, former: known.leader ?? known.former, changedAt: now });
      } else if (leader) known.leader = { ...leader, name: leader.name ?? known.leader.name };
      else if (now - known.changedAt > VACANT_MS) this.#all.delete(name);
    }
  }

  /** Forgets everything, because the page has lost its node and may miss changes. */
  clear() {
    this.#all.clear();
  }

  /** Returns the names of the elections that a member leads. */
  ledBy({ incarnation }) {
    return [...this.#all].filter(([, { leader }]) => leader?.incarnation === incarnation).map(([name]) => name);
  }

  /** Returns the leader of an election, or null. */
  leaderOf(name) {
    return this.#all.get(name)?.leader ?? null;
  }

  /**
   * Lists the elections, the stopped ones and then the latest change first. `blocked` has those whose leader lacks its
   * lease, and `unreachable` has addresses. `labelOf` names a leader, and `select` receives a clicked address.
   * `isConfirmed` is false without a quorum. `candidates` is that field of `/v1/seeds`.
   */
  show({ candidates, isHidden, isConfirmed, blocked, stopped, unreachable, labelOf, select }) {
    const section = the('elections');
    const all = new Map([...stopped.map((name) => [name, { leader: null, former: null, changedAt: null }]), ...this.#all]);
    section.hidden = isHidden || all.size === 0;
    const row = ([name, { leader, former, changedAt }]) => {
      let state = [stopped.includes(name) ? make('span', { className: 'outage' }, STOPPED) : 'no leader'];
      if (leader) {
        const button = make('button', { title: leader.address, onclick: () => select(leader.address) }, labelOf(leader));
        const fault = describeFault(name, leader, { isConfirmed, unreachable, blocked });
        state = fault ? [button, make('span', { className: 'outage' }, ` ${fault}`)]
          : [button, ' leads ', make('span', { className: 'quiet' }, `with fencing token ${leader.token}`)];
      }
      const queue = leader && queueOf(candidates, name);
      const change = former && (leader ? `took over from ${labelOf(former)} at` : `${labelOf(former)} led until`);
      return keyed(name, make('li', { className: former && Date.now() - changedAt < HIGHLIGHT_MS ? 'changed' : '' },
        make('b', {}, linkTo('elections', name)), ': ', ...state,
        queue && make('p', { className: 'quiet' }, describeQueue(queue)),
        change && make('p', { className: 'quiet' }, `${change} ${CLOCK.format(changedAt)}`)));
    };
    const sorted = [...all].sort(([a, one], [b, other]) =>
      stopped.includes(b) - stopped.includes(a) || other.changedAt - one.changedAt || a.localeCompare(b));
    patch(section.querySelector('ul'), ...sorted.map(row));
  }
}
