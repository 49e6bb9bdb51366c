// Plays films: forwards, backwards, slowly, and with whatever somebody does to a node in them.

import { CHAPTERS } from './chapters.js';
import { make, the } from './dom.js';
import { Drawing } from './drawing.js';
import { labelOf, simulator } from './film.js';

const SPEEDS = [0.001, 0.01, 0.1, 1, 10];
const LINES_SHOWN = 40;
/** A film that is watched to its end goes on for as long again. */
const GOES_ON = 20000;
/** The simulator makes no longer ones. */
const LONGEST = 600000;

const film = await simulator('simulator.wasm');
const drawing = new Drawing(document.querySelector('canvas'), (name) => choose(name));

/** What is shown: the film's script, as lines, and its end. */
let script = [];
let until = 0;
let shown = null;
let time = 0;
let playing = false;
let speed = 1;
/** The nodes that were clicked last, two at most. */
let chosen = [];
/** The chapter's steps, each with the time of the film at which it ends. */
let story = null;

const address = () => `#${script.join(';').replaceAll(' ', '+')}`;

const shoot = () => {
  shown = film([...script, `until ${until}`].join('\n'));
  the('time').max = until;
  history.replaceState(null, '', address());
};

/** Opens a film at a time. */
const open = (lines, end, from) => {
  [script, until, time, chosen, story] = [lines, end, from, [], null];
  the('cards').hidden = true;
  document.querySelector('footer').hidden = false;
  shoot();
  playing = true;
};

const tell = (chapter) => {
  const lines = chapter.script.split('\n');
  const end = Number(lines.find((line) => line.startsWith('until')).split(' ')[1]);
  open(lines.filter((line) => !line.startsWith('until')), end, chapter.from);
  let at = chapter.from;
  story = chapter.steps.map(({ until, after, seconds, say }) => {
    const from = at;
    at = until ? shown.find(until, from)?.at ?? from : from + after;
    return { from, to: at, seconds, say, played: 0 };
  });
};

const choose = (name) => {
  chosen = name === null ? [] : [...chosen.filter((each) => each !== name), name].slice(-2);
  show();
};

/** Somebody does something: the film is another one from here on. */
const act = (deed) => {
  story = null;
  script.push(`${Math.ceil(time)} ${deed}`);
  until = Math.min(Math.max(until, Math.ceil(time) + GOES_ON), LONGEST);
  shoot();
  playing = true;
};

/** What that node knows at the moment. */
const inspect = ({ name, label, state, epoch, links, suspects }) => {
  if (state === 'dead') return `${label} is not running`;
  const all = (names) => names.map(labelOf).join(', ');
  const { sessions, probes, unwell } = shown.strain(name, time) ?? {};
  return [
    `${label} ${epoch ? `is at epoch ${epoch}` : 'has no view yet'}`,
    links.length > 0 ? `has links to ${all(links)}` : null,
    sessions === undefined ? null : `has ${sessions} seed session${sessions === 1 ? '' : 's'}`,
    suspects.length > 0 ? `suspects ${all(suspects)}` : null,
    probes > 0 ? `is using ${probes} of 16 probe slots` : null,
    unwell > 1 ? `has health score ${unwell} (8 is the worst)` : null,
  ].filter(Boolean).join(', ');
};

/** What is shown of the node that was clicked, and what can be done to it. */
const deeds = () => {
  if (time >= LONGEST) return [make('span', {}, 'The simulation has reached its limit of ten minutes.')];
  const [first, second] = [chosen.at(-1), chosen.at(-2)];
  const button = (label, deed) => make('button', { onclick: () => act(deed) }, label);
  if (!first) return [make('span', {}, 'Click a node to inject a fault. Click a second one to partition them.')];
  const node = shown.at(time).find(({ name }) => name === first);
  if (!node) return [];
  const isDead = node.state === 'dead';
  const isPeer = first.startsWith('peer') && !isDead;
  return [
    make('span', {}, inspect(node)),
    isDead ? button('start', `start ${first}`) : button('kill', `kill ${first}`),
    ...(isDead ? [] : [button('pause for 3 s', `stop ${first} 3000`)]),
    ...(isPeer ? [button('send a message', `broadcast ${first}`), button('leave', `leave ${first}`)] : []),
    ...(second ? [button(`partition from ${labelOf(second)}`, `cut ${second} ${first}`)] : []),
    button('heal the network', 'heal'),
  ];
};

const show = () => {
  if (!shown) return;
  const nodes = shown.at(time);
  const of = (kind) => nodes.filter(({ name }) => name.startsWith(kind));
  const links = Object.fromEntries(of('peer').map(({ name, links }) => [name, links]));
  const [lit, flights] = [new Set(chosen), shown.flying(time)];
  drawing.show({ peers: of('peer'), seeds: of('seed'), links, lit, flights, past: false, fades: false });
  // Of those that were chosen, if any were; and what was done to nodes.
  const isWanted = ({ who }) => chosen.length === 0 || !who || chosen.includes(who);
  const lines = [];
  for (let place = shown.lines.findLastIndex((line) => line.at <= time); place >= 0; place -= 1) {
    if (lines.length === LINES_SHOWN) break;
    if (isWanted(shown.lines[place])) lines.unshift(shown.lines[place]);
  }
  the('log').replaceChildren(...lines.map(({ text }) => make('li', {}, text)));
  the('log').scrollTop = the('log').scrollHeight;
  // A button that is pressed must still be there when it is released.
  const [known, ...buttons] = deeds();
  const wanted = [...chosen, ...buttons.map(({ textContent }) => textContent)].join();
  if (the('deeds').dataset.shown === wanted && known) the('deeds').firstChild.textContent = known.textContent;
  else the('deeds').replaceChildren(...[known, ...buttons].filter(Boolean));
  the('deeds').dataset.shown = wanted;
  the('time').value = time;
  the('clock').textContent = `${time.toFixed(speed < 0.1 || story ? 2 : 0)} ms`;
  the('play').textContent = playing ? '❚❚ pause' : '▶ play';
};

/** Lets so many seconds pass before the screen. */
const pass = (seconds) => {
  const step = story?.find((each) => each.played < each.seconds);
  the('said').hidden = !story;
  if (step) {
    step.played += seconds;
    time = step.from + (step.to - step.from) * Math.min(step.played / step.seconds, 1);
    const whole = story.reduce((sum, each) => sum + each.seconds, 0);
    const played = story.reduce((sum, each) => sum + Math.min(each.played, each.seconds), 0);
    the('said').firstChild.textContent = step.say;
    the('said').lastChild.style.width = `${(100 * played) / whole}%`;
    return;
  }
  if (story) {
    playing = false;
    return;
  }
  time += seconds * 1000 * speed;
  if (time >= LONGEST) [time, playing] = [LONGEST, false];
  if (time >= until && until < LONGEST) {
    until = Math.min(until + GOES_ON, LONGEST);
    shoot();
  }
};

let before = performance.now();
const frame = (now) => {
  if (playing) {
    pass((now - before) / 1000);
    show();
  }
  before = now;
  requestAnimationFrame(frame);
};

the('cards').append(...CHAPTERS.map((chapter) => {
  const seconds = chapter.steps.reduce((sum, step) => sum + step.seconds, 0);
  return make('button', { onclick: () => tell(chapter) }, make('b', {}, chapter.title), chapter.tells,
    make('small', {}, `${seconds} seconds`));
}));
const breakIt = () => open(['run 7', 'nodes 3 12'], GOES_ON, 3000);
the('cards').append(make('button', { onclick: breakIt }, make('b', {}, 'Inject your own faults'),
  'Kill, pause or partition any of twelve peers and three seeds.', make('small', {}, 'up to ten minutes')));
the('speed').append(...SPEEDS.map((each) => make('option', { value: each, selected: each === 1 }, `${each} ×`)));
the('speed').onchange = ({ target }) => {
  speed = Number(target.value);
  story = null;
};
the('play').onclick = () => {
  // After a story the film goes on.
  if (story?.every((step) => step.played >= step.seconds)) story = null;
  playing = !playing;
  show();
};
the('time').oninput = ({ target }) => {
  [time, story, playing] = [target.valueAsNumber, null, false];
  the('said').hidden = true;
  show();
};
the('menu').onclick = () => {
  [playing, story] = [false, null];
  [the('cards').hidden, the('said').hidden] = [false, true];
};
/** To the next moment of which the log tells, or to the one before. */
const step = (by) => {
  const line = by > 0 ? shown.lines.find(({ at }) => at > time) : shown.lines.findLast(({ at }) => at < time);
  [time, story, playing] = [line?.at ?? time, null, false];
  the('said').hidden = true;
  show();
};
the('back').onclick = () => step(-1);
the('forward').onclick = () => step(1);
document.onkeydown = ({ key, target }) => {
  if (!the('cards').hidden || target.matches('input, select')) return;
  if (key === ' ' && !target.matches('button')) the('play').click();
  if (key === 'ArrowLeft') step(-1);
  if (key === 'ArrowRight') step(1);
};

/** `#run=7700206` is a run of the simulator's own, as a failure names it; other words are a script. */
const asked = decodeURIComponent(location.hash.slice(1)).replaceAll('+', ' ').replace('run=', 'run ');
if (asked) open(asked.split(';'), 60000, 0);
requestAnimationFrame(frame);
