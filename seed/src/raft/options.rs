//! Raft's timeouts and snapshot interval.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::Timeouts;
use openraft::{Config, SnapshotPolicy};

/// The Raft settings of a seed.
#[derive(Clone, Debug)]
pub struct Options {
    /// The interval between heartbeats.
    pub heartbeat: Duration,
    /// The minimum and maximum election timeout. After a leader's last message, a follower rejects votes for the
    /// maximum. It then waits a random time in this range before it starts an election. Both waits grow with the
    /// measured round trip.
    pub election: (Duration, Duration),
    /// The number of entries between two snapshots. Large entries cause a snapshot sooner.
    pub snapshot_every: u64,
}

/// The length of openraft's lease, in maximum election timeouts.
const LEASE_TIMEOUTS: u32 = 12;

/// The default heartbeat interval. Half the interval would not find a silent leader sooner, and would double an idle
/// seed's work.
pub const HEARTBEAT: Duration = Duration::from_millis(100);

impl Options {
    /// Derives the settings from a heartbeat interval. A near follower starts an election after the leader has been
    /// silent for about 4 to 5.5 intervals.
    pub fn new(heartbeat: Duration) -> Self {
        Options { heartbeat, election: (heartbeat * 3 / 2, heartbeat * 11 / 4), snapshot_every: 5_000 }
    }

    /// Scales the heartbeat interval with the failure timeout, but never below the default.
    pub fn from_timeouts(timeouts: Timeouts) -> Self {
        Options::new(timeouts.scale(HEARTBEAT).max(HEARTBEAT))
    }

    /// Returns openraft's leader lease, 3.3 s by default. A leader accepts entries only while a quorum has acknowledged
    /// a message that is younger than this. That message can be two round trips old.
    pub(super) fn lease(&self) -> Duration {
        self.election.1 * LEASE_TIMEOUTS
    }

    /// Converts the settings to openraft's configuration.
    pub(super) fn config(&self) -> io::Result<Arc<Config>> {
        let millis = |time: Duration| time.as_millis() as u64;
        let config = Config {
            cluster_name: "coterie".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election.0 * LEASE_TIMEOUTS),
            election_timeout_max: millis(self.lease()),
            enable_pre_vote: Some(true),
            enable_leader_restore: Some(false),
            install_snapshot_timeout: 30_000,
            snapshot_policy: SnapshotPolicy::LogsSinceLast(self.snapshot_every),
            max_in_snapshot_log_to_keep: 1_000.min(self.snapshot_every),
            purge_batch_size: 256.min(self.snapshot_every),
            ..Config::default()
        };
        Ok(Arc::new(config.validate().map_err(io::Error::other)?))
    }
}

impl Default for Options {
    fn default() -> Self {
        Options::new(HEARTBEAT)
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::detection::timeouts::RANGE;

    use super::*;

    /// openraft rejects inconsistent timeouts, and the seed would then fail to start.
    #[test]
    fn every_failure_timeout_gives_valid_config() {
        for timeouts in [*RANGE.start(), Duration::from_secs(3), *RANGE.end()] {
            let config = Options::from_timeouts(Timeouts::new(timeouts)).config();
            assert!(config.is_ok(), "{timeouts:?}: {config:?}");
        }
        assert!((20..=100).all(|ms| Options::new(Duration::from_millis(ms)).config().is_ok()));
    }
}
