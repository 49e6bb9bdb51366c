//! Measures what blocking queries for other services cost a change.

use std::time::Duration;

use coterie_common::net::Failure;

use super::api::{self, Connection};
use super::cases::Agents;
use crate::logs;

/// The number of other services that exist. They are on the writer, so that every change resends them.
const REGISTERED: usize = 10;

const OPEN_QUERIES: &str = "coterie_consul_blocking_queries";
const WAKEUPS: &str = "coterie_consul_wakeups_total";

/// The times of the registrations, and what happened to the other queries.
pub(super) struct Outcome {
    pub(super) without: Vec<Duration>,
    pub(super) with: Vec<Duration>,
    /// The number of changes during which `wakeups` were counted.
    pub(super) changes: usize,
    pub(super) wakeups: u64,
    /// The number of other queries that returned.
    pub(super) answered: usize,
}

/// Times `rounds` registrations while the reader holds `count` other queries, and as many without them.
pub(super) fn measure(agents: &Agents, count: usize, rounds: usize) -> Result<Outcome, Failure> {
    let registrations =
        |rounds| (0..rounds).map(|_| agents.time_registration()).collect::<Result<Vec<_>, _>>();
    for name in (0..REGISTERED).map(registered_name) {
        agents.register(&name, &name)?;
        agents.wait_for(&name, &[&name])?;
    }
    // Half of the baseline comes first and half last, so that a drift of the machine's speed affects both alike.
    let mut without = registrations(rounds / 2)?;
    let queries = open(agents, count)?;
    let with = registrations(rounds)?;

    // The counter would include the timed query, so further changes are made without it.
    let before = metric(agents, WAKEUPS)?;
    (0..rounds).try_for_each(|_| agents.change_unobserved())?;
    let after = metric(agents, WAKEUPS)?;
    let answered = queries.iter().map(|query| query.is_answered().map(usize::from)).sum::<Result<_, _>>()?;
    check_wakeup(agents, queries, after)?;

    wait_for_open_queries(agents, 0)?;
    without.extend(registrations(rounds - rounds / 2)?);
    Ok(Outcome { without, with, changes: 2 * rounds, wakeups: after - before, answered })
}

fn registered_name(number: usize) -> String {
    format!("other-{number}")
}

/// Opens `count` blocking queries. Half are for the registered services, and the others each for a missing service.
fn open(agents: &Agents, count: usize) -> Result<Vec<Connection>, Failure> {
    let open_one = |number: usize| {
        let service = match number % 2 {
            0 => registered_name(number / 2 % REGISTERED),
            _ => format!("missing-{number}"),
        };
        let index = api::query(agents.reader.api, &service, 0)?.answer()?.index;
        Ok(api::query(agents.reader.api, &service, index)?)
    };
    let queries = (0..count).map(open_one).collect::<Result<_, Failure>>()?;
    wait_for_open_queries(agents, count as u64)?;
    Ok(queries)
}

/// Changes the service of the first query, which must return and raise the counter. Otherwise, a count of zero would
/// prove nothing. Closes all queries.
fn check_wakeup(agents: &Agents, mut queries: Vec<Connection>, wakeups: u64) -> Result<(), Failure> {
    agents.deregister(&registered_name(0))?;
    queries.swap_remove(0).answer()?;
    if metric(agents, WAKEUPS)? == wakeups {
        return Err(Failure::running(format!("{WAKEUPS} did not rise when a query's service changed")));
    }
    agents.register(&registered_name(0), &registered_name(0))
}

fn wait_for_open_queries(agents: &Agents, count: u64) -> Result<(), Failure> {
    let is_reached = || metric(agents, OPEN_QUERIES).map(|open| (open == count).then_some(())).transpose();
    logs::poll_until(&format!("{OPEN_QUERIES} to be {count}"), is_reached).map_err(Failure::running)?
}

/// Returns the value of a metric of the reader.
fn metric(agents: &Agents, name: &str) -> Result<u64, Failure> {
    let missing = || Failure::running(format!("the agent has no metric {name}"));
    let text = api::get(agents.reader.metrics.ok_or_else(missing)?, "/metrics")?.body;
    let line = text.lines().find(|line| line.split([' ', '{']).next() == Some(name));
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).ok_or_else(missing)
}
