//! Detects that the leader is starved of CPU, for example by an exhausted cgroup quota.
//!
//! Such a leader still sends heartbeats, so it stays in office, but every decision waits for its next time slice. A
//! machine that is merely busy still wakes a sleeping thread on time. A few short sleeps therefore distinguish the two.
//!
//! The check misses quotas above about 15% of a core, and any quota if heartbeats are at least 170 ms apart. In those
//! cases the delay is small compared with the cost of an election.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::clock::Clock;
use tokio::time::sleep;

/// The length of one test sleep. It exceeds the time slice of a process with a tenth of a core, because Linux refills
/// quotas every 100 ms.
const TEST_SLEEP: Duration = Duration::from_millis(15);

/// The number of consecutive sleeps that must overrun. One or two indicate only a pause that has ended.
const TEST_SLEEPS: u32 = 4;

/// The minimum time between two leadership transfers. If all seeds have the same quota, leadership goes round once and
/// then stays. The value is not measured.
const TRANSFER_COOLDOWN: Duration = Duration::from_secs(3_600);

/// A detector for CPU starvation on the leader.
#[derive(Debug, Default)]
pub(super) struct Starvation {
    last_index: u64,
    cooldown_until: Instant,
}

impl Starvation {
    /// Returns whether to transfer leadership: the log has grown since the last check, and every test sleep overruns by
    /// half a `heartbeat`. An idle leader skips the test, because it delays no decision.
    pub(super) async fn check(&mut self, clock: &Clock, last_index: u64, heartbeat: Duration) -> bool {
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
        self.cooldown_until = clock.now() + TRANSFER_COOLDOWN;
        true
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::yield_now;
    use tokio::time::advance;

    use super::*;
    use crate::raft::options::HEARTBEAT;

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
        advance(TRANSFER_COOLDOWN).await;
        assert!(check(starvation, clock, 4, TEST_SLEEPS).await);
    }
}
