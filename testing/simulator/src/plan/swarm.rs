//! The randomly generated options of a run.
//!
//! This is swarm testing. In a run with every kind of fault, some faults mask the effects of others. So each run omits
//! most kinds and has many faults of the remaining ones.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use coterie_common::Version;
use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::detection::presets::NetworkKind;
use coterie_peer::core::OverlayKind;
use rand::seq::IndexedRandom;
use rand::{Rng, RngExt};
use serde::{Deserialize, Serialize};

use super::exits::WitnessPlan;
use super::knobs::KnobFactors;
use super::teams::Team;
use crate::model::host::Host;
use crate::model::latency::Latency;
use crate::model::machine::CpuModel;

/// A kind of fault that a run can enable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs, reason = "`Fault` documents the corresponding variants")]
pub enum FaultKind {
    KillPeer,
    PowerOffPeer,
    StartPeer,
    PausePeer,
    LeavePeer,
    SlowPeer,
    CutPeers,
    CutSeeds,
    CutPeerFromSeed,
    Partition,
    DropInbound,
    DropOutbound,
    PacketLoss,
    PacketLossAt,
    Heal,
    KillSeed,
    PowerOffSeed,
    StartSeed,
    PauseSeed,
    KillAllSeeds,
    WipeSeed,
    CopyDirectory,
    UseForeignDirectory,
    AddSeed,
    RemoveSeed,
    ReplaceSeed,
    DeposeLeader,
    Broadcast,
    SetTags,
}

impl FaultKind {
    /// All kinds of faults.
    pub const ALL: [FaultKind; 29] = [
        FaultKind::KillPeer,
        FaultKind::PowerOffPeer,
        FaultKind::StartPeer,
        FaultKind::PausePeer,
        FaultKind::LeavePeer,
        FaultKind::SlowPeer,
        FaultKind::CutPeers,
        FaultKind::CutSeeds,
        FaultKind::CutPeerFromSeed,
        FaultKind::Partition,
        FaultKind::DropInbound,
        FaultKind::DropOutbound,
        FaultKind::PacketLoss,
        FaultKind::PacketLossAt,
        FaultKind::Heal,
        FaultKind::KillSeed,
        FaultKind::PowerOffSeed,
        FaultKind::StartSeed,
        FaultKind::PauseSeed,
        FaultKind::KillAllSeeds,
        FaultKind::WipeSeed,
        FaultKind::CopyDirectory,
        FaultKind::UseForeignDirectory,
        FaultKind::AddSeed,
        FaultKind::RemoveSeed,
        FaultKind::ReplaceSeed,
        FaultKind::DeposeLeader,
        FaultKind::Broadcast,
        FaultKind::SetTags,
    ];
}

/// The default period within which all seeds start.
const SEEDS_WITHIN: Duration = Duration::from_millis(300);

/// The default time until an operator upgrades a seed that is too old for its cluster.
const OUTDATED_FOR: Duration = Duration::from_secs(2);

/// The share of runs whose seeds have `--lease`.
const HAS_LEASES: f64 = 0.3;

/// The kinds that are sampled after all other options, so that the plans that tests name by RNG seed do not change.
const SAMPLED_LAST: [FaultKind; 3] =
    [FaultKind::CopyDirectory, FaultKind::UseForeignDirectory, FaultKind::SetTags];

/// The options of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Swarm {
    /// The initial number of seeds.
    pub seeds: usize,
    /// The number of peers.
    pub peers: usize,
    /// The duration of fault injection.
    pub chaos: Duration,
    /// The period within which all peers start.
    pub start_within: Duration,
    /// The period within which all seeds start. The cluster bootstraps when the last one is up.
    pub seeds_within: Duration,
    /// The one-way network latency.
    pub latency: Latency,
    /// The network profile that sets the nodes' timeouts.
    #[serde(with = "super::file::NetworkKindName")]
    pub network: NetworkKind,
    /// The latency of a seed's disk writes.
    pub disk: Latency,
    /// The maximum clock drift, in parts per million.
    pub drift_ppm: i64,
    /// How peers choose neighbours.
    #[serde(with = "super::file::OverlayKindName")]
    pub overlay: OverlayKind,
    /// The maximum number of links per peer.
    pub max_neighbours: usize,
    /// The number of entries by which a seed may lag before it receives a snapshot.
    pub snapshot_lag: usize,
    /// One in this many proposals fails, as it would at a new leader. 0 means that none fails.
    pub proposal_fails_one_in: u32,
    /// The enabled kinds of faults, with their weights.
    #[serde(skip)]
    pub kinds: Vec<(FaultKind, u32)>,
    /// The number of faults to generate, not counting follow-up faults.
    #[serde(skip)]
    pub faults: usize,
    /// Whether each knob (a tunable constant of the cores) gets a random value.
    pub has_random_knobs: bool,
    /// The factors of the random knobs. A plan file of release 0.4.0 has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub knobs: Option<KnobFactors>,
    /// Whether seeds behave as if each had thousands of sessions.
    pub is_crowded: bool,
    /// Whether peers cache only a few broadcasts, and some broadcasts are large.
    #[serde(default)]
    pub has_heavy_gossip: bool,
    /// The parameters of CPU contention. With `None`, steps take no time.
    pub cpu_model: Option<CpuModel>,
    /// Whether the cluster is secure. If so, one seed and one peer are Byzantine.
    pub is_secure: bool,
    /// The seeds' `--lease`, or zero if they lack that option. With it, the peers ask for a lease as they join.
    pub lease: Duration,
    /// The peers that differ from that rule, each with its own `--lease`. One without it asks when it first needs a lease.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub own_leases: BTreeMap<usize, Option<Duration>>,
    /// Whether the seeds keep their default pause tolerance. Otherwise it is zero, as in the demo.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_default_tolerance: bool,
    /// The highest version of each host that starts with an old program. The others support the latest version.
    pub old_programs: BTreeMap<Host, Version>,
    /// Whether the log begins below the oldest version, as that of an earlier release does. The first leader must raise it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_outdated_log: bool,
    /// The time until an operator upgrades a seed that is too old for its cluster.
    pub outdated_for: Duration,
    /// The groups of peers that join with a scoped token. They need a secure cluster of the latest version.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub teams: Vec<Team>,
    /// The pause tolerance of each peer that has one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pause_tolerances: BTreeMap<usize, Duration>,
    /// The witness of each peer that has one.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub witnesses: BTreeMap<usize, WitnessPlan>,
    /// The programs of each peer that has some.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub programs: BTreeMap<usize, super::programs::Programs>,
    /// Whether a peer that starts gets the last complete view of an earlier process, as from `--state-dir`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub saves_views: bool,
}

/// The knob multipliers that make 30 sessions behave like 10,000, and make seeds keep only a few changes.
pub const CROWDED: &[(&str, f64)] = &[("PINGS_PER_SECOND", 0.0045), ("CHANGES_KEPT", 0.0004)];

/// The knob multiplier that makes a peer cache eight broadcasts.
pub(super) const SMALL_CACHE: (&str, f64) = ("RUMORS_MAX", 0.0004);

impl Swarm {
    /// Returns the knobs that these options set, each with its multiplier.
    pub(crate) fn forced_knobs(&self) -> &'static [(&'static str, f64)] {
        match (self.is_crowded, self.has_heavy_gossip) {
            (false, false) => &[],
            (false, true) => &[SMALL_CACHE],
            (true, false) => CROWDED,
            (true, true) => const { &[CROWDED[0], CROWDED[1], SMALL_CACHE] },
        }
    }

    /// Generates random options, with 3 to 5 seeds and 5 to 30 peers.
    pub fn generate(rng: &mut impl Rng) -> Self {
        let sampled_first = FaultKind::ALL.into_iter().filter(|kind| !SAMPLED_LAST.contains(kind));
        let kinds = sampled_first.filter(|_| rng.random_bool(0.4)).collect::<Vec<_>>();
        let kinds = if kinds.is_empty() { vec![FaultKind::KillPeer, FaultKind::Heal] } else { kinds };
        let millis = |rng: &mut _, range| Duration::from_millis(RngExt::random_range(rng, range));
        let mut swarm = Swarm {
            seeds: rng.random_range(3..=5),
            peers: rng.random_range(5..=30),
            chaos: millis(rng, 10_000..45_000),
            start_within: millis(rng, 0..5_000),
            seeds_within: SEEDS_WITHIN,
            latency: Latency::generate(rng),
            network: NetworkKind::Default,
            disk: match rng.random_range(0..3) {
                0 => Latency::Uniform(Duration::from_micros(80), Duration::from_micros(400)),
                1 => Latency::Spikes(Duration::from_micros(150), Duration::from_millis(16)),
                _ => Latency::Tail(Duration::from_micros(500), Duration::from_millis(8)),
            },
            drift_ppm: *[0, 50, 1_000, 20_000].choose(rng).unwrap_or(&0),
            overlay: *[OverlayKind::Pareto, OverlayKind::Zipf, OverlayKind::Random]
                .choose(rng)
                .unwrap_or(&OverlayKind::Pareto),
            max_neighbours: *[4, 16].choose(rng).unwrap_or(&16),
            snapshot_lag: *[5, 50, 5_000].choose(rng).unwrap_or(&5_000),
            proposal_fails_one_in: *[0, 3, 50].choose(rng).unwrap_or(&0),
            kinds: kinds.into_iter().map(|kind| (kind, rng.random_range(1..=8))).collect(),
            faults: rng.random_range(5..60),
            has_random_knobs: false,
            knobs: None,
            is_crowded: false,
            has_heavy_gossip: false,
            cpu_model: None,
            is_secure: false,
            lease: Duration::ZERO,
            own_leases: BTreeMap::new(),
            has_default_tolerance: false,
            old_programs: BTreeMap::new(),
            has_outdated_log: false,
            outdated_for: OUTDATED_FOR,
            teams: Vec::new(),
            pause_tolerances: BTreeMap::new(),
            witnesses: BTreeMap::new(),
            programs: BTreeMap::new(),
            saves_views: false,
        };
        // Sampled last, so that the plans that tests name by RNG seed do not change.
        let [copy, mistake, set_tags] = SAMPLED_LAST;
        swarm.sample_kind(rng, copy);
        swarm.sample_kind(rng, mistake);
        if rng.random_bool(0.15) {
            swarm.seeds_within = millis(rng, 300..8_000);
        }
        swarm.sample_kind(rng, set_tags);
        swarm
    }

    /// Returns the lease that a peer asks for as it joins.
    pub fn lease_of(&self, peer: usize) -> Option<Duration> {
        self.own_leases.get(&peer).copied().unwrap_or((!self.lease.is_zero()).then_some(*LEASE_RANGE.end()))
    }

    /// Returns whether the cluster may begin below the latest version.
    pub(super) fn may_be_at_old_version(&self) -> bool {
        self.has_outdated_log || self.old_programs.keys().any(|host| matches!(host, Host::Seed(_)))
    }

    /// Decides whether the seeds have `--lease`, and its value.
    pub(super) fn sample_lease(&mut self, rng: &mut impl Rng) {
        if rng.random_bool(HAS_LEASES) {
            self.lease = Duration::from_millis(rng.random_range(200..6_000));
        }
    }

    fn sample_kind(&mut self, rng: &mut impl Rng, kind: FaultKind) {
        if rng.random_bool(0.4) {
            self.kinds.push((kind, rng.random_range(1..=8)));
        }
    }

    /// Returns fixed options without random faults, for callers that supply their own.
    pub fn calm(seeds: usize, peers: usize) -> Self {
        Swarm {
            seeds,
            peers,
            chaos: Duration::from_secs(30),
            start_within: Duration::from_secs(2),
            seeds_within: SEEDS_WITHIN,
            latency: Latency::Uniform(Duration::from_micros(50), Duration::from_millis(3)),
            network: NetworkKind::Default,
            disk: Latency::Spikes(Duration::from_micros(150), Duration::from_millis(16)),
            drift_ppm: 50,
            overlay: OverlayKind::Pareto,
            max_neighbours: 16,
            snapshot_lag: 5_000,
            proposal_fails_one_in: 0,
            kinds: Vec::new(),
            faults: 0,
            has_random_knobs: false,
            knobs: None,
            is_crowded: false,
            has_heavy_gossip: false,
            cpu_model: None,
            is_secure: false,
            lease: Duration::ZERO,
            own_leases: BTreeMap::new(),
            has_default_tolerance: false,
            old_programs: BTreeMap::new(),
            has_outdated_log: false,
            outdated_for: OUTDATED_FOR,
            teams: Vec::new(),
            pause_tolerances: BTreeMap::new(),
            witnesses: BTreeMap::new(),
            programs: BTreeMap::new(),
            saves_views: false,
        }
    }
}

impl fmt::Display for Swarm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kinds: Vec<String> =
            self.kinds.iter().map(|(kind, weight)| format!("{kind:?} x{weight}")).collect();
        write!(
            f,
            "seeds {} peers {} chaos {:?} start_within {:?} seeds_within {:?} latency {:?} network {:?} \
             disk {:?} drift {} ppm overlay {:?} max_neighbours {} snapshot_lag {} refuses one in {} knobs \
             {} crowded {} secure {} lease {:?} old programs {} prices {:?} faults {} of [{}]",
            self.seeds,
            self.peers,
            self.chaos,
            self.start_within,
            self.seeds_within,
            self.latency,
            self.network,
            self.disk,
            self.drift_ppm,
            self.overlay,
            self.max_neighbours,
            self.snapshot_lag,
            self.proposal_fails_one_in,
            if self.has_random_knobs { "random" } else { "default" },
            self.is_crowded,
            self.is_secure,
            self.lease,
            self.old_programs.len(),
            self.cpu_model,
            self.faults,
            kinds.join(", "),
        )
    }
}
