//! Periodic checks of the process's resources, the disk and Raft, reported to the core as health warnings.

use std::time::Duration;

use coterie_common::base::clock::{Clock, wall};
use coterie_common::base::limits::SEED_SILENCE_MAX;
use coterie_common::health::warnings::{CONNECTION_LIMIT, DISK_SLOW, RAFT_CONNECTION_DOWN, SEED_LINK_SLOW};
use coterie_common::net::EventLog;
use coterie_common::net::listener::connections_max;
use coterie_common::net::resources::resource_warnings;
use coterie_common::{Instant, Timeouts};

use super::log::NodeLog;
use crate::core::Seed;
use crate::raft::Consensus;
use crate::tokio_shell::mesh::Mesh;

/// The minimum interval between checks. It is slightly shorter than an idle seed's wake-up interval. A check on every
/// frame would cost more than handling the frame.
const CHECK_INTERVAL: Duration = Duration::from_millis(90);

/// The pause between two attempts to remove learners.
const REMOVE_LEARNERS_EVERY: Duration = Duration::from_secs(1);

/// The state of the periodic checks.
pub(super) struct Health {
    clock: Clock,
    timeouts: Timeouts,
    next_check: Instant,
    /// The earliest time of the next attempt to remove learners.
    next_removal: Instant,
    disk: DiskWatch,
    commits: CommitWatch,
}

impl Health {
    pub(super) fn new(clock: Clock, timeouts: Timeouts) -> Self {
        Health {
            clock,
            timeouts,
            next_check: Instant::START,
            next_removal: Instant::START,
            disk: DiskWatch::default(),
            commits: CommitWatch::default(),
        }
    }

    /// Runs the checks if they are due, and reports the results to the core. `open` is the number of open connections.
    pub(super) fn poll(
        &mut self,
        core: &mut Seed,
        log: &NodeLog,
        mesh: &Mesh,
        event_log: &EventLog,
        open: usize,
    ) {
        let now = self.clock.now();
        if now >= self.next_check {
            self.next_check = now + CHECK_INTERVAL;
            core.note_system_time(now, wall());
            self.check_resources(core, mesh, event_log, open);
            self.check_disk_and_quorum(core, log);
            self.check_commits(core, log);
            core.set_warning(&SEED_LINK_SLOW, slow_links(core, log));
        }
    }

    /// Sets or clears the warnings about exhausted resources and failed Raft connections.
    fn check_resources(&self, core: &mut Seed, mesh: &Mesh, event_log: &EventLog, open: usize) {
        let limit = connections_max();
        let full = (open >= limit).then(|| format!("{open} connections are open, and the limit is {limit}"));
        core.set_warning(&CONNECTION_LIMIT, full);
        core.set_warning(&RAFT_CONNECTION_DOWN, mesh.raft_connection_warning());
        for (warning, detail) in resource_warnings(self.clock.now(), event_log) {
            core.set_warning(warning, detail);
        }
    }

    /// Reports the disk's latency and the leader's time without a quorum acknowledgement to the core.
    fn check_disk_and_quorum(&mut self, core: &mut Seed, log: &NodeLog) {
        let now = self.clock.now();
        let (begun, done) = log.store.commits();
        core.set_warning(&DISK_SLOW, self.disk.check(now, begun, done));
        core.note_disk(self.disk.hung_for(now));
        core.note_measured("log_write", log.store.writes());
        core.note_unacknowledged(log.consensus().as_ref().and_then(Consensus::unacknowledged_for));
    }

    /// Notifies the core if the log cannot commit, so that the seed reports not ready. Also removes stale learners.
    fn check_commits(&mut self, core: &mut Seed, log: &NodeLog) {
        let Some(consensus) = log.consensus() else { return };
        let now = self.clock.now();
        let registry = core.registry();
        if now >= self.next_removal && core.is_ready() {
            self.next_removal = now + REMOVE_LEARNERS_EVERY;
            let stale = consensus.stale_learners(|seed| registry.seeds().contains_key(&seed));
            if !stale.is_empty() {
                let consensus = consensus.clone();
                tokio::spawn(async move {
                    if let Err(error) = consensus.remove_learners(stale).await {
                        tracing::debug!("cannot remove learners yet: {error}");
                    }
                });
            }
        }
        let limit = self.timeouts.scale(SEED_SILENCE_MAX.get()).max(SEED_SILENCE_MAX.get());
        let progress = Progress {
            applied: registry.applied(),
            last: log.store.last_index(),
            is_transferring: consensus.is_transferring(),
        };
        core.set_commit_stall(self.commits.observe(now, progress, limit));
    }
}

/// Describes the links to other seeds that are slower than the seeds support, if there are any.
fn slow_links(core: &Seed, log: &NodeLog) -> Option<String> {
    let describe = |(seed, round_trip): (_, Duration)| {
        let address = &core.registry().seeds().get(&seed)?.address;
        Some(format!("the round trip to {address} is {:.1} s", round_trip.as_secs_f64()))
    };
    let links: Vec<String> = log.consensus()?.slow_links().into_iter().filter_map(describe).collect();
    (!links.is_empty()).then(|| links.join(", "))
}

// ---- the disk ----

/// The write latency that raises a health warning. It is about 1,000 times that of a good disk, and longer than an
/// election.
const SLOW_WRITE: Duration = Duration::from_millis(500);

/// The write latency at which the seed stops being ready. It is longer than a slow disk needs, and shorter than a
/// client's timeout.
const HUNG_WRITE: Duration = Duration::from_secs(1);

/// The time for which the warning outlasts the last slow write. A slow disk is not slow on every write.
const SLOW_WARNING_TIME: Duration = Duration::from_secs(10);

/// A monitor for the latency of the store's writes. Every commit waits for the disk, and other nodes cannot see the
/// cause of the delay.
#[derive(Debug, Default)]
struct DiskWatch {
    /// The number of the write in progress, and the time at which it was first seen.
    in_progress: Option<(u64, Instant)>,
    /// The time at which a slow write was last seen, and its latency.
    slow: Option<(Instant, Duration)>,
}

impl DiskWatch {
    /// Takes the numbers of writes begun and finished. Returns a warning if the disk is slow.
    fn check(&mut self, now: Instant, begun: u64, done: u64) -> Option<String> {
        self.in_progress = match self.in_progress {
            _ if begun == done => None,
            Some((number, since)) if number == begun => Some((number, since)),
            Some(_) | None => Some((begun, now)),
        };
        if let Some(took) = self.write_age(now).filter(|took| *took >= SLOW_WRITE) {
            self.slow = Some((now, took));
        }
        self.slow = self.slow.filter(|(at, _)| now.since(*at) < SLOW_WARNING_TIME);
        // `hung_for` reports a hung write separately.
        self.slow
            .filter(|_| self.hung_for(now).is_none())
            .map(|(_, took)| format!("a write took {} ms", took.as_millis()))
    }

    /// Returns the age of the write in progress, if it is at least `HUNG_WRITE`.
    fn hung_for(&self, now: Instant) -> Option<Duration> {
        self.write_age(now).filter(|time| *time >= HUNG_WRITE)
    }

    fn write_age(&self, now: Instant) -> Option<Duration> {
        self.in_progress.map(|(_, since)| now.since(since))
    }
}

// ---- commits ----

/// The state of the log at one check.
#[derive(Clone, Copy)]
struct Progress {
    /// The index of the last applied entry.
    applied: u64,
    /// The index of the last entry in the log.
    last: u64,
    /// Whether a leadership transfer is pending.
    is_transferring: bool,
}

/// Measures for how long the log has made no progress.
#[derive(Debug, Default)]
struct CommitWatch {
    /// Since when entries have waited without any being applied, and the last applied index.
    waiting: Option<(Instant, u64)>,
    /// Since when a leadership transfer has been pending.
    transferring: Option<Instant>,
}

impl CommitWatch {
    /// Records the log's `progress`. Returns why the log cannot commit, once it has been stalled for `limit`.
    fn observe(&mut self, now: Instant, progress: Progress, limit: Duration) -> Option<String> {
        let Progress { applied, last, is_transferring } = progress;
        let unchanged = self.waiting.filter(|(_, index)| *index == applied);
        self.waiting = (applied < last).then(|| unchanged.unwrap_or((now, applied)));
        self.transferring = is_transferring.then(|| self.transferring.unwrap_or(now));
        if self.transferring.is_some_and(|since| now.since(since) >= limit) {
            return Some(
                "no other seed has accepted this seed's leadership transfer; restart this seed".to_owned(),
            );
        }
        let (since, _) = self.waiting?;
        (now.since(since) >= limit)
            .then(|| format!("entry {} is in the log but is not being committed", applied + 1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    #[test]
    fn slow_write_warning_outlasts_the_write() {
        let mut disk = DiskWatch::default();
        assert_eq!(disk.check(at(0), 1, 0), None);
        assert_eq!(disk.check(at(499), 1, 0), None);
        assert_eq!(disk.check(at(499), 2, 1), None, "a new write restarts the timer");
        assert_eq!(disk.check(at(998), 2, 1), None);
        assert_eq!(disk.check(at(999), 2, 1).as_deref(), Some("a write took 500 ms"));
        assert_eq!(disk.check(at(1_300), 2, 1).as_deref(), Some("a write took 801 ms"));
        assert_eq!((disk.hung_for(at(1_498)), disk.hung_for(at(1_499))), (None, Some(HUNG_WRITE)));
        assert_eq!(disk.check(at(11_299), 2, 2).as_deref(), Some("a write took 801 ms"));
        assert_eq!(disk.check(at(11_300), 2, 2), None);
    }

    const LIMIT: Duration = Duration::from_secs(3);

    fn at_second(second: u64) -> Instant {
        at(second * 1_000)
    }

    fn entries(applied: u64, last: u64) -> Progress {
        Progress { applied, last, is_transferring: false }
    }

    #[test]
    fn busy_log_that_commits_is_not_stalled() {
        let mut watch = CommitWatch::default();
        assert!(
            (0..10)
                .all(|second| watch.observe(at_second(second), entries(second, second + 5), LIMIT).is_none())
        );
    }

    #[test]
    fn stall_is_reported_until_entry_is_applied() {
        let mut watch = CommitWatch::default();
        let stalls = [0, 2, 3].map(|second| watch.observe(at_second(second), entries(7, 8 + second), LIMIT));
        assert_eq!(stalls, [None, None, Some("entry 8 is in the log but is not being committed".to_owned())]);
        assert_eq!(watch.observe(at_second(4), entries(8, 11), LIMIT), None);
    }

    #[test]
    fn stall_is_reported_until_leadership_transfer_ends() {
        let transferring = Progress { is_transferring: true, ..entries(7, 7) };
        let mut watch = CommitWatch::default();
        let stalls = [0, 2, 3].map(|second| watch.observe(at_second(second), transferring, LIMIT).is_some());
        assert_eq!(stalls, [false, false, true]);
        assert_eq!(watch.observe(at_second(4), entries(7, 7), LIMIT), None);
    }
}
