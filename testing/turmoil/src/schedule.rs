//! Generates a run's cluster and fault schedule from its number.

use std::fmt;
use std::time::Duration;

use coterie_common::wire::message::SeedChange;
use rand::rngs::ChaCha8Rng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use coterie_simulator::model::host::Host;
use coterie_simulator::plan::fault::SPARE_SEEDS;

/// The earliest time of a fault. The cluster has usually bootstrapped by then.
const FAULTS_FROM_MS: u64 = 3_000;

/// One scheduled action on the hosts. Its `Debug` output is part of the run's digest.
#[derive(Clone, Debug)]
pub(super) enum Act {
    /// Kills a node as `kill -9` does. A seed is killed between two disk operations.
    Kill(Host),
    /// Cuts a seed's power between two disk operations. Unsynced data may be lost, and no connection is closed.
    CutPower(Host),
    /// Makes a peer leave.
    Leave(Host),
    /// Starts a node, unless it is running.
    Start(Host),
    /// Holds all messages between these hosts and the others until the given time in milliseconds.
    Hold(Vec<Host>, u64),
    /// Holds all messages between two sides: the leader and all peers on one, and the other seeds on the other. The
    /// leader gets requests but cannot commit.
    HoldBehindLeader(u64),
    /// Sets the maximum latency to and from a host.
    Slow(Host, Duration),
    /// Fills a seed's disk (`true`), or frees it (`false`).
    FillDisk(Host, bool),
    /// Makes a seed's disk return errors (`true`), or repairs it (`false`).
    BreakDisk(Host, bool),
    /// Kills a seed and replaces its disk with an empty one.
    ReplaceDisk(Host),
    /// Has the operator change the seed set.
    Change(SeedChange),
}

impl Act {
    /// Returns the number of hosts that the action affects.
    pub(super) fn hosts(&self) -> usize {
        match self {
            Act::Hold(side, _) => side.len(),
            _ => 1,
        }
    }
}

/// The kinds of fault. Each schedule uses one to five of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    KillSeed,
    KillAllSeeds,
    CutPower,
    KillPeer,
    LeavePeer,
    Churn,
    Hold,
    HoldBehindLeader,
    Slow,
    FillDisk,
    BreakDisk,
    ReplaceDisk,
    AddSeed,
    RemoveSeed,
    ReplaceSeed,
}

/// All kinds of fault.
const KINDS: [Kind; 15] = [
    Kind::KillSeed,
    Kind::KillAllSeeds,
    Kind::CutPower,
    Kind::KillPeer,
    Kind::LeavePeer,
    Kind::Churn,
    Kind::Hold,
    Kind::HoldBehindLeader,
    Kind::Slow,
    Kind::FillDisk,
    Kind::BreakDisk,
    Kind::ReplaceDisk,
    Kind::AddSeed,
    Kind::RemoveSeed,
    Kind::ReplaceSeed,
];

/// The configuration and the faults of one run.
#[derive(Clone, Debug)]
pub(super) struct Schedule {
    pub(super) number: u64,
    pub(super) seeds: usize,
    pub(super) peers: usize,
    pub(super) max_neighbours: usize,
    pub(super) snapshot_every: u64,
    /// The lease that every peer asks for, or zero if none asks.
    pub(super) lease: Duration,
    /// The maximum latency of a packet.
    pub(super) latency: Duration,
    /// The length of the period with faults.
    pub(super) chaos: Duration,
    pub(super) kinds: Vec<Kind>,
    /// The actions with their times in milliseconds, sorted by time.
    pub(super) acts: Vec<(u64, Act)>,
}

impl Schedule {
    pub(super) fn generate(number: u64) -> Self {
        let rng = &mut ChaCha8Rng::seed_from_u64(number);
        let mut kinds: Vec<Kind> = KINDS.to_vec();
        kinds.shuffle(rng);
        kinds.truncate(rng.random_range(1..=5));
        let mut schedule = Schedule {
            number,
            seeds: *[3, 3, 5].choose(rng).unwrap_or(&3),
            peers: rng.random_range(3..=6),
            max_neighbours: rng.random_range(4..=16),
            // Frequent snapshots make the seeds compact their logs and send snapshots to lagging seeds.
            snapshot_every: *[10, 10, 40, 5_000].choose(rng).unwrap_or(&40),
            lease: generate_lease(number),
            latency: Duration::from_millis(rng.random_range(1..=20)),
            chaos: Duration::from_millis(rng.random_range(12_000..30_000)),
            kinds,
            acts: Vec::new(),
        };
        for _ in 0..rng.random_range(2..12) {
            let at = rng.random_range(FAULTS_FROM_MS..schedule.chaos.as_millis() as u64);
            let duration_ms = rng.random_range(100..7_000);
            if let Some(kind) = schedule.kinds.choose(rng).copied() {
                schedule.add(kind, at, duration_ms, rng);
            }
        }
        schedule.acts.sort_by_key(|(at, _)| *at);
        schedule
    }

    fn add(&mut self, kind: Kind, at: u64, duration_ms: u64, rng: &mut ChaCha8Rng) {
        let end = at + duration_ms;
        let seed = Host::Seed(rng.random_range(0..self.seeds));
        let any_seed = Host::Seed(rng.random_range(0..self.seeds + SPARE_SEEDS));
        let peer = Host::Peer(rng.random_range(0..self.peers));
        let name = |host: Host| host.address().to_string();
        let mut acts = match kind {
            Kind::KillSeed => vec![(at, Act::Kill(any_seed)), (end, Act::Start(any_seed))],
            Kind::KillAllSeeds => {
                let all = (0..self.seeds + SPARE_SEEDS).map(Host::Seed);
                all.flat_map(|seed| [(at, Act::Kill(seed)), (end, Act::Start(seed))]).collect()
            }
            Kind::CutPower => vec![(at, Act::CutPower(any_seed)), (end, Act::Start(any_seed))],
            Kind::KillPeer if rng.random_ratio(1, 4) => vec![(at, Act::Kill(peer))],
            Kind::KillPeer => vec![(at, Act::Kill(peer)), (end, Act::Start(peer))],
            Kind::LeavePeer => vec![(at, Act::Leave(peer)), (end, Act::Start(peer))],
            Kind::Churn => self.churn(at, end, any_seed, rng),
            Kind::Hold => {
                let peers = (0..self.peers).map(Host::Peer);
                let all: Vec<Host> = (0..self.seeds).map(Host::Seed).chain(peers).collect();
                let size = rng.random_range(1..=all.len() / 2);
                let side: Vec<Host> = all.sample(rng, size).copied().collect();
                vec![(at, Act::Hold(side, end))]
            }
            Kind::HoldBehindLeader => {
                let other = Host::Peer(rng.random_range(0..self.peers));
                hold_behind_leader(at, end, peer, other)
            }
            Kind::Slow => {
                let slow = Duration::from_millis(rng.random_range(20..400));
                vec![(at, Act::Slow(any_seed, slow)), (end, Act::Slow(any_seed, self.latency))]
            }
            Kind::FillDisk => vec![
                (at, Act::FillDisk(any_seed, true)),
                (end, Act::FillDisk(any_seed, false)),
                (end, Act::Start(any_seed)),
            ],
            Kind::BreakDisk => vec![
                (at, Act::BreakDisk(any_seed, true)),
                (end, Act::BreakDisk(any_seed, false)),
                (end, Act::Start(any_seed)),
            ],
            // The cluster cannot recover if two seeds lose entries that they acknowledged.
            Kind::ReplaceDisk if self.acts.iter().any(|(_, act)| matches!(act, Act::ReplaceDisk(_))) => {
                vec![]
            }
            Kind::ReplaceDisk => vec![
                (at, Act::ReplaceDisk(seed)),
                (at + 10, Act::Start(seed)),
                (end, Act::Change(SeedChange::Replace { address: name(seed), force: false })),
            ],
            Kind::AddSeed => vec![(at, Act::Change(SeedChange::Add { address: name(any_seed), key: None }))],
            Kind::RemoveSeed => vec![(at, Act::Change(SeedChange::Remove(name(any_seed))))],
            Kind::ReplaceSeed => {
                let spare = Host::Seed(self.seeds + rng.random_range(0..SPARE_SEEDS));
                let added = Act::Change(SeedChange::Add { address: name(spare), key: None });
                vec![(at, added), (end, Act::Change(SeedChange::Remove(name(any_seed))))]
            }
        };
        self.acts.append(&mut acts);
    }

    /// Keeps restarting peers while a seed is down, so that the log grows.
    fn churn(&self, at: u64, end: u64, away: Host, rng: &mut ChaCha8Rng) -> Vec<(u64, Act)> {
        (at..end)
            .step_by(400)
            .map(|at| (at, Host::Peer(rng.random_range(0..self.peers))))
            .flat_map(|(at, peer)| [(at, Act::Kill(peer)), (at + 200, Act::Start(peer))])
            .chain([(at, Act::Kill(away)), (end, Act::Start(away))])
            .collect()
    }
}

/// Restarts one peer and makes another leave while the leader cannot commit.
fn hold_behind_leader(at: u64, end: u64, dies: Host, leaves: Host) -> Vec<(u64, Act)> {
    vec![
        (at, Act::HoldBehindLeader(end)),
        (at + 5, Act::Leave(leaves)),
        (at + 5, Act::Kill(dies)),
        (at + 50, Act::Start(dies)),
        (end, Act::Start(leaves)),
    ]
}

/// Returns a lease duration for half of the runs. It uses its own RNG, so that it does not affect the rest of the
/// schedule.
fn generate_lease(number: u64) -> Duration {
    let rng = &mut ChaCha8Rng::seed_from_u64(number.rotate_left(32) ^ 1);
    if rng.random_bool(0.5) { Duration::from_millis(rng.random_range(300..5_000)) } else { Duration::ZERO }
}

impl fmt::Display for Schedule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Schedule { seeds, peers, max_neighbours, snapshot_every, lease, latency, chaos, kinds, .. } =
            self;
        writeln!(
            f,
            "{seeds} seeds, {peers} peers, {max_neighbours} neighbours, a snapshot every {snapshot_every} \
             entries, leases of {lease:?}, latency up to {latency:?}, faults for {chaos:?}: {kinds:?}"
        )?;
        self.acts.iter().try_for_each(|(at, act)| writeln!(f, "{at:>8} ms {act:?}"))
    }
}
