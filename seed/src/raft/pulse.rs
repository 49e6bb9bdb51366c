//! Feels the pulse of the core, and of the disk, while this seed leads.
//!
//! The log has a thread of its own, whose heartbeats would keep in office a leader that decides nothing any more.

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

/// Between two questions (a guess); two heartbeats, where that is longer.
const EVERY: Duration = Duration::from_millis(200);

/// So many times, one after the other, the core has for its answer: longer than it ever works at one thing (a guess).
/// Where the whole process stood still, that is one of them.
const TIMES: (usize, Duration) = (10, Duration::from_millis(50));

/// Where a core was late twice within this time, it has twice as long, up to eight times: what keeps all seeds busy is
/// not to move the leadership around.
const CALM_AFTER: Duration = Duration::from_secs(60);
const LENIENT_MOST: usize = 8;

/// Hands over whenever the core or the disk does not answer, or the process is starved, until the log ends.
pub(super) async fn watch(
    consensus: Consensus,
    store: Store,
    heartbeat: Duration,
    notices: mpsc::Sender<Notice>,
) {
    let clock = Clock::start();
    let mut lenient = 1;
    let mut late_at = None::<Instant>;
    let mut looks = interval(EVERY.max(2 * heartbeat));
    let mut disk = HungDisk::default();
    let mut starvation = Starvation::default();
    // So they are counted from the election, as heartbeats are, and one wake serves both.
    looks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    while !notices.is_closed() && consensus.until(true).await {
        looks.tick().await;
        if disk.look(clock.now(), store.first_unwritten_commit()) && consensus.leads() {
            tracing::warn!("the leader's disk is stalled; transferring leadership");
            consensus.hand_over(u64::MAX).await;
        }
        let answered = async {
            let (pulse, felt) = oneshot::channel();
            // There may be no room left among what the core should have taken.
            notices.send(Notice::Pulse(pulse)).await.ok()?;
            felt.await.ok()
        };
        if !answers(answered, TIMES.0 * lenient).await && consensus.leads() {
            let is_again = late_at.replace(clock.now()).is_some_and(|at| clock.now().since(at) < CALM_AFTER);
            lenient = if is_again { (lenient * 2).min(LENIENT_MOST) } else { 1 };
            tracing::warn!("the leader is too busy to process requests; transferring leadership");
            // However much that one has of the log: nothing is decided here.
            consensus.hand_over(u64::MAX).await;
        }
        if starvation.look(&clock, store.last_index(), heartbeat).await && consensus.leads() {
            tracing::warn!("the leader is starved of CPU; transferring leadership");
            consensus.hand_over(u64::MAX).await;
        }
    }
}

async fn answers(answered: impl Future, times: usize) -> bool {
    let mut answered = pin!(answered);
    for _ in 0..times {
        if timeout(TIMES.1, &mut answered).await.is_ok() {
            return true;
        }
    }
    false
}
