//! The peer's configuration.
//!
//! The shell validates these values once. The core does not check them again.

use std::path::PathBuf;
use std::time::Duration;

use coterie_common::base::limits::RELEASE_WARNING_AFTER;
use coterie_common::detection::presets::NetworkKind;
use coterie_common::{Tags, Timeouts, Timestamp, Token, Version};

/// The strategy by which a peer chooses its neighbours and their number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(feature = "cli", derive(clap::ValueEnum))]
pub enum OverlayKind {
    /// Pareto-distributed neighbour count and preferential attachment (a scale-free overlay).
    Pareto,
    /// Zipf-distributed neighbour count; candidates are ranked by their number of links.
    Zipf,
    /// Uniformly random neighbour count and neighbours, as a baseline.
    Random,
}

/// The parsed options of a peer.
#[derive(Clone, Debug)]
pub struct Config {
    /// The initial seed list. The seeds later send the current list from the Raft log.
    pub seeds: Vec<String>,
    /// The strategy for choosing neighbours.
    pub overlay: OverlayKind,
    /// The maximum number of native links, dialled or accepted. Overlay repairs and JSON members can exceed it.
    pub max_neighbours: usize,
    /// The tags that this peer publishes in the view.
    pub tags: Tags,
    /// The number of demo messages to broadcast. 0 disables them.
    pub messages: u64,
    /// The time between two demo messages.
    pub message_interval: Duration,
    /// Whether a console line that is not a command is broadcast.
    pub broadcasts_console: bool,
    /// How long a link may be idle before it is pinged. Sessions have their own interval.
    pub ping_interval: Duration,
    /// The number of consecutive unanswered pings that starts a suspicion. Must be at least 1.
    pub ping_misses: u32,
    /// The failure-detection timeouts.
    pub patience: Timeouts,
    /// The time from process start within which the peer must first join, or `None` for no limit. A peer that was once
    /// a member retries forever.
    pub join_timeout: Option<Duration>,
    /// How long a leave waits for the application to release its shards. The peer then exits without leaving.
    pub hand_over_timeout: Duration,
    /// How long this member may be silent before the seeds remove it. `None` selects the seeds' default.
    pub pause_tolerance: Option<Duration>,
    /// The longest lease that this member wants from its join on. With `None`, it asks for the seeds' length when it first
    /// needs a lease.
    pub lease: Option<Duration>,
    /// Whether programs can campaign and own shards through this peer.
    pub serves_programs: bool,
    /// The bequest of the previous peer at this address. That peer must have ended before this one's clock has started.
    pub bequest: Option<coterie_common::wire::message::ExitStatement>,
    /// The join token for a secure cluster.
    pub token: Option<Token>,
    /// The file that `token` came from. The peer has its shell read the file again for a renewed token.
    pub token_file: Option<PathBuf>,
    /// Whether the peer signs its broadcasts and drops unsigned ones. True in a secure cluster.
    pub signs: bool,
    /// The highest version that this peer supports.
    pub max_version: Version,
    /// The wall-clock time at [`coterie_common::Instant::START`], for the timestamps in messages.
    pub started: Timestamp,
}

impl Config {
    /// Returns whether the work of this peer can belong to a program, which may outlast it.
    pub(crate) fn has_programs(&self) -> bool {
        self.serves_programs || self.bequest.is_some()
    }

    /// Returns the failure-detection timeouts. Their field keeps its released name.
    pub fn timeouts(&self) -> Timeouts {
        self.patience
    }
}

impl Default for Config {
    fn default() -> Self {
        Config {
            seeds: Vec::new(),
            overlay: OverlayKind::Pareto,
            // About one Pareto sample in 1,000 is larger.
            max_neighbours: 16,
            tags: Tags::new(),
            messages: 0,
            // Slow enough for a person to follow (a guess).
            message_interval: Duration::from_secs(5),
            broadcasts_console: true,
            ping_interval: NetworkKind::Default.ping_interval(),
            ping_misses: NetworkKind::Default.ping_misses(),
            patience: Timeouts::default(),
            join_timeout: None,
            hand_over_timeout: RELEASE_WARNING_AFTER,
            pause_tolerance: None,
            lease: None,
            serves_programs: false,
            bequest: None,
            token: None,
            token_file: None,
            signs: false,
            max_version: Version::LATEST,
            started: Timestamp::default(),
        }
    }
}
