//! `coterie top`: an overview of the seeds, services, elections, shard groups and members, refreshed every second.

use std::pin::pin;
use std::time::Duration;

use coterie_common::base::clock::{Clock, wall};
use coterie_common::health::problems::{ProblemList, Workload, kinds};
use coterie_common::health::wording::{UNCONFIRMED, describe_unreachable, mark};
use coterie_common::net::Failure;
use coterie_common::net::observer::Observer;
use coterie_common::net::problems::fetch_problems;
use coterie_common::net::process::stop_signal;
use coterie_common::wire::message::{Roster, SeedStatus};
use coterie_common::{Instant, format_tags};
use tokio::task::JoinSet;
use tokio::time::sleep;

use crate::screen::{Dashboard, Screen, Tone};
use crate::seed_client::{AnySeed, print};
use crate::snapshot::{Snapshot, observe_with_groups};

/// The interval between queries to the seeds.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The age from which the screen shows how old its data is.
const STALE_AFTER: Duration = Duration::from_secs(3);

/// The interval between redraws, which is also the delay before a key press takes effect.
const DRAW_INTERVAL: Duration = Duration::from_millis(50);

/// The maximum number of problems, of services, of elections and of shard groups on the screen. Outages come first.
const LISTED_MAX: usize = 4;

/// The state of the cluster as the seeds reported it at one moment.
struct Overview {
    at: Instant,
    roster: Roster,
    work: Workload,
    problems: ProblemList,
    /// Each seed's address, with its status or the error of the query.
    seeds: Vec<(String, Result<SeedStatus, String>)>,
}

/// Shows the overview until the user quits. Without a terminal, prints it once.
pub async fn top(seed: AnySeed) -> Result<(), Failure> {
    let clock = Clock::start();
    let first = fetch_overview(&seed, &clock).await?;
    let mut screen = Screen::open(Vec::new(), &["quit"], "type quit or press Ctrl-C to exit")?;
    if !screen.is_terminal() {
        return print(&first.dashboard(None).text()).map(drop);
    }
    // Catch the stop signal, so that the terminal is restored.
    let watched = tokio::select! {
        watched = watch(&seed, &clock, &mut screen, first) => watched,
        () = stop_signal() => Ok(()),
    };
    screen.close();
    watched
}

async fn watch(seed: &AnySeed, clock: &Clock, screen: &mut Screen, first: Overview) -> Result<(), Failure> {
    // A line on stderr would damage the screen.
    crate::wait_notice::suppress();
    let _silent = tracing::subscriber::set_default(tracing::subscriber::NoSubscriber::new());
    let mut latest = first.dashboard(None);
    let mut before = first;
    loop {
        // A query to a silent seed takes seconds, so keep handling keys meanwhile.
        let mut next = pin!(async {
            sleep(REFRESH_INTERVAL).await;
            fetch_overview(seed, clock).await
        });
        let answer = loop {
            if screen.poll_lines()?.iter().any(|line| ["quit", "q", "exit"].contains(&line.trim())) {
                return Ok(());
            }
            let mut dashboard = latest.clone();
            let age = clock.now().since(before.at);
            if age >= STALE_AFTER {
                dashboard.head[0] += &format!(", as of {} s ago", age.as_secs());
            }
            screen.draw(&dashboard)?;
            tokio::select! {
                answer = &mut next => break answer,
                () = sleep(DRAW_INTERVAL) => {}
            }
        };
        match answer {
            Ok(overview) => {
                latest = overview.dashboard(Some(&before));
                before = overview;
            }
            // Keep the last known state on the screen.
            Err(failure) => {
                before.work.is_confirmed = false;
                latest = Dashboard { alarm: Some(format!("NO ANSWER: {failure}")), ..before.dashboard(None) };
            }
        }
    }
}

async fn fetch_overview(seed: &AnySeed, clock: &Clock) -> Result<Overview, Failure> {
    let (mut snapshot, mut groups) =
        seed.query(async |mut session| observe_with_groups(&mut session).await).await?;
    // Query concurrently, so that a silent seed does not delay the others.
    let mut queries = JoinSet::new();
    for (index, (name, _)) in snapshot.status.seeds.iter().cloned().enumerate() {
        let auth = seed.auth_for(&name)?;
        queries.spawn(async move {
            let queried = async {
                let mut session = Observer::open(&auth, &name).await?;
                Ok((session.status().await?, session.outages().clone()))
            };
            let answer = queried.await.map_err(|failure: Failure| failure.to_string());
            (index, name, answer)
        });
    }
    let mut problems = seed.problems().await?;
    let mut seeds = queries.join_all().await;
    seeds.sort_by_key(|(index, ..)| *index);
    let reports: Vec<_> =
        seeds.iter().filter_map(|(.., answer)| Some(answer.as_ref().ok()?.1.clone())).collect();
    // The first seed of the list may be cut off while the others have a quorum.
    let ready = seeds.iter().find(|(.., answer)| answer.as_ref().is_ok_and(|(it, _)| it.stale_for.is_none()));
    if snapshot.status.stale_for.is_some()
        && seed.has_list()
        && let Some((_, name, _)) = ready
        && let Ok(mut session) = Observer::open(&seed.auth_for(name)?, name).await
        && let Ok(current) = observe_with_groups(&mut session).await
    {
        (snapshot, groups) = current;
        if problems.count(&kinds::NO_QUORUM) > 0 {
            problems = fetch_problems(&seed.auth_for(name)?, vec![name.clone()]).await;
        }
    }
    let Snapshot { roster, catalog, leaders, failures, status, .. } = snapshot;
    let work = Workload::new(&catalog, &leaders, groups, &failures, &reports, status.stale_for.is_none())
        .with_verdicts(&problems.verdicts().unwrap_or_default());
    let seeds = seeds.into_iter().map(|(_, name, answer)| (name, answer.map(|(status, _)| status))).collect();
    Ok(Overview { at: clock.now(), roster, work, problems, seeds })
}

impl Overview {
    /// Formats the overview. The rate of view changes is measured since the overview `before`.
    fn dashboard(&self, before: Option<&Overview>) -> Dashboard {
        let answering = self.seeds.iter().filter_map(|(_, status)| status.as_ref().ok());
        let leader = answering.clone().find_map(|status| Some((status.leader.clone()?, status.term)));
        let leader_text =
            leader.map_or("NO LEADER".to_owned(), |(name, term)| format!("leader {name}, term {term}"));
        // The epoch jumps when the first member joins a cluster, because epochs start at the time.
        let changes = before.filter(|it| it.roster.epoch.0 > 0).map_or(0.0, |before| {
            self.roster.epoch.0.saturating_sub(before.roster.epoch.0) as f64
                / self.at.since(before.at).as_secs_f64()
        });
        // Epochs usually have 16 digits, and the name of a seed or an IPv6 address can be long.
        let digits = self.roster.epoch.0.to_string().len();
        let (epoch_width, incarnation_width) = (digits.max(7), digits.max(11));
        let addresses = self.roster.members.iter().map(|(member, _)| member.id.address.to_string().len());
        let width = addresses.chain(self.seeds.iter().map(|(name, _)| name.len())).fold(22, usize::max);
        let mut head = vec![
            format!(
                "epoch {}, {} members, {changes:.1} view changes/s",
                self.roster.epoch,
                self.roster.members.len()
            ),
            format!("{} of {} seeds answer, {leader_text}", answering.count(), self.seeds.len()),
            String::new(),
            format!(
                "{:<width$} {:>epoch_width$} {:>8} {:>6} {:>6}  state",
                "seed", "epoch", "sessions", "health", "probes"
            ),
        ];
        head.extend(self.seeds.iter().map(|(name, status)| match status {
            Ok(status) => {
                let is_leader = status.leader.as_ref() == Some(name);
                let warnings = status.warnings.iter().map(|(warning, _)| format!("; {warning}"));
                format!(
                    "{name:<width$} {:>epoch_width$} {:>8} {:>6} {:>6}  {}{}",
                    status.epoch,
                    status.sessions,
                    status.metrics.health_score,
                    status.metrics.probes,
                    if is_leader { "leader" } else { "follower" },
                    warnings.collect::<String>()
                )
            }
            Err(reason) => {
                format!("{name:<width$} {:>epoch_width$} {:>8} {:>6} {:>6}  {reason}", "-", "-", "-", "-")
            }
        }));
        head.extend(self.problem_table(width));
        head.extend(self.work_tables(width));
        head.push(String::new());
        head.extend(describe_unreachable(&self.work.unreachable));
        head.push(format!("{:<width$} {:>incarnation_width$} {:>8}  tags", "member", "incarnation", "links"));
        let rows = self.roster.members.iter().map(|(member, degree)| {
            let address = member.id.address.to_string();
            let incarnation = member.id.incarnation;
            format!(
                "{address:<width$} {incarnation:>incarnation_width$} {degree:>8} {}{}",
                mark(self.work.unreachable.contains(&member.id.address), "unreachable"),
                format_tags(&member.tags)
            )
        });
        Dashboard {
            alarm: self.problems.headline(),
            head,
            rows: rows.map(|row| (Tone::Plain, row)).collect(),
        }
    }

    /// Formats the tables of the services, the elections and the groups. `width` is the least width of their first column.
    fn work_tables(&self, width: usize) -> Vec<String> {
        let services = self.work.services().into_iter().map(|it| {
            let outage = if it.available == 0 { ", OUTAGE" } else { "" };
            (it.service, format!("{} of {}{outage}", it.available, it.total))
        });
        let stopped =
            self.work.stopped_elections.iter().map(|name| (name.as_str(), "stopped, OUTAGE".to_owned()));
        let elections = self.work.elections.iter().map(|it| {
            let state = match (self.work.is_confirmed, it.is_active) {
                (false, _) => format!("{} is {UNCONFIRMED}", it.leader),
                (true, false) if it.is_unreachable => format!("{} is unreachable, OUTAGE", it.leader),
                (true, false) => format!("{} has no lease, OUTAGE", it.leader),
                (true, true) => it.leader.to_string(),
            };
            (it.election.as_str(), state)
        });
        let elections = stopped.chain(elections);
        let groups = self.work.groups.iter().map(|it| {
            let outage = if it.outage().is_some() { ", OUTAGE" } else { "" };
            (it.summary.name.as_str(), format!("{}{outage}", it.describe(self.work.is_confirmed)))
        });
        let mut lines =
            table(("service", "available instances"), "services", &services.collect::<Vec<_>>(), width);
        lines.extend(table(("election", "leader"), "elections", &elections.collect::<Vec<_>>(), width));
        lines.extend(table(("shard group", "state"), "shards", &groups.collect::<Vec<_>>(), width));
        lines
    }

    /// Formats the first problems with their ages.
    fn problem_table(&self, width: usize) -> Vec<String> {
        let all = &self.problems.problems;
        let states: Vec<_> = all.iter().map(|it| it.state(wall())).collect();
        let rows = states.iter().zip(all).map(|(state, it)| {
            (
                state.as_str(),
                format!("{}{}", it.summary, it.describe_cause().map_or_default(|cause| format!("; {cause}"))),
            )
        });
        table(("problem", "(coterie doctor has the next steps)"), "doctor", &rows.collect::<Vec<_>>(), width)
    }
}

/// Formats a table of two columns after an empty line, or nothing if it has no rows. `command` lists all rows.
fn table((kind, heading): (&str, &str), command: &str, rows: &[(&str, String)], width: usize) -> Vec<String> {
    let (shown, hidden) = rows.split_at(rows.len().min(LISTED_MAX));
    let Some(longest) = shown.iter().map(|(name, _)| name.len()).max() else { return Vec::new() };
    let width = width.max(longest);
    let mut lines = vec![String::new(), format!("{kind:<width$} {heading}")];
    lines.extend(shown.iter().map(|(name, state)| format!("{name:<width$} {state}")));
    lines.extend((!hidden.is_empty()).then(|| format!("… {} more: coterie {command}", hidden.len())));
    lines
}
