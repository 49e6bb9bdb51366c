// The problems that the node reports, as text and elements. The page has no rules of its own for them.

import { abbreviate, escapeControls } from './cluster.js';
import { make } from './dom.js';
import { marked, note, showTime, userText } from './parts.js';
import { keyed } from './patch.js';
import { hrefOf, isAddress, isName, link } from './routes.js';

const SUMMARY_LENGTH_MAX = 120;

/** The section of the page for each subject that has one. */
const SECTIONS = new Map([
  ['seed', 'seeds'], ['member', 'members'], ['service', 'services'], ['election', 'elections'], ['shard_group', 'shard-groups'],
]);

const isAboutNodes = ({ subject }) => subject === 'seed' || subject === 'member';

/** Returns the outages and the warnings. An unknown severity counts as a warning. */
export const failuresOf = ({ problems }) => problems.filter(({ severity }) => severity !== 'note');

/** Returns the outages and warnings that name one seed, member, service, election or shard group. */
export const failuresAbout = (cluster, subject, name) =>
  failuresOf(cluster).filter((problem) => problem.subject === subject && problem.names.includes(name));

/** Returns the state whose symbol marks a problem. */
export const markOf = ({ severity }) => (severity === 'outage' ? 'unhealthy' : severity === 'note' ? 'removed' : 'degraded');

/** Returns the summary of a problem, with the names of nodes in place of their addresses. */
export const summaryOf = (problem, cluster) => {
  const named = (word) => (isAboutNodes(problem) && problem.names.includes(word) ? cluster.nameAt(word) : word);
  return abbreviate(escapeControls(problem.summary).split(' ').map(named).join(' '), SUMMARY_LENGTH_MAX);
};

/** Returns up to `count` problems in their order. Each subject gets a place first, so that many services hide no lost zone. */
export const selectProblems = (problems, count) => {
  const firsts = problems.filter((problem) => problem === problems.find(({ subject }) => subject === problem.subject));
  const selected = [...new Set([...firsts, ...problems])].slice(0, count);
  return problems.filter((problem) => selected.includes(problem));
};

const showAffected = (problem, cluster) => {
  const { subject, names, count } = problem;
  if (names.length === 0) return [subject === 'cluster' ? link(hrefOf(['seeds']), 'the cluster') : null];
  const section = SECTIONS.get(subject);
  const show = (name) => {
    const [label, hasPage] = isAboutNodes(problem) ? [cluster.nameAt(name), isAddress(name)] : [name, section && isName(name)];
    return hasPage ? link(hrefOf([section, name]), userText(label)) : userText(label);
  };
  return [...names.flatMap((name) => [', ', show(name)]).slice(1), count > names.length ? ` and ${count - names.length} more` : null];
};

/** Returns the detail of a problem without the start that the row's summary already shows, or null if nothing remains. */
const showDetail = (problem, cluster) => {
  const { summary, detail } = problem;
  const isRepeated = detail.startsWith(summary) && !summaryOf(problem, cluster).includes('…');
  const rest = isRepeated ? detail.slice(summary.length).replace(/^[:;,]? /, '') : detail;
  return rest ? note(userText(rest)) : null;
};

/** The `cause` of a problem for which the seeds have no evidence. The HTTP API fixes this value. */
const CAUSE_UNKNOWN = 'cause unknown';

/** Returns the cause of a problem, or null if the node states none. */
const showCause = ({ cause }) =>
  (cause ? make('p', { className: 'cause' }, cause === CAUSE_UNKNOWN ? null : 'Likely cause: ', userText(cause)) : null);

/** Turns each part between backticks into a `code` element. */
const showCommands = (text) => escapeControls(text).split(/`([^`]+)`/).map((part, index) => (index % 2 ? make('code', {}, part) : part));

/** Returns a table of problems, or null if there are none. */
export const showProblemTable = (problems, cluster) => {
  if (problems.length === 0) return null;
  const cellsOf = (problem) => [
    [marked(markOf(problem), userText(problem.severity))],
    [problem.since ? showTime(new Date(problem.since)) : null],
    [make('b', {}, summaryOf(problem, cluster)), showDetail(problem, cluster), showCause(problem)],
    showAffected(problem, cluster),
    showCommands(problem.next_step ?? ''),
  ];
  const heads = ['severity', 'since', 'problem', 'affects', 'next step'];
  return keyed('problems', make('table', { className: 'problems' },
    make('thead', {}, make('tr', {}, ...heads.map((head) => make('th', { scope: 'col' }, head)))),
    make('tbody', {}, ...problems.map((problem) => keyed(`${problem.kind} ${problem.names[0]} ${problem.summary}`,
      make('tr', {}, ...cellsOf(problem).map((cell) => make('td', {}, ...cell))))))));
};
