// The view of the cluster's problems.

import { make } from './dom.js';
import { describeDivergence, describeLag } from './headline.js';
import { groupBy, matcherOf } from './listing.js';
import { counted, marked, note, paginate, showTime, userText } from './parts.js';
import { failuresOf, markOf, showProblemTable, summaryOf } from './problems.js';
import { hrefOf, link } from './routes.js';

const ROWS_MAX = 100;

export const problemsView = ({ cluster, route }) => {
  const { problems, report, reportError, hasFreshReport } = cluster;
  const view = { title: 'Problems', hint: 'any word of a problem' };
  if (!report) return { ...view, body: [note('Cannot load the problems: ', userText(reportError?.message ?? ''))] };
  const matches = matcherOf(route);
  const found = problems.filter((it) => matches(() => [it.severity, it.kind, summaryOf(it, cluster), it.detail, it.cause ?? '', ...it.names]));
  const page = paginate(found, ROWS_MAX, route, 'page');
  const disagreement = [describeDivergence(cluster), describeLag(cluster)].filter(Boolean).join('; ');
  const isWell = hasFreshReport && !disagreement && failuresOf(cluster).length === 0;
  return {
    ...view,
    summary: [
      isWell ? marked('healthy', 'no outage or warning') : null,
      ...[...groupBy(problems, ({ severity }) => severity)].map(([severity, all]) => marked(markOf(all[0]), counted(all.length, severity))),
    ],
    body: [
      hasFreshReport ? null : make('p', { className: 'outage' }, 'This list may be out of date.'),
      showProblemTable(page.items, cluster) ?? (problems.length > 0 ? note('Nothing matches the search.') : null),
      page.pager,
      report.omitted > 0 ? note(`The node has omitted ${counted(report.omitted, 'more problem')}.`) : null,
      disagreement ? make('p', {}, 'Not all nodes agree on the ', link(hrefOf(['members']), 'members'), `: ${disagreement}.`) : null,
      note('Checked at ', showTime(report.received), report.seed ? ` with seed ${cluster.nameAt(report.seed)}.` : '.'),
    ],
  };
};
