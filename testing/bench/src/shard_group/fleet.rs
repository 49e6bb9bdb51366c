//! Runs worker processes, kills or withdraws one after another, and times the moves of their shards.

use std::collections::BTreeSet;
use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use coterie_common::Timestamp;
use coterie_common::base::clock::wall;
use coterie_common::net::Failure;
use coterie_local_cluster::process::DIES_WITH;
use coterie_local_cluster::{NodeProcess, Tail};

use super::ownerships::Ownerships;
use super::worker::REPORT_DELAY;
use crate::fault::reap;
use crate::{Series, logs};

/// The file to which all workers append their reports.
const REPORTS: &str = "reports.txt";

/// The timeout for an even balance. kazoo locks each shard in turn, which can take over 30 s on a busy machine.
const BALANCE_TIME_MAX: Duration = Duration::from_secs(180);

/// The workers of one group. Dropping it kills them.
pub(super) struct Fleet<'a> {
    directory: &'a Path,
    /// Returns the command that runs the worker with the given number.
    command: &'a dyn Fn(usize) -> Command,
    workers: Vec<NodeProcess>,
    reports: Tail,
    ownerships: Ownerships,
}

impl<'a> Fleet<'a> {
    /// Starts `count` workers, and waits until they share the `shards` evenly.
    pub(super) fn start(
        directory: &'a Path,
        count: usize,
        shards: u32,
        command: &'a dyn Fn(usize) -> Command,
    ) -> Result<Self, Failure> {
        let reports = Tail::from_end(&directory.join(REPORTS));
        let ownerships = Ownerships::new(shards);
        let mut fleet = Fleet { directory, command, workers: Vec::new(), reports, ownerships };
        fleet.workers = (0..count).map(|worker| fleet.spawn(worker)).collect::<Result<_, _>>()?;
        fleet.wait_for_balance(None)?;
        Ok(fleet)
    }

    /// Times `rounds` kills. Before each, waits for `pause` and a random time up to `jitter`.
    pub(super) fn measure_kills(
        mut self,
        rounds: usize,
        pause: Duration,
        jitter: Duration,
    ) -> Result<Series, Failure> {
        let mut times = Vec::new();
        for victim in (0..self.workers.len()).cycle().take(rounds) {
            logs::settle(pause + rand::random_range(Duration::ZERO..=jitter), Vec::new);
            let began = wall();
            self.workers[victim].kill();
            // No report comes sooner, and the bookkeeping must take no CPU from the move.
            logs::settle(REPORT_DELAY, Vec::new);
            self.ownerships.record_kill(victim, began);
            times.push(self.wait_for_balance(Some(victim))?.since(began));
            reap(&mut self.workers[victim]);
            self.workers[victim] = self.spawn(victim)?;
            self.wait_for_balance(None)?;
        }
        Ok(Series::new(times))
    }

    /// Times `rounds` withdrawals, and the join that follows each.
    pub(super) fn measure_moves(
        mut self,
        rounds: usize,
        pause: Duration,
    ) -> Result<(Series, Series), Failure> {
        let (mut withdrawals, mut joins) = (Vec::new(), Vec::new());
        for worker in (0..self.workers.len()).cycle().take(rounds) {
            withdrawals.push(self.measure_move(worker, "withdraw", Some(worker), pause)?);
            joins.push(self.measure_move(worker, "join", None, pause)?);
        }
        Ok((Series::new(withdrawals), Series::new(joins)))
    }

    /// Sends `order` to `worker` after `pause`, and returns the time from the first release to the last start.
    fn measure_move(
        &mut self,
        worker: usize,
        order: &str,
        absent: Option<usize>,
        pause: Duration,
    ) -> Result<Duration, Failure> {
        logs::settle(pause, Vec::new);
        let ordered = wall();
        self.workers[worker].write_line(order)?;
        let last_start = self.wait_for_balance(absent)?;
        let released = self.ownerships.first_end_since(ordered);
        let released = released.ok_or_else(|| Failure::running(format!("{order} released no shard")))?;
        Ok(last_start.since(released))
    }

    fn spawn(&self, worker: usize) -> Result<NodeProcess, Failure> {
        let append = |name: &str| File::options().create(true).append(true).open(self.directory.join(name));
        let mut command = (self.command)(worker);
        command
            .current_dir(self.directory)
            .env(DIES_WITH, std::process::id().to_string())
            .stdin(Stdio::piped())
            .stdout(append(REPORTS)?)
            .stderr(append(&format!("worker_{worker}.err"))?);
        Ok(NodeProcess::spawn(&mut command)?)
    }

    /// Waits until all workers but `absent` share the shards evenly, and checks the reports. Returns when the last shard's
    /// code started.
    fn wait_for_balance(&mut self, absent: Option<usize>) -> Result<Timestamp, Failure> {
        let workers: BTreeSet<usize> = (0..self.workers.len()).filter(|it| Some(*it) != absent).collect();
        let result =
            logs::poll_within(BALANCE_TIME_MAX, "one owner for each shard and an even balance", || {
                let read = self.reports.lines().iter().try_for_each(|line| {
                    let report =
                        serde_json::from_str(line).map_err(|e| format!("invalid report {line:?}: {e}"))?;
                    self.ownerships.apply(report)
                });
                read.map(|()| self.ownerships.balanced_since(&workers)).transpose()
            });
        let since = result.and_then(|since| since).map_err(Failure::running)?;
        self.ownerships.check().map_err(Failure::running)?;
        Ok(since)
    }
}
