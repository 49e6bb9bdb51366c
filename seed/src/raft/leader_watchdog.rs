//! The leader's watchdog, which transfers leadership if the disk stalls, the core is late or cut off, CPU time is short
//! or commits have stopped for another reason.
//!
//! Raft runs on its own thread, so its heartbeats would keep a leader in office that can no longer decide anything.
//! Each of the detectors limits how often it fires, so that a problem on all seeds does not pass leadership
//! around.

use std::pin::pin;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::clock::Clock;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};

use super::Notice;
use super::store::Store;
use super::transfer::Leadership;

/// The interval between checks, unless two heartbeats take longer. The value is not measured.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Checks the disk, the core, the CPU and the commits in turn while this seed leads. Runs until Raft stops.
pub(super) async fn run(
    leadership: Leadership,
    store: Store,
    heartbeat: Duration,
    notices: mpsc::Sender<Notice>,
) {
    let clock = Clock::start();
    let mut checks = interval(CHECK_INTERVAL.max(2 * heartbeat));
    let mut disk = HungDisk::default();
    let mut core = BusyCore { multiplier: 1, late_at: None };
    let mut starvation = Starvation::default();
    let mut commits = StalledCommits::default();
    let mut decisions = StalledCommits::default();
    // A new leader must not make up for the checks that it skipped as a follower.
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !notices.is_closed() && leadership.wait_until_elected().await {
        checks.tick().await;
        if disk.check(clock.now(), store.first_unwritten_commit()) && leadership.leads() {
            step_down(&leadership, "the leader's disk is stalled").await;
        }
        let reaches_quorum = core.ask(&notices).await;
        if reaches_quorum.is_none() && leadership.leads() {
            core.record_late(clock.now());
            step_down(&leadership, "the leader is too busy to process requests").await;
        }
        // Such a leader has nothing to commit, because the requests or the votes are stuck on the cores' connections.
        // A follower that is catching up casts no votes either, but could not take over.
        let is_cut_off =
            reaches_quorum == Some(false) && leadership.has_quorum() && leadership.has_ready_successor();
        if decisions.check(clock.now(), is_cut_off.then_some(0), None) {
            step_down(&leadership, "only the leader's heartbeats get through to the other seeds").await;
        }
        if starvation.check(&clock, store.last_index(), heartbeat).await && leadership.leads() {
            step_down(&leadership, "the leader is starved of CPU").await;
        }
        // If this seed's own disk is as slow as the others, an election would only add writes.
        let (begun, finished) = store.commits();
        if commits.check(clock.now(), leadership.commit_progress(), (begun > finished).then_some(begun)) {
            step_down(&leadership, "the leader cannot commit").await;
        }
    }
}

/// Logs the `problem` and transfers leadership. The target may lag by any amount, because this seed makes no progress.
/// Does nothing if this seed is the only voter.
async fn step_down(leadership: &Leadership, problem: &str) {
    if leadership.transfer_target(u64::MAX).is_some() {
        tracing::warn!("{problem}; transferring leadership");
        leadership.transfer(u64::MAX).await;
    }
}

// ---- the disk ----

/// The number of consecutive checks in which the disk must lack the same committed entry. The limit is a count and not
/// a time, because a pause of the whole process says nothing about the disk.
const STALLED_CHECKS_MIN: u32 = 4;

/// The minimum time between two transfers for a stalled disk. If all disks are slow in turn, elections would cost more
/// than they gain. The value is not measured.
const DISK_COOLDOWN: Duration = Duration::from_secs(60);

/// A detector for a leader's disk that stalls while the followers' disks work.
///
/// Raft does not notice this, because the followers commit entries until the leader has to wait for its own disk. If no
/// majority can write, nothing is committed and the check does not fire. Another leader would do no better.
#[derive(Debug, Default)]
struct HungDisk {
    /// The first committed entry that is not on disk, and the number of consecutive checks that found it missing.
    missing: Option<(u64, u32)>,
    transferred_at: Option<Instant>,
}

impl HungDisk {
    /// Records the index of the first committed entry that is not on disk. Returns whether to transfer leadership.
    fn check(&mut self, now: Instant, missing: Option<u64>) -> bool {
        let before =
            self.missing.filter(|(entry, _)| Some(*entry) == missing).map_or(0, |(_, checks)| checks);
        self.missing = missing.map(|entry| (entry, before + 1));
        let transfers = before + 1 >= STALLED_CHECKS_MIN
            && self.transferred_at.is_none_or(|at| now.since(at) >= DISK_COOLDOWN);
        if transfers {
            self.transferred_at = Some(now);
        }
        transfers
    }
}

// ---- the core ----

/// The core's time to answer, as a number of consecutive waits of `CORE_WAIT`. The total should exceed the core's
/// longest step, but is not measured. A pause of the whole process uses up only one wait.
const CORE_WAITS: usize = 10;
const CORE_WAIT: Duration = Duration::from_millis(50);

/// If the task that runs the seed's state machine answers late twice within this time, its timeout doubles, up to a
/// factor of `WAIT_MULTIPLIER_MAX`. Otherwise a load that keeps every seed busy would pass leadership around.
const MULTIPLIER_RESET_AFTER: Duration = Duration::from_secs(60);
const WAIT_MULTIPLIER_MAX: usize = 8;

/// A detector for a core whose task does not answer in time.
struct BusyCore {
    /// The factor by which `CORE_WAITS` is multiplied.
    multiplier: usize,
    /// The time at which the core was last late.
    late_at: Option<Instant>,
}

impl BusyCore {
    /// Sends a notice to the core's task, and returns its answer. Returns `None` if the task exceeds its allowance.
    async fn ask(&self, notices: &mpsc::Sender<Notice>) -> Option<bool> {
        let mut answered = pin!(async {
            let (reply, response) = oneshot::channel();
            // The send is inside the timeout, because a stalled core leaves the queue full.
            notices.send(Notice::Watchdog(reply)).await.ok()?;
            response.await.ok()
        });
        for _ in 0..CORE_WAITS * self.multiplier {
            if let Ok(answer) = timeout(CORE_WAIT, &mut answered).await {
                // A core that has stopped needs no transfer from here.
                return Some(answer.unwrap_or(true));
            }
        }
        None
    }

    /// Doubles the allowance if the core was also late recently, and resets it otherwise.
    fn record_late(&mut self, now: Instant) {
        let is_repeat = self.late_at.replace(now).is_some_and(|at| now.since(at) < MULTIPLIER_RESET_AFTER);
        self.multiplier = if is_repeat { (self.multiplier * 2).min(WAIT_MULTIPLIER_MAX) } else { 1 };
    }
}

// ---- the CPU ----

/// The length of one test sleep. It exceeds the time slice of a process with a tenth of a core, because Linux refills
/// quotas every 100 ms.
const TEST_SLEEP: Duration = Duration::from_millis(15);

/// The number of consecutive sleeps that must overrun. One or two indicate only a pause that has ended.
const TEST_SLEEPS: u32 = 4;

/// The minimum time between two transfers for starvation. If all seeds have the same quota, leadership goes round once
/// and then stays. The value is not measured.
const STARVATION_COOLDOWN: Duration = Duration::from_secs(3_600);

/// A detector for a leader that is starved of CPU, for example by an exhausted cgroup quota.
///
/// Such a leader still sends heartbeats, so it stays in office, but every decision waits for its next time slice. A
/// machine that is merely busy still wakes a sleeping thread on time. A few short sleeps therefore distinguish the two.
///
/// The check misses quotas above about 15% of a core, and any quota if heartbeats are at least 170 ms apart. In those
/// cases the delay is small compared with the cost of an election.
#[derive(Debug, Default)]
struct Starvation {
    last_index: u64,
    cooldown_until: Instant,
}

impl Starvation {
    /// Returns whether to transfer leadership: the log has grown since the last check, and every test sleep overruns by
    /// half a `heartbeat`. An idle leader skips the test, because it delays no decision.
    async fn check(&mut self, clock: &Clock, last_index: u64, heartbeat: Duration) -> bool {
        if std::mem::replace(&mut self.last_index, last_index) == last_index
            || clock.now() < self.cooldown_until
        {
            return false;
        }
        for _ in 0..TEST_SLEEPS {
            let overslept = clock.now() + TEST_SLEEP + heartbeat / 2;
            sleep(TEST_SLEEP).await;
            if clock.now() < overslept {
                return false;
            }
        }
        self.cooldown_until = clock.now() + STARVATION_COOLDOWN;
        true
    }
}

// ---- commits ----

/// The number of checks in which a waiting leader must have come no closer to a commit: 6 s by default.
const WAITING_CHECKS_MIN: u32 = 30;

/// The minimum time between two transfers for that reason. If no seed can commit, each tries once in this time.
const COMMITS_COOLDOWN: Duration = Duration::from_secs(600);

/// A detector for a leader that reaches a quorum and still commits nothing, whatever the cause.
#[derive(Debug, Default)]
struct StalledCommits {
    /// The last measure of progress, and the number of checks that found it.
    waiting: Option<(u64, u32)>,
    /// The disk write that was in progress at the last check.
    write: Option<u64>,
    cooldown_until: Instant,
}

impl StalledCommits {
    /// Takes `Leadership::commit_progress` and the number of the disk write in progress. Returns whether to transfer
    /// leadership.
    fn check(&mut self, now: Instant, progress: Option<u64>, write: Option<u64>) -> bool {
        let is_disk_slow = std::mem::replace(&mut self.write, write) == write && write.is_some();
        let before = self.waiting.filter(|(last, _)| Some(*last) == progress).map_or(0, |(_, checks)| checks);
        let checks = before.saturating_add(u32::from(!is_disk_slow));
        self.waiting = progress.map(|progress| (progress, checks));
        let transfers = checks >= WAITING_CHECKS_MIN && now >= self.cooldown_until;
        if transfers {
            self.cooldown_until = now + COMMITS_COOLDOWN;
        }
        transfers
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::yield_now;
    use tokio::time::advance;

    use super::*;
    use crate::raft::options::HEARTBEAT;

    /// Checks once a second for 100 s, and returns the seconds at which a transfer is requested.
    fn transfers(missing: impl Fn(u64) -> Option<u64>) -> Vec<u64> {
        let mut disk = HungDisk::default();
        (0..100)
            .filter(|second| disk.check(Instant::START + Duration::from_secs(*second), missing(*second)))
            .collect()
    }

    #[test]
    fn lagging_disk_with_progress_is_not_hung() {
        assert_eq!(transfers(|_| None), [0; 0]);
        assert_eq!(transfers(|second| Some(second / 3)), [0; 0]);
    }

    #[test]
    fn hung_disk_transfers_leadership_once_a_minute() {
        assert_eq!(transfers(|_| Some(7)), [3, 63]);
    }

    #[test]
    fn stalled_commits_transfer_once_in_ten_minutes() {
        let transfers = |state: fn(u64) -> (Option<u64>, Option<u64>)| {
            let mut commits = StalledCommits::default();
            let checks = (0..1_000)
                .map(|second| (second, Instant::START + Duration::from_secs(second), state(second)));
            let transfers =
                checks.filter(|(_, now, (progress, write))| commits.check(*now, *progress, *write));
            transfers.map(|(second, ..)| second).collect::<Vec<u64>>()
        };
        assert_eq!(transfers(|_| (Some(7), None)), [29, 629]);
        assert_eq!(transfers(|_| (None, None)), [0; 0], "the leader is idle");
        assert_eq!(transfers(|second| (Some(second / 29), None)), [0; 0], "a follower catches up");
        assert_eq!(transfers(|_| (Some(7), Some(3))), [0; 0], "all disks are slow");
    }

    /// Runs one check, during which the process stalls `stalls` times.
    async fn check(starvation: &mut Starvation, clock: &Clock, last_index: u64, stalls: u32) -> bool {
        let stall = async {
            for _ in 0..stalls {
                advance(HEARTBEAT).await;
                yield_now().await;
            }
        };
        tokio::join!(starvation.check(clock, last_index, HEARTBEAT), stall).0
    }

    #[tokio::test(start_paused = true)]
    async fn starved_leader_transfers_once_an_hour() {
        let starvation = &mut Starvation::default();
        let clock = &Clock::start();
        assert!(
            !check(starvation, clock, 1, TEST_SLEEPS - 1).await,
            "the stalls ended before the last sleep"
        );
        assert!(!check(starvation, clock, 1, TEST_SLEEPS).await, "the log has not grown");
        assert!(check(starvation, clock, 2, TEST_SLEEPS).await);
        assert!(!check(starvation, clock, 3, TEST_SLEEPS).await, "the last transfer was too recent");
        advance(STARVATION_COOLDOWN).await;
        assert!(check(starvation, clock, 4, TEST_SLEEPS).await);
    }
}
