// How a death was found: one sentence, then who did what, and when.

import { make } from './dom.js';
import { showEpoch } from './parts.js';

const WHY = {
  connection_lost: 'its connection broke',
  connect_refused: 'its host refused a connection',
  pings_missed: 'it missed several pings in a row',
  deaf: 'it kept sending but did not answer pings',
  absent: 'no seed or member had a connection to it',
  asked: 'a member suspected it without giving a cause',
  complaint: 'the application on another member reported it',
  lapsing: 'the leader stopped receiving its pings, and its lease was about to expire',
};
const FOUND = { refused: 'refused', silent: 'no answer', other_life: 'restarted' };

/** More rows than that tell less: of many nodes the last are shown. */
const TOLD_MAX = 12;

const ms = (seconds) => `${(seconds * 1000).toFixed(seconds < 0.1 ? 1 : 0)} ms`;

/** Seconds, to the microsecond, which a `Date` does not have. */
const seconds = (time) => Date.parse(`${time.slice(0, 19)}Z`) / 1000 + Number(time.slice(19, -1));

/**
 * Turn the times of a death into seconds since the first of them. The clocks of reporter and leader may differ: so the
 * ballot counts as opened at the moment of the report.
 */
const clocks = ({ suspected, reported, opened }) => {
  const since = (from, time) => Math.max(0, seconds(time) - seconds(from));
  const began = suspected ?? reported;
  const asked = reported ? since(began, reported) : 0;
  return {
    ofReporter: (time) => Math.min(since(began, time), asked),
    ofLeader: (time) => asked + since(opened, time),
  };
};

/** One row: a name, a bar between two moments of the `whole` time, and what was found at the end of it. */
const row = (name, kind, [from, to], whole, found) => {
  const bar = make('i');
  const place = (time) => (whole > 0 ? (time / whole) * 100 : 0);
  // What took no time at the end is to be seen, too.
  bar.style.left = `min(${place(from)}%, 100% - 3px)`;
  bar.style.width = `${place(to - from)}%`;
  return make('div', {}, make('span', {}, name), make('div', { className: `bar ${kind}` }, bar),
    make('span', {}, found), make('span', {}, ms(to)));
};

/** An element that tells it. `called` names who is at an address, and `light` is told who took part. */
export const showDeath = (death, called, light) => {
  const { ofReporter, ofLeader } = clocks(death.stages);
  const [opened, carried, proposed] = ['opened', 'passed', 'proposed'].map((stage) => ofLeader(death.stages[stage]));
  // Whoever was told knew that it was decided; clocks of several hosts may say otherwise.
  const told = death.confirmed.map(({ node, at }) => [node, Math.max(proposed, ofLeader(at))]).sort(([, a], [, b]) => a - b);
  const decided = told[0]?.[1] ?? proposed;
  const end = told.at(-1)?.[1] ?? proposed;
  const dead = death.jurors.filter((juror) => juror.dead).length;
  const jury = `${dead} of ${death.jurors.length} peers on the jury voted dead`;
  const count = ({ length }, noun) => `${length} ${noun}${length === 1 ? '' : 's'}`;
  const how = death.certainty === 'silent' ? 'stopped answering and was removed' : 'died';
  const said = [
    `${called(death.address)} ${how} at epoch ${death.epoch}: ${WHY[death.cause] ?? death.cause}`,
    death.jurors.length > 0 ? jury : null,
    `${count(death.seeds, 'seed')} confirmed the death by probing, and the removal was committed after ${ms(decided)}`,
    told.length > 0 ? `${count(told, 'node')} learned of it within ${ms(end)}` : null,
  ];
  const [members, voters] = [death.jurors.map(({ address }) => address), death.seeds.map(({ seed }) => seed)];
  const all = [death.address, death.reporter, ...members, ...voters].filter(Boolean);
  /** Who points at the row, or comes to it by the keyboard, lights only the dead member, and whom the row is about. */
  const lit = (element, ...who) => {
    element.tabIndex = 0;
    for (const event of ['pointerenter', 'focus']) element.addEventListener(event, () => light([death.address, ...who]));
    for (const event of ['pointerleave', 'blur']) element.addEventListener(event, () => light(all));
    return element;
  };
  const inTime = (one, other) => seconds(one.at) - seconds(other.at);
  const jurors = death.jurors.toSorted(inTime).map(({ address, dead, at }) =>
    lit(row(called(address), '', [0, ofReporter(at)], end, dead ? 'dead' : 'alive'), address));
  const seeds = death.seeds.toSorted(inTime).map(({ seed, finding, at }) =>
    lit(row(called(seed), 'seeds', [opened, ofLeader(at)], end, FOUND[finding] ?? finding), seed));
  const { reporter, stages } = death;
  const doubt = reporter && stages.suspected && stages.reported
    ? [lit(row(called(reporter), 'doubt', [0, ofReporter(stages.reported)], end, 'reported'), reporter)]
    : [];
  const part = (title, rows) => (rows.length > 0 ? [make('h2', {}, title), ...rows] : []);
  const element = make('div', { className: 'death' },
    make('p', {}, `${said.filter(Boolean).join('. ')}.`),
    make('div', { className: 'rows' },
      ...part('Reporter (the peer that suspected it)', doubt),
      ...part('Jury (peers that checked it)', jurors),
      ...part('Seed probes', seeds),
      ...part('Decision by the seeds', [
        lit(row('vote', 'seeds', [opened, carried], end, 'dead'), ...voters),
        lit(row('commit', 'log', [carried, decided], end, make('span', {}, 'epoch ', showEpoch(death.epoch))), ...voters),
      ]),
      ...part(told.length > TOLD_MAX ? `Notified nodes (last ${TOLD_MAX} of ${told.length})` : 'Notified nodes',
        told.slice(-TOLD_MAX).map(([node, at]) => lit(row(called(node), 'log', [decided, at], end, ''), node)))));
  light(all);
  return element;
};
