//! Presets of timeouts and ping intervals for different networks.

use std::time::Duration;

use crate::base::knob::Knob;
use crate::detection::timeouts::{self, Timeouts};

/// The default idle time before a link is pinged. A shorter one finds a hung peer sooner, with more traffic.
const PING_INTERVAL: Knob<Duration> = Knob::new("PING_INTERVAL", Duration::from_millis(950));

/// The default number of consecutive missed pings that start a suspicion. It tolerates a lost ping and a lost retry.
const PING_MISSES: Knob<u32> = Knob::new("PING_MISSES", 3);

/// A preset of failure-detection timeouts for a kind of network, as `--network` selects it.
///
/// All nodes of a cluster should use the same preset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub enum NetworkKind {
    /// Round trips up to 400 ms: 800 ms failure timeout
    #[default]
    Default,
    /// Hosts in one data centre: removes a paused member in about 300 ms, with about 9 times the ping traffic
    Lan,
    /// Distant hosts with packet loss or jitter: 4 s failure timeout
    Wan,
}

impl NetworkKind {
    /// Returns the failure-detection timeouts of this preset.
    pub fn patience(self) -> Timeouts {
        match self {
            NetworkKind::Default => Timeouts::default(),
            // 150 ms is an estimate: several times the response time of a busy host. A peer that sees packet loss or
            // runs late falls back to the default timeout. Seeds do not measure loss, but at 2% loss their eight
            // connections per probe are enough.
            NetworkKind::Lan => Timeouts::default().when_healthy(Duration::from_millis(150)),
            // The Raft heartbeat interval scales too, to 500 ms.
            NetworkKind::Wan => Timeouts::new(timeouts::DEFAULT * 5),
        }
    }

    /// Returns how long a link may be idle before it is pinged.
    pub fn ping_interval(self) -> Duration {
        match self {
            NetworkKind::Default | NetworkKind::Wan => PING_INTERVAL.get(),
            NetworkKind::Lan => Duration::from_millis(100),
        }
    }

    /// Returns the number of consecutive missed pings that start a suspicion.
    pub fn ping_misses(self) -> u32 {
        match self {
            NetworkKind::Default | NetworkKind::Wan => PING_MISSES.get(),
            NetworkKind::Lan => 2,
        }
    }
}
