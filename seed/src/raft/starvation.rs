//! Whether a leader hardly gets a turn on a processor, as under a quota that it has used up.
//!
//! Its heartbeats still get through, so nobody votes it out, and each decision waits for its next turn. A thread that
//! sleeps is woken in time even on a busy machine. So a few short naps tell one from the other.
//!
//! Not found: a quota of more than some 15 % of a core, or any where heartbeats are 170 ms apart or more. There the
//! wait is short beside what an election costs.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::clock::Clock;
use tokio::time::sleep;

/// Longer than the turn of a process that has a tenth of a core: Linux grants its quota anew every 100 ms.
const NAP: Duration = Duration::from_millis(15);

/// So many in a row have to be overslept. One or two are a standstill that is over.
const NAPS: u32 = 4;

/// For so long after a seed has handed over it does not again: where all have the same quota, the lead goes round once
/// and then stays. A guess.
const AGAIN_AFTER: Duration = Duration::from_secs(3_600);

/// What was seen of this seed's turns while it led.
#[derive(Debug, Default)]
pub(super) struct Starvation {
    last_index: u64,
    rests_until: Instant,
}

impl Starvation {
    /// Whether another seed is to lead: the log has grown to `last_index`, and each nap takes most of a `heartbeat`.
    /// Where nothing is decided nobody waits, and no wake is spent on the question.
    pub(super) async fn look(&mut self, clock: &Clock, last_index: u64, heartbeat: Duration) -> bool {
        if std::mem::replace(&mut self.last_index, last_index) == last_index || clock.now() < self.rests_until
        {
            return false;
        }
        for _ in 0..NAPS {
            let overslept = clock.now() + NAP + heartbeat / 2;
            sleep(NAP).await;
            if clock.now() < overslept {
                return false;
            }
        }
        self.rests_until = clock.now() + AGAIN_AFTER;
        true
    }
}

#[cfg(test)]
mod tests {
    use tokio::task::yield_now;
    use tokio::time::advance;

    use super::*;
    use crate::raft::options::HEARTBEAT;

    /// One look, during which the process stands still so many times.
    async fn look(starvation: &mut Starvation, clock: &Clock, last_index: u64, standstills: u32) -> bool {
        let stand_still = async {
            for _ in 0..standstills {
                advance(HEARTBEAT).await;
                yield_now().await;
            }
        };
        tokio::join!(starvation.look(clock, last_index, HEARTBEAT), stand_still).0
    }

    #[tokio::test(start_paused = true)]
    async fn a_leader_with_work_that_oversleeps_each_time_hands_over_once_an_hour() {
        let starvation = &mut Starvation::default();
        let clock = &Clock::start();
        assert!(!look(starvation, clock, 1, NAPS - 1).await, "it was over");
        assert!(!look(starvation, clock, 1, NAPS).await, "nothing was to be decided");
        assert!(look(starvation, clock, 2, NAPS).await);
        assert!(!look(starvation, clock, 3, NAPS).await, "it has just handed over");
        advance(AGAIN_AFTER).await;
        assert!(look(starvation, clock, 4, NAPS).await);
    }
}
