// The page: one line that answers, a map, lists, and all epochs.

import { refusal } from './api.js';
import { abbreviate, Cluster, escapeControls, isReady, nameOf } from './cluster.js';
import { showDegrees } from './degrees.js';
import { make, the } from './dom.js';
import { Drawing } from './drawing.js';
import { withProgram } from './elections.js';
import { Feeds } from './feeds.js';
import { showHeadline, showLogin } from './headline.js';
import { isDown } from './nodes.js';
import { pick, takeOrders } from './orders.js';
import { blockedElections, stoppedElections, unreachableMembers } from './outages.js';
import { showOverview } from './overview.js';
import { Panel } from './panel.js';
import { parseRoute } from './routes.js';
import { serviceNames } from './services.js';
import { showShardGroups } from './shards.js';
import { Views } from './views.js';

const LOOK_EVERY = 2000;
const PLAY_EVERY = 700;
/** Longer labels are abbreviated on the map. An IPv4 address with its port fits. */
const LABEL_LENGTH_MAX = 21;

const cluster = new Cluster();
const light = (names) => {
  lit = new Set(names);
  show();
};
/** Lights it, and orders are about it from now on; none, where nothing was picked. */
const choose = (name) => {
  pick(name, cluster.nameAt(name));
  light(name ? [name] : []);
};
const drawing = new Drawing(document.querySelector('canvas'), choose);
const feeds = new Feeds(() => showSoon());
const panel = new Panel(cluster, feeds, light, choose, (incarnation) => {
  death = incarnation;
  writeOverlayUrl();
});
const views = new Views(() => read());
const search = document.querySelector('.search input');

/** The epoch that is looked at; none: the newest, whichever that is. */
let past = null;
let route = parseRoute(location.hash);
/** The incarnation of the death that the panel shows, and of the one that the URL requests until it can be shown. */
let [death, requestedDeath] = [null, null];
let lit = new Set();
let playing = null;

/** Counts the voting seeds: `all` of them, those that `answer`, and those that are `ready`. */
const countVoters = () => {
  const voters = cluster.seeds?.seeds.filter((seed) => seed.votes) ?? [];
  return {
    all: voters.length,
    answer: voters.filter(({ status }) => status).length,
    ready: voters.filter(isReady).length,
    noun: voters.length === cluster.seeds?.seeds.length ? 'seeds' : 'voting seeds',
  };
};

/** Returns whether the last poll of the seeds succeeded. */
const hasSeedStatus = () => Boolean(cluster.seeds?.suspected);

/** Returns whether a poll of the seeds has ended. Until then, the page does not know whether they have a quorum. */
const isPolled = () => hasSeedStatus() || cluster.seedsError !== null;

/** Returns whether the seed that this node asked is in no cluster yet. */
const isForming = () => hasSeedStatus() && countVoters().all === 0;

/** Returns whether no seed that this node reaches is ready. One ready seed proves that a quorum exists. */
const lacksQuorum = () => hasSeedStatus() && !isForming() && !cluster.seeds.seeds.some(isReady);

/** Returns whether a quorum confirms the leaders and the owners. Otherwise their work may have stopped or may continue. */
const isWorkConfirmed = () => hasSeedStatus() && cluster.seeds.seeds.some(isReady);

const counters = (members, epoch) => {
  const { former, seeds, leader, hasView, hasHistory } = cluster;
  // Of now, the last hour; of the past, everything until then, for nobody may remember the hours.
  const counts = (life) => life.epoch <= epoch && (past !== null || cluster.isRecent(life.epoch));
  const isKnown = (hasView && hasHistory) || cluster.isEmpty;
  const count = (how) => (isKnown ? former.filter((life) => life.how === how && counts(life)).length : '?');
  const when = past === null ? 'in the last hour' : 'up to this epoch';
  const of = (number, what, title = '') => make('li', { title }, make('b', {}, `${number}`), ` ${what}`);
  const memberCount = cluster.isEmpty ? 0 : (past === null ? hasView : isKnown) ? members.length : '?';
  const { all, answer, ready, noun } = countVoters();
  const hasVoters = hasSeedStatus() && all > 0;
  return [
    of(memberCount, memberCount === 1 ? 'member' : 'members'),
    past === null ? of(hasVoters ? seeds.suspected.length : '?', 'suspected') : null,
    of(count('died'), 'died', when),
    of(count('left'), 'left', when),
    all > 0 ? of(`${hasVoters ? answer : '?'}/${all}`, `${noun} answer`) : null,
    hasVoters && ready < answer ? of(ready, 'ready', 'seeds in contact with a leader and a quorum') : null,
    leader ? of(cluster.nameAt(leader.seed), `is leader, term ${leader.status.term}`) : null,
  ].filter(Boolean);
};

const AGO = new Intl.RelativeTimeFormat('en');

/** `3 minutes ago`, with the largest unit of which there is one. */
const ago = (time) => {
  const seconds = Math.max(Math.round((Date.now() - time) / 1000), 0);
  const [size, unit] = [[86400, 'day'], [3600, 'hour'], [60, 'minute'], [1, 'second']]
    .find(([size]) => seconds >= size) ?? [1, 'second'];
  return AGO.format(-Math.floor(seconds / size), unit);
};

const notice = (members) => {
  const lastView = cluster.epoch > 0 ? ` The last view received is shown, epoch ${cluster.epoch}.` : '';
  if (cluster.lost && (refusal || !cluster.isSilent)) return lastView.trim() || null;
  if (cluster.lost) return `This node does not answer. The page reconnects automatically.${lastView}`;
  if (cluster.diverged.length > 0) {
    return 'Some nodes have different member lists at the same epoch. The Members and Seeds tabs mark them.';
  }
  if (past !== null) {
    const time = cluster.times.get(past);
    if (!cluster.hasHistory) return `Epoch ${past}, incomplete: former members have not been loaded from a seed.`;
    return `Showing past epoch ${past}${time ? `, created ${ago(time)}` : ''}.`;
  }
  if (cluster.isEmpty) return 'No member has joined yet. To start one, run: coterie peer 10.0.0.7 6001';
  if (isForming()) return `The Seeds tab shows what the seed is waiting for.${lastView}`;
  if (!cluster.hasView) return cluster.trouble ? `This node has no view of the members yet.${lastView}` : null;
  if (lacksQuorum() || cluster.seedsError) return `The member list cannot change without a quorum of seeds.${lastView}`;
  if (members.length === 0) return 'The cluster has no members. To start one, run: coterie peer 10.0.0.7 6001';
  return null;
};

/** Unless the overlay `wasShown`, the members that went in the meantime do not fade as if they had just gone. */
const showOverlay = (epoch, members, wasShown) => {
  const words = search.value.trim().toLowerCase();
  const isFound = (life) => words !== ''
    && JSON.stringify([life.address, life.tags, serviceNames(life)]).toLowerCase().includes(words);
  members.sort((a, b) => a.address.localeCompare(b.address, 'en', { numeric: true }));
  // Where all are on one host, its address tells nothing.
  const all = [...members.map((life) => life.address), ...(cluster.seeds?.seeds ?? []).map(({ seed }) => seed)];
  const hosts = new Set(all.map((address) => address.replace(/:\d+$/, '')));
  const short = (name) => abbreviate(hosts.size === 1 ? name.replace(/^[^ ]*(?=:\d+$)/, '') : name, LABEL_LENGTH_MAX);
  // The first label of a long DNS name is the part that differs between seeds.
  const withoutDomain = (name) => (name.length > LABEL_LENGTH_MAX ? name.replace(/^([a-z][\w-]*)\..*/i, '$1') : name);
  const doubted = new Set(past === null ? cluster.seeds?.suspected : []);
  const unreachable = past === null ? unreachableMembers(cluster) : [];
  const stateOf = ({ address }) => (unreachable.includes(address) ? 'unreachable' : doubted.has(address) ? 'suspected' : 'well');
  const isConfirmed = isWorkConfirmed();
  const leadership = (life) => {
    const led = past === null && isConfirmed && !unreachable.includes(life.address) ? cluster.elections.ledBy(life) : [];
    return led.length === 0 ? '' : ` leads ${led.length === 1 ? abbreviate(led[0], LABEL_LENGTH_MAX) : `${led.length} elections`}`;
  };
  const peers = members.map((life) => ({
    name: life.address,
    label: short(nameOf(life)) + leadership(life),
    fadingLabel: short(nameOf(life)),
    life,
    state: stateOf(life),
    isFound: isFound(life),
  }));
  const { leader } = cluster;
  const seeds = (cluster.seeds?.seeds ?? []).map((seed) => ({
    name: seed.seed,
    // A port alone does not identify the node as a seed.
    label: short(withoutDomain(cluster.nameAt(seed.seed))).replace(/^:/, 'seed :'),
    leads: seed === leader,
    state: isReady(seed) ? 'well' : isDown(seed) ? 'dead' : 'still',
  }));
  const links = cluster.links;
  const marked = new Set([...lit, ...peers.filter((peer) => peer.isFound).map(({ name }) => name)]);
  const went = new Map(cluster.former.toReversed().map(({ address, how }) => [address, how]));
  const left = new Set([...went].filter(([, how]) => how === 'left').map(([address]) => address));
  // A dead member stays on the map while it is highlighted, for example while its death is explained.
  const dead = [...lit].filter((name) => past === null && went.get(name) === 'died' && !cluster.members.has(name))
    .map((name) => ({ name, label: short(cluster.nameAt(name)) }));
  const scene = { epoch, past: past !== null, peers, seeds, dead, links, lit: marked, left, isSearched: words !== '' };
  drawing.show({ ...scene, fades: wasShown });
  panel.show({ ...scene, isKnown: cluster.hasView || cluster.isEmpty });
  const labelOf = ({ name, address, program }) => withProgram(program, abbreviate(escapeControls(name || address)));
  const isHidden = past !== null || !isPolled();
  const [blocked, stopped] = [blockedElections(cluster), stoppedElections(cluster)];
  showOverview({ cluster, feeds }, past !== null);
  cluster.elections.show({ candidates: cluster.seeds?.candidates, isHidden, isConfirmed, blocked, stopped, unreachable, labelOf, select: choose });
  showShardGroups(isHidden ? [] : cluster.shardGroups, labelOf, isConfirmed);
  showDegrees(past === null && cluster.hasLinks ? members.map(({ address }) => address) : [], links);

  the('map').classList.toggle('past', past !== null);
  the('map').classList.toggle('lost', cluster.lost !== null);
  const said = notice(members);
  the('notice').hidden = said === null;
  the('notice').textContent = said;

  const epochs = cluster.epochs();
  the('epochs').max = Math.max(epochs.length - 1, 0);
  the('epochs').value = past === null ? epochs.length - 1 : epochs.findLastIndex((each) => each <= past);
  the('epochs').setAttribute('aria-valuetext', `epoch ${epoch}`);
  // The epoch of the newest view is below that of later events, which changed no member.
  the('epoch').textContent = past === null ? 'latest' : `epoch ${epoch}`;
  the('live').hidden = past === null;
  the('play').textContent = playing ? '❚❚ pause' : '▶ play';
};

const show = () => {
  const epoch = past ?? cluster.epoch;
  const members = cluster.at(epoch);
  showHeadline(cluster, isForming());
  showLogin();
  the('counters').replaceChildren(...counters(members, epoch));
  const wasOverlayShown = !the('overlay').hidden;
  views.show({ cluster, feeds, route, isConfirmed: isWorkConfirmed(), isPolled: isPolled() });
  if (route.path.length === 0) showOverlay(epoch, members, wasOverlayShown);
  feeds.flush();
};

/** The timer of the next update, and the duration of the last one in milliseconds. */
let [showTimer, showDuration] = [null, 0];

/** Batches updates, so that they take at most a fifth of the time in a large, busy cluster. */
const showSoon = () => {
  showTimer ??= setTimeout(() => {
    showTimer = null;
    const began = performance.now();
    explainRequestedDeath();
    show();
    showDuration = performance.now() - began;
  }, 4 * showDuration);
};

/** Waits for the former members, which have the name of the dead one. */
const explainRequestedDeath = () => {
  if (requestedDeath === null || !(cluster.hasHistory || cluster.seedsError)) return;
  const incarnation = requestedDeath;
  requestedDeath = null;
  panel.explain(cluster.former.find((life) => life.incarnation === incarnation) ?? { incarnation });
};

const writeOverlayUrl = () => {
  if (route.path.length > 0) return;
  const query = new URLSearchParams(Object.entries({ death, epoch: past }).filter(([, value]) => value !== null)).toString();
  history.replaceState(null, '', query ? `#${query}` : location.pathname);
};

/** Looks at an epoch; the address of the page says which, for somebody else to see. */
const go = (epoch) => {
  past = epoch === null || epoch >= cluster.epoch ? null : epoch;
  writeOverlayUrl();
  show();
};

const step = (by) => {
  const epochs = cluster.epochs();
  const place = past === null ? epochs.length - 1 : epochs.findLastIndex((each) => each <= past);
  go(epochs[Math.min(Math.max(place + by, 0), epochs.length - 1)] ?? null);
};

const pause = () => {
  clearInterval(playing);
  playing = null;
};

const play = () => {
  if (playing) {
    pause();
    return show();
  }
  if (past === null) go(cluster.epochs()[0] ?? null);
  playing = setInterval(() => {
    step(1);
    if (past === null) pause();
    show();
  }, PLAY_EVERY);
  show();
};

const read = () => {
  route = parseRoute(location.hash);
  const numberOf = (key) => (route.path.length === 0 && /^\d+$/.test(route.query[key]) ? Number(route.query[key]) : null);
  [past, requestedDeath] = [numberOf('epoch'), numberOf('death')];
  if (route.path.length > 0) pause();
  if (death !== null && requestedDeath === null) panel.open('events');
  explainRequestedDeath();
  show();
};

the('back').onclick = () => step(-1);
the('forward').onclick = () => step(1);
the('play').onclick = play;
the('live').onclick = () => go(null);
the('epochs').oninput = ({ target }) => go(cluster.epochs()[target.valueAsNumber]);
search.oninput = show;
the('degrees').ontoggle = show;
the('keys').onclick = () => the('help').showModal();
window.onhashchange = read;
document.onkeydown = (event) => {
  if (the('help').open || the('login').open) return;
  if (event.target.matches('input, select, [role="tab"]') || event.ctrlKey || event.altKey || event.metaKey) {
    if (event.key === 'Escape') event.target.blur();
    return;
  }
  const overlayKeys = {
    ArrowLeft: () => step(-1),
    ArrowRight: () => step(1),
    ' ': event.target.matches('button, summary') ? null : play,
    '/': () => search.focus(),
    d: () => panel.explain(),
    Escape: () => (panel.open('events'), go(null)),
  };
  const act = {
    ...(route.path.length === 0 ? overlayKeys : { '/': () => views.focusSearch() }),
    ...Object.fromEntries([...document.querySelectorAll('nav a')].map((anchor, index) => [index + 1, () => anchor.click()])),
    '?': () => the('help').showModal(),
  }[event.key];
  if (act) {
    event.preventDefault();
    act();
  }
};

cluster.addEventListener('change', () => {
  if (past !== null && cluster.epoch > 0 && past >= cluster.epoch) past = null;
  if (past !== null) past = Math.max(past, cluster.oldest);
  showSoon();
});
/** Who asked whom about it is shown on the map; of many deaths at once, those of the last. */
cluster.addEventListener('death', async ({ detail: { address, incarnation } }) => {
  if (past !== null || route.path.length > 0) return;
  // Where no seed can tell yet, there is nothing to be shown.
  const evidence = await cluster.evidence(incarnation).catch(() => null);
  if (!evidence) return;
  const { reporter, jurors, seeds } = evidence;
  const asked = [reporter, ...jurors.map((juror) => juror.address), ...seeds.map(({ seed }) => seed)];
  drawing.fly(asked.filter(Boolean).map((one) => [one, address]));
});
read();
cluster.follow();
/** Retries until the node answers. It may be starting, or may require a token first. */
const loadNames = () => takeOrders().then((names) => {
  cluster.names = names;
  show();
}, () => {
  show();
  setTimeout(loadNames, LOOK_EVERY);
});
loadNames();
document.onvisibilitychange = () => {
  if (document.hidden) return;
  show();
  cluster.look();
};
setInterval(() => document.hidden || cluster.look(), LOOK_EVERY);
