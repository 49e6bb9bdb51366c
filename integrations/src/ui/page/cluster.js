// The cluster, as the node behind this page tells it.

import { checkLogin, refusal, request } from './api.js';
import { Elections } from './elections.js';
import { openEvents } from './events.js';
import { describeUpdate } from './services.js';
import { describeMoves } from './shards.js';

/** How long the node may take. A browser has six questions under way at most, so that one may wait for others. */
export const ANSWER_MS_MAX = 10_000;

/** The same where it has to ask seeds, one after the other: of nine, four may be silent, for five seconds each. */
const SEEDS_ANSWER_MS_MAX = 30_000;

/** How many lives that are over the seeds remember: `TOMBSTONES_KEPT` in common/src/base/limits.rs. */
const ENDED_KEPT = 10_000;

const json = async (path, patience = SEEDS_ANSWER_MS_MAX) => {
  const answer = await request(path, { signal: AbortSignal.timeout(patience) });
  return answer.json();
};

/** A poll of the seeds that takes longer than this is overdue: its previous result may no longer be true. */
const OVERDUE_MS = 3000;

/** The age above which the list of problems is out of date, for example in a tab that was hidden. */
const REPORT_AGE_MS_MAX = 10_000;

/** The shortest pause between two requests for the problems, however often the view changes. */
const REPORT_PAUSE_MS = 500;

/** Longer names are abbreviated in sentences. The tables show them in full. */
const NAME_LENGTH_MAX = 40;

/** The number of changes of health that the page keeps. */
const UPDATES_MAX = 300;

/** The length of a member's tags as JSON above which the page's own history keeps only the name. */
const KEPT_TAGS_LENGTH_MAX = 1024;

/** Returns the part of a member that the page's own history keeps. Its instances alone may take 64 KiB. */
const summarize = ({ address, incarnation, tags = {} }) => {
  const isShort = JSON.stringify(tags).length <= KEPT_TAGS_LENGTH_MAX;
  return { address, incarnation, tags: isShort ? tags : { ...(tags.name && { name: abbreviate(tags.name) }) } };
};

const HOUR = 3600 * 1000;

/** Asks when that is wanted. However often it is while an answer is awaited, it asks once more, and no oftener. */
const inTurn = (ask) => {
  let [isAsking, isWanted] = [false, false];
  return async () => {
    isWanted = true;
    if (isAsking) return;
    isAsking = true;
    while (isWanted) {
      isWanted = false;
      await ask();
    }
    isAsking = false;
  };
};

/** Where no seed tells any more how the seeds are, it is still known who they are. */
const unheard = ({ seeds }) =>
  ({ suspected: null, seeds: seeds.map((seed) => ({ ...seed, status: null, error: null })) });

/** Returns whether a seed answered and is in contact with a leader and a quorum. */
export const isReady = ({ status }) => Boolean(status?.leader) && status.behind_seconds === 0;

/** A life is a member, or was one: `ended` is the epoch in which it was gone, `how` it went. */
export class Cluster extends EventTarget {
  /** Of the newest view. */
  epoch = 0;
  /** The members, by address. */
  members = new Map();
  /** The lives that are over, as far as the seeds remember, the last first. */
  former = [];
  /** The changes of health and drain state that this page has seen, the last first. They stand in for a missing history. */
  updates = [];
  /** When an epoch was made, as far as the seeds remember it. */
  times = new Map();
  /** What `coterie up` calls the nodes, by their addresses. */
  names = {};
  /** Whom each member said that it is linked with. */
  links = {};
  /** How far all nodes are: `epoch`, `nodes`, those `behind`, and who is `degraded` by its own measure. */
  agreement = null;
  /** What `/v1/seeds` tells. */
  seeds = null;
  /** The `build` of each member according to `/v1/versions`, by incarnation. */
  builds = new Map();
  /** The answer of `/v1/problems` with the time at which it was `received`, or null after a failed request. */
  report = null;
  /** The errors of the last requests for `/v1/problems` and `/v1/agreement`, if they failed. */
  reportError = null;
  #agreementError = null;
  /** Since when the node does not answer. */
  lost = null;
  /** Whether the last request for `/health` failed. A node that requires a token refuses the events, but answers that. */
  isSilent = false;
  /** Whether the node has sent a view since the page last connected. If not, `members` is empty or out of date. */
  hasView = false;
  /** Whether `former` has been loaded from a seed since the node last sent a whole view. */
  hasHistory = false;
  /** Whether the last request for `links` succeeded. */
  hasLinks = false;
  /** The error of the last request for `/v1/seeds`, if it failed. */
  seedsError = null;
  /** The leaders of the elections. */
  elections = new Elections();
  /** The list of `/v1/shard-groups`. */
  shardGroups = [];
  /** Whether `elections` and `shardGroups` have been loaded since the page last connected. */
  hasElections = false;
  hasShardGroups = false;
  /** Whether a seed has ever reported that it is in a cluster. */
  hasFormed = false;
  /** `former` by incarnation, and the list from which that map was built. */
  #formerIndex = { list: null, map: null };
  /** When each running poll of the seeds began, by path. */
  #polls = new Map();
  #source = null;
  /** The lives that ended since the last whole view, and that `/v1/ended` has not told of yet. */
  #news = [];
  /** The newest epoch of which the past was asked for: it changes with the epoch alone. */
  #pastUntil = null;
  #questions = [
    () => this.#askNode(), () => this.#askSeeds(), () => this.#askPastAndLinks(), () => this.#fetchLeaders(),
    () => this.#fetchProblemsAndAgreement(),
  ].map(inTurn);

  /** Whether a running poll of the seeds is overdue. */
  get isOverdue() {
    return [...this.#polls.values()].some((began) => performance.now() - began > OVERDUE_MS);
  }

  /** Why nobody can tell how the seeds are, or whether all agree. */
  get trouble() {
    return (this.seedsError ?? this.#agreementError ?? this.reportError)?.message ?? null;
  }

  /** The known problems, the most severe first. */
  get problems() {
    return this.report?.problems ?? [];
  }

  /** Whether `problems` is recent enough to show that nothing else is wrong. */
  get hasFreshReport() {
    return this.report !== null && Math.abs(Date.now() - this.report.received) <= REPORT_AGE_MS_MAX;
  }

  /** Why the page gets no data while the node is `lost`, as a clause. */
  get lostReason() {
    if (refusal) return abbreviate(refusal, 160);
    return this.isSilent ? 'this node does not answer' : 'the page is connecting to this node';
  }

  /** Whether the node has no view and a ready seed confirms that no member has ever joined. */
  get isEmpty() {
    return !this.hasView && (this.seeds?.seeds.some((seed) => isReady(seed) && seed.status.epoch === 0) ?? false);
  }

  /** The addresses of the nodes whose view differs from this node's at the same epoch. */
  get diverged() {
    return this.agreement?.diverged ?? [];
  }

  /** The seed that reports itself as leader, in the highest term if several do. */
  get leader() {
    const leaders = this.seeds?.seeds.filter((seed) => isReady(seed) && seed.status.leader === seed.seed) ?? [];
    return leaders.sort((a, b) => b.status.term - a.status.term)[0] ?? null;
  }

  /** The highest cluster version that a seed reports, or 0 if none does. */
  get version() {
    return Math.max(0, ...(this.seeds?.seeds ?? []).map(({ status }) => status?.cluster_version ?? 0));
  }

  /** A value that changes when the page learns of a change that the history records. */
  get revision() {
    const tokens = this.elections.names.map((name) => this.elections.leaderOf(name)?.token);
    return [this.epoch, tokens, this.shardGroups.map(({ epoch }) => epoch), this.seeds?.unreachable].join();
  }

  /** Returns the present or former member with this address and incarnation. If it is unknown, `tags` has only a given `name`, or is null. */
  find({ address, incarnation, name }) {
    const member = this.members.get(address);
    if (member?.incarnation === incarnation) return member;
    if (this.#formerIndex.list !== this.former) {
      this.#formerIndex = { list: this.former, map: new Map(this.former.map((life) => [life.incarnation, life])) };
    }
    const former = this.#formerIndex.map.get(incarnation);
    return former?.address === address ? former : { address, incarnation, tags: name ? { name } : null };
  }

  /** Begins to listen, or begins anew. */
  async follow() {
    const mayRead = await checkLogin().then(() => true, () => false);
    if (!mayRead) return this.#lose();
    this.#source?.close();
    this.#source = openEvents();
    this.#source.onopen = () => this.#found();
    this.#source.onerror = () => this.#lose();
    this.#source.addEventListener('view', ({ data }) => this.#begin(JSON.parse(data)));
    this.#source.addEventListener('changes', ({ data }) => this.#change(JSON.parse(data)));
  }

  /** Asks for what is not told by itself. */
  look() {
    for (const ask of this.#questions) ask();
  }

  /** What the node knows by itself. No answer means that it stands still or is cut off: no event says so. */
  async #askNode() {
    const answer = await request('/health', { signal: AbortSignal.timeout(ANSWER_MS_MAX) }).catch(() => null);
    this.isSilent = !answer?.ok;
    if (this.isSilent) return this.#lose();
    // The connection on which events came may have died without a word.
    if (this.lost) this.follow();
    this.#tell();
  }

  /** Returns the `value` of `path`, or the `reason` why its request failed. */
  async #poll(path) {
    this.#polls.set(path, performance.now());
    const [result] = await Promise.allSettled([json(path)]);
    this.#polls.delete(path);
    return result;
  }

  /** Sends one request at a time, for the same reason as `#askPastAndLinks`. */
  async #fetchProblemsAndAgreement() {
    if (!this.report || Math.abs(Date.now() - this.report.received) >= REPORT_PAUSE_MS) {
      const { value, reason = null } = await this.#poll('/v1/problems');
      if (this.lost) return;
      [this.report, this.reportError] = [value?.problems ? { ...value, received: new Date() } : null, reason];
      this.#tell();
    }
    const { value = null, reason = null } = await this.#poll('/v1/agreement');
    if (this.lost) return;
    [this.agreement, this.#agreementError] = [value, reason];
    this.#tell();
  }

  async #askSeeds() {
    const seeds = await this.#poll('/v1/seeds');
    if (this.lost) return;
    this.seedsError = seeds.reason ?? null;
    this.seeds = seeds.value ?? (this.seeds && unheard(this.seeds));
    // A seed that waits for the cluster to form lists no seeds, not even itself.
    if (this.seeds?.waiting) this.seeds.seeds = [this.seeds.waiting];
    this.hasFormed ||= this.version > 0;
    // Members from before a lost connection belong to a cluster that has been replaced by an empty one.
    if (this.isEmpty) [this.epoch, this.members, this.former, this.#news] = [0, new Map(), [], []];
    this.#tell();
  }

  /**
   * Sends one request at a time. Stalled seeds delay each of them, and if they took all six connections of the
   * browser, `/health` would time out although the node answers.
   */
  async #askPastAndLinks() {
    await this.#askPast();
    await this.#fetchShardGroups();
    this.#tell();
    const links = await json('/v1/overlay').catch(() => null);
    this.hasLinks = links !== null;
    this.links = links ?? this.links;
    this.#tell();
    await this.#fetchBuilds();
  }

  /** Runs after each view change and on the timer. A long poll would hold one of the browser's six connections. */
  async #fetchLeaders() {
    if (!this.hasView) return;
    const answer = await json('/v1/elections', ANSWER_MS_MAX).catch(() => null);
    if (!answer?.elections || this.lost) return;
    this.elections.update(answer.elections);
    this.hasElections = true;
    this.#tell();
  }

  async #fetchShardGroups() {
    if (!this.hasView) return;
    const answer = await json('/v1/shard-groups').catch(() => null);
    if (!answer?.groups || this.lost) return;
    const moves = describeMoves(this.shardGroups, answer.groups, ({ name, address }) => nameOf({ address, tags: { name } }));
    this.updates = [...moves.map((move) => ({ ...move, at: new Date() })), ...this.updates].slice(0, UPDATES_MAX);
    this.shardGroups = answer.groups;
    this.hasShardGroups = true;
  }

  /** Fetches the members' builds if one is missing. The build of an incarnation never changes. */
  async #fetchBuilds() {
    const { builds } = this;
    const isKnown = ({ incarnation }) => (builds.get(incarnation)?.kind ?? 'unknown') !== 'unknown';
    if ([...this.members.values()].every(isKnown)) return;
    const versions = await json('/v1/versions').catch(() => null);
    // A whole view that arrived meanwhile may belong to another cluster.
    if (!versions || builds !== this.builds) return;
    this.builds = new Map(versions.members.map((member) =>
      [member.incarnation, isKnown(member) ? builds.get(member.incarnation) : member.build]));
    this.#tell();
  }

  async #askPast() {
    const { epoch } = this;
    if (this.hasHistory && this.#pastUntil === epoch) return;
    const past = await json('/v1/ended').then(async (ended) => [ended, await json('/v1/epochs')]).catch(() => null);
    if (!past) return;
    this.#remember(past[0]);
    this.hasHistory = true;
    this.times = new Map(past[1].map(({ epoch, at }) => [epoch, new Date(at)]));
    // The seed that was asked may be behind.
    if (this.times.has(epoch)) this.#pastUntil = epoch;
  }

  /** These lives are over, and those of which the seed that was asked had not heard. */
  #remember(ended) {
    const told = new Set(ended.map(({ incarnation }) => incarnation));
    this.#news = this.#news.filter(({ incarnation }) => !told.has(incarnation));
    this.former = [...this.#news, ...ended].slice(0, ENDED_KEPT);
  }

  /** What whoever is there is called, or was there last. */
  nameAt(address) {
    if (this.names[address]) return this.names[address];
    const life = this.members.get(address) ?? this.former.find((life) => life.address === address);
    return life ? nameOf(life) : abbreviate(address);
  }

  /** How that life was found dead. */
  evidence(incarnation) {
    return json(`/v1/deaths/${incarnation}`);
  }

  /** Every epoch at which somebody came or went, in order. A life's number is the epoch in which it joined. */
  epochs() {
    const came = [...this.members.values(), ...this.former].map((life) => life.incarnation);
    const epochs = new Set([...came, ...this.former.map((life) => life.epoch), this.epoch]);
    return [...epochs].filter((epoch) => epoch >= this.oldest && epoch <= this.epoch).sort((a, b) => a - b);
  }

  /** The first epoch of which all members are known: the seeds forget who ended before. */
  get oldest() {
    return this.former.length < ENDED_KEPT ? 0 : this.former.at(-1).epoch;
  }

  /** Whether that was in the last hour. */
  isRecent(epoch) {
    // Of what has just happened the seeds tell the time in a moment.
    return epoch > this.#pastUntil || Date.now() - (this.times.get(epoch) ?? 0) < HOUR;
  }

  /** Who was a member at that epoch. */
  at(epoch) {
    const lives = epoch < this.epoch ? [...this.members.values(), ...this.former] : [...this.members.values()];
    return lives.filter((life) => life.incarnation <= epoch && !(life.epoch <= epoch));
  }

  #begin({ epoch, members }) {
    this.epoch = epoch;
    this.hasView = true;
    this.hasHistory = false;
    this.builds = new Map();
    this.#news = [];
    this.updates = this.updates.filter((update) => update.epoch <= epoch);
    this.members = new Map(members.map((member) => [member.address, member]));
    this.#found();
    this.look();
  }

  #change({ epoch, changes }) {
    this.epoch = epoch;
    let died = null;
    for (const { what, member, address, incarnation, certainty, former_incarnation: former } of changes) {
      const place = member?.address ?? address;
      const before = this.members.get(place);
      if (before && what !== 'updated' && before.incarnation === (incarnation ?? former)) {
        const life = { ...summarize(before), epoch, how: what, certainty };
        this.#news = [life, ...this.#news];
        this.former = [life, ...this.former];
        if (what === 'died') died = life;
      }
      if (before && what === 'updated') {
        const seen = describeUpdate(before, member).map((update) => ({ ...update, epoch, life: summarize(member), at: new Date() }));
        this.updates = [...seen, ...this.updates].slice(0, UPDATES_MAX);
      }
      if (member) this.members.set(place, member);
      else if (before?.incarnation === incarnation) this.members.delete(place);
    }
    this.#news.splice(ENDED_KEPT);
    this.former.splice(ENDED_KEPT);
    if (died) this.dispatchEvent(new CustomEvent('death', { detail: died }));
    this.#tell();
    this.look();
  }

  #lose() {
    this.lost ??= new Date();
    // `#askNode` opens a new stream, which starts with a whole view if the node has one. A resumed stream does not.
    this.#source?.close();
    this.hasView = false;
    this.hasLinks = false;
    this.elections.clear();
    this.shardGroups = [];
    this.hasElections = false;
    this.hasShardGroups = false;
    this.agreement = null;
    this.#agreementError = null;
    this.report = null;
    this.reportError = null;
    this.seedsError = null;
    this.seeds &&= unheard(this.seeds);
    this.#tell();
  }

  #found() {
    this.lost = null;
    this.#tell();
  }

  #tell() {
    this.dispatchEvent(new Event('change'));
  }
}

/** Escapes the characters with which a member's text could break a line or reverse the text around it. */
export const escapeControls = (text) => text.replace(
  /[\p{Cc}\p{Bidi_Control}\u2028\u2029]/gu,
  (character) => `\\u${character.codePointAt(0).toString(16).padStart(4, '0')}`,
);

/** Replaces the middle of a text that is longer than `length` characters with an ellipsis. */
export const abbreviate = (text, length = NAME_LENGTH_MAX) => {
  if (text.length <= length) return text;
  const characters = [...text];
  if (characters.length <= length) return text;
  const kept = Math.floor((length - 1) / 2);
  return `${characters.slice(0, kept).join('')}…${characters.slice(-kept).join('')}`;
};

/** What a life is called: by its tag, else by where it is. */
export const nameOf = (life) => abbreviate(escapeControls(life.tags?.name || life.address));
