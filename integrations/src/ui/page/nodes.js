// The states of members and seeds in words, for the panel and the full views.

import { escapeControls, isReady } from './cluster.js';
import { make } from './dom.js';
import { marked } from './parts.js';

const DEGRADED = 'degraded: stalled or losing traffic, so it waits longer before suspecting others';

const DIVERGED = 'view differs from this node at the same epoch';

const DEATHS = {
  silent: 'stopped answering',
  refused: 'died: its port refuses connections',
  other_life: 'died: another process answers at its address',
};

/** Describes `how` a member joined or went. A death has a `certainty`. */
export const describeChange = (how, certainty) => (how === 'died' ? DEATHS[certainty] ?? how : how === 'replaced' ? 'restarted' : how);

/** Describes a node's release and the versions that it supports. */
export const describeBuild = (build) => {
  if (!build) return '';
  const { kind, release, min_version: min, max_version: max } = build;
  if (kind === 'json') return 'JSON protocol';
  if (kind === 'unknown') return 'version unknown';
  return `release ${release}, supports ${min === max ? `version ${min}` : `versions ${min}-${max}`}`;
};

/** Describes what is wrong with a member whose `state` is `well`, `suspected` or `unreachable`, or returns an empty string. */
export const describeMemberFault = ({ diverged, agreement }, address, state) => {
  if (diverged.includes(address)) return state === 'well' ? DIVERGED : `${state}; ${DIVERGED}`;
  if (state === 'unreachable') return 'unreachable; its removal waits for its lease or pause tolerance';
  if (state !== 'well') return state;
  const late = agreement?.behind.find((it) => it.address === address);
  if (late) return late.epoch === null ? 'no seed session' : `at epoch ${late.epoch}`;
  return agreement?.degraded[address] ? DEGRADED : '';
};

/** Returns whether a request to a seed has failed. Without an error or a status, the seed's state is unknown. */
export const isDown = ({ status, error }) => Boolean(error) && !status;

const describeRole = (seed, { seeds, leader }) => {
  if (isDown(seed)) {
    const reason = seed.error.replace(`${seed.seed}: `, '');
    return ['unhealthy', seed.timed_out ? 'does not answer' : `does not answer: ${reason}`];
  }
  if (!seed.status) return ['removed', 'unknown'];
  if (seed === seeds.waiting) return ['degraded', 'not in a cluster yet'];
  if (!isReady(seed)) {
    const seconds = Math.floor(seed.status.behind_seconds);
    return ['degraded', seconds > 0 ? `answers, but has not been ready for at least ${seconds} s` : 'answers, but is not ready'];
  }
  if (seed === leader) return ['healthy', 'leader'];
  return seed.status.leader === seed.seed ? ['degraded', 'leader of an earlier term'] : ['healthy', 'follower'];
};

/** Returns the `state` of a seed, its `role`, and further `remarks`. */
export const describeSeed = (seed, cluster) => {
  const [state, role] = describeRole(seed, cluster);
  const warnings = [
    cluster.diverged.includes(seed.seed) ? DIVERGED : null,
    seed.status?.health_score > 1 ? DEGRADED : null,
    ...(seed.status?.health_warnings ?? []).map(({ what }) => escapeControls(what)),
  ].filter(Boolean);
  const remarks = seed.votes || seed === cluster.seeds.waiting ? warnings : ['non-voting', ...warnings];
  return { state: state === 'healthy' && warnings.length > 0 ? 'degraded' : state, role, remarks };
};

/** Returns the element for a result of `describeSeed`. */
export const showSeedState = ({ state, role, remarks }) =>
  make('div', {}, make('p', {}, marked(state, role)), ...remarks.map((line) => make('p', { className: 'remark' }, line)));

/** Returns why the state of the seeds is unknown, or null. */
export const explainUnknownSeeds = ({ seeds, seedsError, lost, lostReason }) => {
  if (lost) return `The state of the seeds is unknown while ${lostReason}.`;
  if (seedsError) return `Cannot get the state of the seeds: ${seedsError.message}`;
  if (!seeds) return 'Querying the seeds.';
  return seeds.seeds.length === 0 ? 'The queried seed is not in a cluster yet.' : null;
};
