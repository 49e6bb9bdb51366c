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
    /// maximum. It then waits a random time in this range before it starts an election.
    pub election: (Duration, Duration),
    /// The number of entries between two snapshots. Large entries cause a snapshot sooner.
    pub snapshot_every: u64,
}

/// The default heartbeat interval. It suits seeds up to a few thousand kilometres apart. Half the interval would not
/// find a silent leader sooner, and would double an idle seed's work.
pub const HEARTBEAT: Duration = Duration::from_millis(100);

impl Options {
    /// Derives the settings from a heartbeat interval. A quorum must answer each heartbeat within one interval. A
    /// follower starts an election after the leader has been silent for about 4 to 5.5 intervals.
    pub fn new(heartbeat: Duration) -> Self {
        Options { heartbeat, election: (heartbeat * 3 / 2, heartbeat * 11 / 4), snapshot_every: 5_000 }
    }

    /// Scales the heartbeat interval with the failure timeout, but never below the default.
    pub fn from_timeouts(timeouts: Timeouts) -> Self {
        Options::new(timeouts.scale(HEARTBEAT).max(HEARTBEAT))
    }

    /// Converts the settings to openraft's configuration.
    pub(super) fn config(&self) -> io::Result<Arc<Config>> {
        let millis = |time: Duration| time.as_millis() as u64;
        let config = Config {
            cluster_name: "coterie".to_owned(),
            heartbeat_interval: millis(self.heartbeat),
            election_timeout_min: millis(self.election.0),
            election_timeout_max: millis(self.election.1),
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
    use coterie_common::timeouts::RANGE;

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
