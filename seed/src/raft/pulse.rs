//! The leader's watchdog, which checks its core, its disk and its share of CPU time.
//!
//! Raft runs on its own thread, so its heartbeats would keep a leader in office that can no longer decide anything.

use std::pin::pin;
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::clock::Clock;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, timeout};

use super::consensus::{Consensus, Notice};
use super::hung_disk::HungDisk;
use super::starvation::Starvation;
use super::store::Store;

/// The interval between checks, unless two heartbeats take longer. The value is not measured.
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// The core's time to answer, as a number of consecutive waits and the length of each. The total should exceed the
/// core's longest step, but is not measured. A pause of the whole process uses up only one wait.
const CORE_WAITS: (usize, Duration) = (10, Duration::from_millis(50));

/// If the core is late twice within this time, its allowance doubles, up to `WAIT_MULTIPLIER_MAX` times. Otherwise a
/// load that keeps every seed busy would pass leadership around.
const MULTIPLIER_RESET_AFTER: Duration = Duration::from_secs(60);
const WAIT_MULTIPLIER_MAX: usize = 8;

/// Transfers leadership whenever the core or the disk stalls, or the process is starved of CPU. Runs until Raft stops.
pub(super) async fn watch(
    consensus: Consensus,
    store: Store,
    heartbeat: Duration,
    notices: mpsc::Sender<Notice>,
) {
    let clock = Clock::start();
    let mut multiplier = 1;
    let mut late_at = None::<Instant>;
    let mut checks = interval(CHECK_INTERVAL.max(2 * heartbeat));
    let mut disk = HungDisk::default();
    let mut starvation = Starvation::default();
    // Checks then count from the election, as heartbeats do, so that one wake-up serves both.
    checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !notices.is_closed() && consensus.wait_for_role(true).await {
        checks.tick().await;
        if disk.check(clock.now(), store.first_unwritten_commit()) && consensus.leads() {
            tracing::warn!("the leader's disk is stalled; transferring leadership");
            consensus.transfer_leadership(u64::MAX).await;
        }
        let answered = async {
            let (pulse, response) = oneshot::channel();
            // The send is inside the timeout, because a stalled core leaves the queue full.
            notices.send(Notice::Watchdog(pulse)).await.ok()?;
            response.await.ok()
        };
        if !responds_in_time(answered, CORE_WAITS.0 * multiplier).await && consensus.leads() {
            let is_repeat =
                late_at.replace(clock.now()).is_some_and(|at| clock.now().since(at) < MULTIPLIER_RESET_AFTER);
            multiplier = if is_repeat { (multiplier * 2).min(WAIT_MULTIPLIER_MAX) } else { 1 };
            tracing::warn!("the leader is too busy to process requests; transferring leadership");
            // Accept a target with any lag, because this seed makes no progress.
            consensus.transfer_leadership(u64::MAX).await;
        }
        if starvation.check(&clock, store.last_index(), heartbeat).await && consensus.leads() {
            tracing::warn!("the leader is starved of CPU; transferring leadership");
            consensus.transfer_leadership(u64::MAX).await;
        }
    }
}

async fn responds_in_time(answered: impl Future, waits: usize) -> bool {
    let mut answered = pin!(answered);
    for _ in 0..waits {
        if timeout(CORE_WAITS.1, &mut answered).await.is_ok() {
            return true;
        }
    }
    false
}
