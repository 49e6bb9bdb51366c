//! What kind of network a cluster lives on: one word for the times that follow from it.

use std::time::Duration;

use crate::knob::Knob;
use crate::patience::{self, Patience};

/// Quiet on a link before it is pinged, usually. So an idle peer sends less than 700 bytes a second.
const PING_INTERVAL: Knob<Duration> = Knob::new("ping_interval", Duration::from_millis(950));

/// Pings in a row, usually. One may be lost, and its repetition.
const PING_MISSES: Knob<u32> = Knob::new("ping_misses", 3);

/// The value of `--network`. All nodes of a cluster say the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub enum NetworkKind {
    /// Hosts within some thousand kilometres
    #[default]
    Default,
    /// One building: who stands still for 300 ms is removed, for nine times as many pings
    Lan,
    /// Any two continents: each round trip may take 200 ms, and some packets are lost
    Wan,
}

impl NetworkKind {
    /// How long silence is borne there.
    pub fn patience(self) -> Patience {
        match self {
            NetworkKind::Default => Patience::default(),
            // Several times what a busy host needs for an answer (a guess). Peers that lose packets, or are late, wait
            // the usual time. Seeds measure no loss: where one packet in fifty is lost, eight connections are enough.
            NetworkKind::Lan => Patience::default().while_well(Duration::from_millis(150)),
            // Heartbeats follow it: one in half a second, and a majority has to answer each before the next.
            NetworkKind::Wan => Patience::new(patience::DEFAULT * 5),
        }
    }

    /// Quiet on a link before it is pinged.
    pub fn ping_interval(self) -> Duration {
        match self {
            NetworkKind::Default | NetworkKind::Wan => PING_INTERVAL.get(),
            NetworkKind::Lan => Duration::from_millis(100),
        }
    }

    /// Pings in a row that go unanswered before a suspicion.
    pub fn ping_misses(self) -> u32 {
        match self {
            NetworkKind::Default | NetworkKind::Wan => PING_MISSES.get(),
            NetworkKind::Lan => 2,
        }
    }
}
