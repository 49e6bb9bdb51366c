//! The faults that a run can inject.

use std::time::Duration;

use coterie_common::Version;
use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use rand::seq::IndexedRandom;
use serde::{Deserialize, Serialize};

use super::swarm::{FaultKind, Swarm};
use super::trigger::Trigger;
use crate::model::host::Host;
use crate::model::machine::CpuModel;
use crate::model::middlebox::{Firewall, Proxy};
use crate::model::site::Uplink;

/// The number of spare hosts on which seeds can be added later.
pub const SPARE_SEEDS: usize = 3;

/// The time of the first [`Trigger`], a temporary overload. By then all peers have joined and the cluster is idle.
const FIRST_TRIGGER: Duration = Duration::from_secs(15);

/// The gap between two triggers. It exceeds the 20 s for draining the backlog plus the 10 s for recovery.
const TRIGGERS_APART: Duration = Duration::from_secs(32);

/// The bit of [`Fault::Advertise`] for maintenance mode.
pub const DRAINING: u8 = 1 << 4;

/// A task of an application that works on the shards of one group.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Worker {
    /// The number of the group.
    pub group: usize,
    /// The number of shards that the worker expects the group to have.
    pub shards: u32,
    /// The time from a request or a loss to the release. Half of the shards take half as long.
    pub release_delay: Duration,
    /// Whether it keeps one shard of each request or loss until fault injection ends.
    pub hangs: bool,
}

/// A fault, a recovery, or an action of an operator or application.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Fault {
    /// A process is killed. Its kernel closes its connections.
    Kill(Host),
    /// A host loses power. Its connections end without notice.
    PowerOff(Host),
    /// A process starts, unless one already runs on the host.
    Start(Host),
    /// A process pauses for this time.
    Pause(Host, Duration),
    /// A peer leaves gracefully.
    Leave(usize),
    /// A host's packets are delayed by this time.
    Slow(Host, Duration),
    /// These hosts reach all others through one shared link.
    Site(Vec<Host>, Uplink),
    /// Both ends of each connection of a host get a reset. New connections work.
    ResetConnections(Host),
    /// A peer sends a broadcast of this many bytes.
    LargeBroadcast(usize, usize),
    /// All packets from the first host to the second are dropped.
    Cut(Host, Host),
    /// All packets between the two groups are dropped.
    Partition(Vec<Host>, Vec<Host>),
    /// All packets to a host are dropped.
    DropInbound(Host),
    /// A host receives packets again.
    RestoreInbound(Host),
    /// All packets from a host are dropped.
    DropOutbound(Host),
    /// The connections that a peer opens to these hosts are dropped, whether open or new. The peer still accepts
    /// connections, so it answers probes.
    CutOutgoing(usize, Vec<Host>),
    /// This percentage of all packets is lost.
    PacketLoss(u32),
    /// This percentage of the packets to and from a host is lost.
    PacketLossAt(Host, u32),
    /// A firewall in front of a peer answers these hosts with TCP resets.
    Firewall(usize, Firewall, Vec<Host>),
    /// A proxy accepts the connections to a host, also while the host is down or cut off.
    Proxy(Host, Proxy),
    /// A second process accepts the connections to a peer's address and asks to join, while the peer keeps running.
    Impostor(usize),
    /// All partitions, losses, delays, firewalls, proxies and impostors end.
    Heal,
    /// All seeds are killed at once.
    KillAllSeeds,
    /// A seed is killed and restarted with an empty data directory.
    Wipe(usize),
    /// An operator copies a seed's data directory, and restores the copy after this time.
    CopyDirectory(usize, Duration),
    /// A seed is restarted on the copy of its data directory.
    RestoreDirectory(usize),
    /// A seed is restarted on the data directory of a foreign cluster with the same seeds. After this time it gets its
    /// own directory back.
    UseForeignDirectory(usize, Duration),
    /// A seed is restarted on its own data directory.
    UseOwnDirectory(usize),
    /// An operator backs up the disks of all seeds at one moment.
    BackUpSeeds,
    /// An operator kills all seeds, restores the latest backup, and starts them after this time.
    RestoreSeeds(Duration),
    /// All seeds fail, and an operator recovers the cluster from the one with the longest log, as with
    /// `--force-new-cluster`. That seed starts one lease later and remains the only one.
    ForceNewCluster,
    /// Like `ForceNewCluster`, from this seed, whatever it has missed. After an earlier recovery, that seed has either
    /// the successor's log or still that of the first cluster.
    RecoverFrom(usize),
    /// An operator changes `--lease` on all hosts. Zero removes it. Each seed uses it from its next start on.
    SetLease(Duration),
    /// An operator revokes the member at a peer's address. Does nothing in an insecure cluster.
    Revoke(usize),
    /// An operator revokes the member at a peer's address with `--keep-token`. Does nothing below cluster version 4.
    RevokeKeepingToken(usize),
    /// An operator writes a new token into the file that all peers share. Without this fault, they have no such file.
    RenewToken {
        /// Whether the token is reusable.
        is_reusable: bool,
    },
    /// An operator adds a seed on a spare host and starts it.
    AddSeed(usize),
    /// An operator removes a seed.
    RemoveSeed(usize),
    /// An operator replaces a seed that lost its directory, and starts it again.
    ReplaceSeed(usize),
    /// A process is killed, and its host gets a program that supports the versions up to this one. That is an upgrade
    /// or a rollback. The program runs from the next start on.
    Install(Host, Version),
    /// An operator asks this seed, or the next one that can handle the request, to raise the cluster version.
    Upgrade(usize, Version),
    /// Another seed is elected leader.
    DeposeLeader,
    /// These seeds vote in an election without a winner.
    FailElection(Vec<usize>),
    /// A peer sends a broadcast.
    Broadcast(usize),
    /// A peer changes its tags.
    SetTags(usize),
    /// A peer of a team requests a tag that its scope does not allow.
    SetForbiddenTags(usize),
    /// A peer of a team requests tags that exceed its quota, until its next change or the end of fault injection.
    SetLargeTags(usize),
    /// A peer replaces its services. From the lowest, the bits of the number mean: it has `web`, `web` is healthy, it
    /// has `api`, `api` is healthy, and it is draining. The next bits register instances of `web`: it has
    /// one at its own address, that one is healthy, and it has one elsewhere. A restart of the peer forgets them all.
    Advertise(usize, u8),
    /// A peer's application starts a task that campaigns in the election with this number. The task campaigns again
    /// after each loss, rejection and restart of the peer. A program without elections does not run it.
    Campaign(usize, usize),
    /// The oldest task of a peer's application in the election with this number resigns and ends.
    Resign(usize, usize),
    /// A peer's application starts a worker, with a candidacy of its own. The worker joins again after each rejection and
    /// restart of the peer. A program without shard groups does not run it.
    JoinGroup(usize, Worker),
    /// The oldest worker of a peer's application in the group with this number withdraws and ends.
    WithdrawFromGroup(usize, usize),
    /// A peer's application releases one shard without a request.
    DropShard(usize),
    /// For this long, the work of a peer's application fails on each shard whose number, modulo 32, is set in the mask. The
    /// application then releases the shard.
    FailWork(usize, u32, Duration),
    /// For this long, each candidacy of a peer fails soon after it has joined, and its worker joins again.
    FailWorkers(usize, Duration),
    /// A peer takes the `name` tag that all peers with this fault share.
    TakeSharedName(usize),
    /// A peer's application repeats all its earlier releases.
    RepeatReleases(usize),
    /// A peer's application reports the lease of a shard as expired, before the peer's own clock shows that.
    ExpireShardLease(usize),
    /// A peer's application asks for a lease, as its first `is_active` does.
    RequestLease(usize),
    /// A peer's application watches the owners of the group with this number, also after a restart.
    WatchGroup(usize, usize),
    /// A peer's application stops watching the group with this number.
    UnwatchGroup(usize, usize),
    /// A temporary disturbance affects many nodes.
    Trigger(Trigger),
}

impl Fault {
    /// Returns the hosts that the fault names.
    pub fn hosts(&self) -> Vec<Host> {
        match self {
            Fault::Kill(host)
            | Fault::PowerOff(host)
            | Fault::Start(host)
            | Fault::Pause(host, _)
            | Fault::Slow(host, _)
            | Fault::ResetConnections(host)
            | Fault::DropInbound(host)
            | Fault::RestoreInbound(host)
            | Fault::DropOutbound(host)
            | Fault::Proxy(host, _)
            | Fault::Install(host, _)
            | Fault::PacketLossAt(host, _) => vec![*host],
            Fault::Leave(peer) | Fault::Broadcast(peer) | Fault::SetTags(peer) => vec![Host::Peer(*peer)],
            // The other hosts of a firewall or a cut need not exist, so the fault survives shrinking to fewer peers.
            Fault::Firewall(peer, ..)
            | Fault::CutOutgoing(peer, _)
            | Fault::Impostor(peer)
            | Fault::LargeBroadcast(peer, _)
            | Fault::Revoke(peer)
            | Fault::RevokeKeepingToken(peer) => {
                vec![Host::Peer(*peer)]
            }
            Fault::Campaign(peer, _)
            | Fault::Resign(peer, _)
            | Fault::SetForbiddenTags(peer)
            | Fault::SetLargeTags(peer)
            | Fault::Advertise(peer, _)
            | Fault::JoinGroup(peer, _)
            | Fault::WithdrawFromGroup(peer, _)
            | Fault::DropShard(peer)
            | Fault::FailWork(peer, ..)
            | Fault::FailWorkers(peer, _)
            | Fault::TakeSharedName(peer)
            | Fault::RepeatReleases(peer)
            | Fault::RequestLease(peer)
            | Fault::ExpireShardLease(peer)
            | Fault::WatchGroup(peer, _)
            | Fault::UnwatchGroup(peer, _) => {
                vec![Host::Peer(*peer)]
            }
            Fault::BackUpSeeds | Fault::RestoreSeeds(_) | Fault::ForceNewCluster | Fault::SetLease(_) => {
                Vec::new()
            }
            Fault::Site(hosts, _) => hosts.clone(),
            Fault::Cut(from, to) => vec![*from, *to],
            Fault::Partition(some, others) => [&some[..], &others[..]].concat(),
            Fault::CopyDirectory(seed, _)
            | Fault::RestoreDirectory(seed)
            | Fault::UseForeignDirectory(seed, _)
            | Fault::Upgrade(seed, _)
            | Fault::RecoverFrom(seed)
            | Fault::UseOwnDirectory(seed) => {
                vec![Host::Seed(*seed)]
            }
            Fault::Wipe(seed) | Fault::AddSeed(seed) | Fault::RemoveSeed(seed) | Fault::ReplaceSeed(seed) => {
                vec![Host::Seed(*seed)]
            }
            Fault::FailElection(voters) => voters.iter().copied().map(Host::Seed).collect(),
            Fault::Trigger(Trigger::MassDeath(peers) | Trigger::VoteRequests(peers)) => {
                peers.iter().copied().map(Host::Peer).collect()
            }
            Fault::PacketLoss(_)
            | Fault::Heal
            | Fault::RenewToken { .. }
            | Fault::KillAllSeeds
            | Fault::DeposeLeader
            | Fault::Trigger(_) => Vec::new(),
        }
    }

    /// Returns whether this is an application's use of a shard group, which disturbs no host.
    pub(crate) fn is_use_of_shard_group(&self) -> bool {
        matches!(
            self,
            Fault::JoinGroup(..)
                | Fault::WithdrawFromGroup(..)
                | Fault::DropShard(_)
                | Fault::FailWork(..)
                | Fault::FailWorkers(..)
                | Fault::TakeSharedName(_)
                | Fault::RepeatReleases(_)
                | Fault::RequestLease(_)
                | Fault::ExpireShardLease(_)
                | Fault::WatchGroup(..)
                | Fault::UnwatchGroup(..)
        )
    }

    /// Generates the faults of a run, each with its time in milliseconds.
    pub fn generate(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Vec<(u64, Fault)> {
        let until = swarm.chaos.as_millis() as u64;
        let mut faults = Vec::new();
        for _ in 0..swarm.faults {
            let kind = swarm.kinds.choose_weighted(rng, |(_, weight)| *weight).map(|(kind, _)| *kind);
            let Ok(kind) = kind else { break };
            let at = rng.random_range(1_000..until);
            faults.push((at, Fault::generate_one(kind, rng, swarm)));
            if rng.random_bool(0.3) {
                // Faults in quick succession find races.
                let kind = swarm.kinds.choose(rng).map_or(kind, |(kind, _)| *kind);
                let at = (at + rng.random_range(0..50)).min(until - 1);
                faults.push((at, Fault::generate_one(kind, rng, swarm)));
            }
        }
        faults.sort_by_key(|(at, _)| *at);
        faults
    }

    /// Generates the triggers of a run without other faults. Each is followed by time to recover.
    pub(super) fn triggers(rng: &mut ChaCha8Rng, swarm: &Swarm, cpu_model: &CpuModel) -> Vec<(u64, Fault)> {
        let mut at = FIRST_TRIGGER;
        let mut faults = Vec::new();
        loop {
            let trigger = Trigger::generate(rng, swarm, cpu_model);
            let duration = trigger.duration();
            // The last trigger also needs time to recover.
            if at + duration + TRIGGERS_APART > swarm.chaos {
                break;
            }
            faults.push((at.as_millis() as u64, Fault::Trigger(trigger)));
            at += duration + TRIGGERS_APART;
        }
        faults
    }

    fn generate_one(kind: FaultKind, rng: &mut ChaCha8Rng, swarm: &Swarm) -> Fault {
        let peer = rng.random_range(0..swarm.peers);
        let seed = rng.random_range(0..swarm.seeds);
        let other_peer = (peer + rng.random_range(1..swarm.peers)) % swarm.peers;
        let other_seed = (seed + rng.random_range(1..swarm.seeds)) % swarm.seeds;
        let millis = |rng: &mut ChaCha8Rng, range| Duration::from_millis(rng.random_range(range));
        let peer_host = Host::Peer(peer);
        let seed_host = Host::Seed(seed);
        match kind {
            FaultKind::KillPeer => Fault::Kill(peer_host),
            FaultKind::PowerOffPeer => Fault::PowerOff(peer_host),
            FaultKind::StartPeer => Fault::Start(peer_host),
            FaultKind::PausePeer => Fault::Pause(peer_host, millis(rng, 20..8_000)),
            FaultKind::LeavePeer => Fault::Leave(peer),
            FaultKind::SlowPeer => Fault::Slow(peer_host, millis(rng, 1..60)),
            FaultKind::CutPeers => Fault::Cut(peer_host, Host::Peer(other_peer)),
            FaultKind::CutSeeds => Fault::Cut(seed_host, Host::Seed(other_seed)),
            FaultKind::CutPeerFromSeed if rng.random_bool(0.5) => Fault::Cut(peer_host, seed_host),
            FaultKind::CutPeerFromSeed => Fault::Cut(seed_host, peer_host),
            FaultKind::Partition => Fault::partition(rng, swarm),
            FaultKind::DropInbound => {
                Fault::DropInbound(if rng.random_bool(0.7) { peer_host } else { seed_host })
            }
            FaultKind::DropOutbound => {
                Fault::DropOutbound(if rng.random_bool(0.7) { peer_host } else { seed_host })
            }
            FaultKind::PacketLoss => Fault::PacketLoss(rng.random_range(1..=20)),
            FaultKind::PacketLossAt => Fault::PacketLossAt(peer_host, rng.random_range(20..=90)),
            FaultKind::Heal => Fault::Heal,
            FaultKind::KillSeed => Fault::Kill(seed_host),
            FaultKind::PowerOffSeed => Fault::PowerOff(seed_host),
            FaultKind::StartSeed => Fault::Start(seed_host),
            FaultKind::PauseSeed => Fault::Pause(seed_host, millis(rng, 20..5_000)),
            FaultKind::KillAllSeeds => Fault::KillAllSeeds,
            FaultKind::WipeSeed => Fault::Wipe(seed),
            FaultKind::CopyDirectory => {
                let seed = rng.random_range(0..swarm.seeds + SPARE_SEEDS);
                Fault::CopyDirectory(seed, millis(rng, 20..15_000))
            }
            FaultKind::UseForeignDirectory => Fault::UseForeignDirectory(seed, millis(rng, 500..15_000)),
            FaultKind::AddSeed => Fault::AddSeed(swarm.seeds + rng.random_range(0..SPARE_SEEDS)),
            FaultKind::RemoveSeed => Fault::RemoveSeed(rng.random_range(0..swarm.seeds + SPARE_SEEDS)),
            FaultKind::ReplaceSeed => Fault::ReplaceSeed(rng.random_range(0..swarm.seeds + SPARE_SEEDS)),
            FaultKind::DeposeLeader => Fault::DeposeLeader,
            FaultKind::Broadcast => Fault::Broadcast(peer),
            FaultKind::SetTags => Fault::SetTags(peer),
        }
    }

    /// Generates a partition among the seeds, among the peers, between seeds and peers, or across all nodes.
    fn partition(rng: &mut ChaCha8Rng, swarm: &Swarm) -> Fault {
        let seeds = (0..swarm.seeds).map(Host::Seed);
        let peers = (0..swarm.peers).map(Host::Peer);
        let (some, others) = match rng.random_range(0..4) {
            0 => seeds.partition(|_| rng.random_bool(0.5)),
            1 => peers.partition(|_| rng.random_bool(0.5)),
            2 => (seeds.collect(), peers.filter(|_| rng.random_bool(0.5)).collect()),
            _ => seeds.chain(peers).partition(|_| rng.random_bool(0.5)),
        };
        Fault::Partition(some, others)
    }
}
