//! The times and sizes of the log.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::Patience;
use openraft::{Config, SnapshotPolicy};

/// Timings of the log.
#[derive(Clone, Debug)]
pub struct Options {
    /// Between heartbeats.
    pub heartbeat: Duration,
    /// Nobody votes against a leader that was heard within the second of these times. After it another seed stands for
    /// election, at a time drawn between them.
    pub election: (Duration, Duration),
    /// Entries between two snapshots.
    pub snapshot_every: u64,
}

/// Time between heartbeats, where nothing else is said. It is enough for seeds within some thousand kilometres. Half of
/// it finds a silent leader no sooner, and a quiet seed would work twice as much.
pub const HEARTBEAT: Duration = Duration::from_millis(100);

impl Options {
    /// With this time between heartbeats. A majority must answer each of them within it. When a leader has been silent
    /// for four to five and a half times as long, another seed stands for election: nobody votes before the longer of
    /// the two times here is over, and who stands waits for a time between them after that.
    pub fn new(heartbeat: Duration) -> Self {
        Options { heartbeat, election: (heartbeat * 3 / 2, heartbeat * 11 / 4), snapshot_every: 5_000 }
    }

    /// For a cluster that is so patient: its network is slower than most, and never quicker.
    pub fn of(patience: Patience) -> Self {
        Options::new(patience.scale(HEARTBEAT).max(HEARTBEAT))
    }

    /// As openraft wants them.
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
    use coterie_common::patience::RANGE;

    use super::*;

    /// openraft refuses times that do not fit each other, and then no log begins.
    #[test]
    fn a_log_begins_with_whatever_patience_may_be_said() {
        for patience in [*RANGE.start(), Duration::from_secs(3), *RANGE.end()] {
            let config = Options::of(Patience::new(patience)).config();
            assert!(config.is_ok(), "{patience:?}: {config:?}");
        }
        assert!((20..=100).all(|ms| Options::new(Duration::from_millis(ms)).config().is_ok()));
    }
}
