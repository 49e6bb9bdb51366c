//! The observations that invariants check.
//!
//! Both this simulator and the one that runs real nodes produce them. An observation borrows its data for one call.

use std::time::Duration;

use bytes::Bytes;
use coterie_common::ProbeTarget;
use coterie_common::state::record::TopicState;
use coterie_common::wire::message::{
    ClusterId, DirectoryState, LinkMessage, MeshMessage, SeedId, SessionMessage,
};
use coterie_common::{
    Address, Advertisement, Catalog, Epoch, EventLine, Finding, Incarnation, Instant, Leaders, MemberId,
    Message, RunId, Version, VersionRange, View,
};
use coterie_peer::core::{CampaignId, CampaignState, CandidacyEvent, CandidacyId, Effect, Missed};
use coterie_seed::core::entry::{Entry, Outcome};
use coterie_seed::core::{Payload, Registry};

use crate::model::host::Host;

/// The prefix of every broadcast that a Byzantine peer forges.
pub const FORGED: &[u8] = b"forged: ";

/// Returns whether suspicions cause this kind of message: jury requests and votes, hints, reports, proposals and votes
/// of seeds.
pub fn is_suspicion_traffic(message: &Message) -> bool {
    match message {
        Message::Link(message) => matches!(
            message,
            LinkMessage::SuspectRequest { .. }
                | LinkMessage::SuspectResponse { .. }
                | LinkMessage::SuspectUndecided { .. }
        ),
        Message::Session(message) => matches!(
            message,
            SessionMessage::Hint { .. } | SessionMessage::Report(_) | SessionMessage::Rejected { .. }
        ),
        Message::Mesh(message) => is_ballot_traffic(message),
        Message::Ping { .. }
        | Message::Pong { .. }
        | Message::Close(_)
        | Message::Versions(_)
        | Message::Log(_) => false,
        // Only clients request these.
        Message::ConfirmedRequest(_) | Message::ConfirmedAt { .. } => false,
    }
}

/// Returns whether a message between seeds belongs to a death ballot. Votes on registrations count too.
pub fn is_ballot_traffic(message: &MeshMessage) -> bool {
    matches!(message, MeshMessage::DeathProposal(_) | MeshMessage::Vote(_))
}

/// An event in a run, as the invariants see it.
#[derive(Debug)]
#[allow(missing_docs, reason = "the doc of each variant describes its fields")]
pub enum Observed<'a> {
    /// An entry is about to be committed. The ground truth does not include it yet.
    Committing { index: u64, payload: &'a Payload },
    /// An entry was committed. `outcome` is its effect on the registry.
    Committed { index: u64, outcome: Option<&'a Outcome> },
    /// A seed's log delivers a committed entry to its core.
    EntryDelivered { seed: SeedId, index: u64, payload: &'a Payload },
    /// A leader proposes an entry.
    Proposed { entry: &'a Entry },
    /// A seed opened a ballot about a death.
    Ballot { dead: MemberId },
    /// A peer's view has changed. `source_cluster` is the cluster of the seed that sent the change, if known.
    ViewChanged { peer: Address, start: u64, from: Epoch, view: &'a View, source_cluster: Option<ClusterId> },
    /// A seed has applied entries or a snapshot.
    Applied { seed: SeedId, start: u64, registry: &'a Registry },
    /// A seed participates in Raft with this data directory.
    Participates { seed: SeedId, directory_id: u64 },
    /// A seed lost its data directory before any seed had a log, so no acknowledged state was lost.
    DirectoryLostBeforeBootstrap { seed: SeedId },
    /// A seed accepts the handshake of another seed, whose data directory has this ID and state. `clusters` holds the
    /// cluster IDs of the accepting and the accepted seed.
    HandshakeAccepted {
        by: Host,
        directory_id: u64,
        state: &'a DirectoryState,
        clusters: (Option<ClusterId>, Option<ClusterId>),
    },
    /// A seed receives the state of another seed's data directory. A later handshake can overtake this message.
    DirectoryStateReceived { by: Host, directory_id: u64, state: &'a DirectoryState },
    /// A seed's directory was emptied, or an older copy took its place.
    DirectoryReplaced { host: Host },
    /// The disks of all seeds were backed up.
    SeedsBackedUp,
    /// All seeds were restored to the latest backup, which has this many committed entries. The ground truth is already
    /// reset.
    SeedsRestored { entries: u64 },
    /// The survivor of a recovery has only this many of the committed entries. The ground truth is already reset. The
    /// survivor's other entries are committed next.
    EntriesLost { entries: u64 },
    /// A recovery has ended. The ground truth has the registry of the successor cluster.
    Recovered,
    /// A seed starts with this `--lease`. It is zero without that option.
    LeaseConfigured { lease: Duration, has_default_tolerance: bool },
    /// An injected bug makes the applications act without checking their leases.
    LeasesIgnored,
    /// Some outgoing connections of a peer are cut, until the network is healed.
    OutgoingCut { peer: Address },
    /// A seed has seen a peer's side close a session.
    SessionHungUp { peer: Address },
    /// A running peer had the given view when all seeds were restored, or when a recovery lost entries.
    SurvivedRestore { peer: Address, view: &'a View },
    /// A peer that ran during a restore has leaders or a shard table that the present history lacks.
    HoldsDiscardedPush { peer: Address },
    /// A peer has discarded its view, because it found that the seeds have another history.
    EpochsReset { peer: Address, start: u64 },
    /// A step of a peer changed its view or reported a change, and had these effects.
    ChangesReported { peer: Address, effects: &'a [Effect], view: &'a View },
    /// A peer sends a request to a seed.
    Requested { peer: Address, request: &'a SessionMessage },
    /// An operator starts to revoke a member.
    Revoking { member: MemberId, run_id: RunId },
    /// A process started.
    Started { host: Host },
    /// A peer that has just started has the view and the catalog of an earlier process.
    HasSavedView { peer: Address },
    /// A node starts a probe that opens this number of connections.
    Probing { by: Host, connections: usize },
    /// A node has allowed its probe of `target` this time.
    ProbeOrdered { by: Host, target: Address, timeout: Duration },
    /// A seed's probe has ended.
    Probed { seed: SeedId, target: ProbeTarget, finding: Finding },
    /// A seed answered a registration with `ok`.
    RegistrationAccepted { member: MemberId },
    /// A peer considers itself active as `member` until `until`, even if it receives nothing more.
    Active { member: MemberId, until: Instant },
    /// A witness has the proof that the process of this member has ended. Its report may still get lost.
    ExitProved { member: MemberId, run_id: RunId },
    /// A program may act on this work of an election or a group `until` then, whatever its peer does. A leadership is shard 0.
    WorkingWithoutPeer { name: &'a str, work: &'a [(u32, u64)], until: Instant },
    /// A program asks its peer for the work that it still does.
    Reclaiming { name: &'a str, work: &'a [(u32, u64)] },
    /// A node logged an event.
    Logged { by: Host, line: &'a EventLine },
    /// A node logged a warning.
    Warned { by: Host, text: &'a str },
    /// A peer asks to be registered.
    Registering { peer: Address },
    /// A node sends a frame that a suspicion caused.
    SuspicionFrameSent,
    /// A fault affects this number of hosts.
    HostsAffected { hosts: usize },
    /// This number of links is cut, in one or both directions, until the network is healed.
    LinksCut { links: usize },
    /// A link that adds up to `round_trip` now separates these hosts from all others, until the network is healed.
    SiteAdded { hosts: &'a [Host], round_trip: Duration },
    /// The network is healed.
    Healed,
    /// A seed instructs a peer to repair the overlay by dialling `target`.
    RepairRequested { peer: Address, target: Address },
    /// A member accepts a broadcast from its application.
    Broadcasting { origin: MemberId, run_id: RunId, content: &'a Bytes },
    /// A peer notifies its application that it may have missed broadcasts.
    Missed { peer: Address, missed: Missed },
    /// A peer delivers a broadcast to its application.
    Delivered { peer: Address, run_id: RunId, origin: Address, content: &'a Bytes },
    /// A member left gracefully.
    LeftGracefully { member: MemberId },
    /// A host gets a program that supports the versions up to `max_version`. Other hosts support the latest version.
    Installed { host: Host, max_version: Version },
    /// A node receives a close, or the push of a topic.
    FrameReceived { by: Host, from: Host, message: &'a Message },
    /// A seed handles another seed's statement of its versions.
    VersionsStated { by: Host, seed: SeedId, versions: VersionRange },
    /// The seed with this ID and registry proposes a bootstrap or an upgrade.
    VersionProposed { by: Host, id: SeedId, registry: &'a Registry, entry: &'a Entry },
    /// The application of a peer starts a campaign. No other campaign of the run has this ID.
    Campaigning { peer: Address, id: CampaignId, election: &'a str },
    /// An application resigns, and stops acting as the leader.
    Resigning { id: CampaignId },
    /// A campaign has a new state. The campaigns of a process that ends are lost.
    CampaignChanged { id: CampaignId, state: &'a CampaignState },
    /// A peer reports new leaders to its application.
    LeadersChanged { peer: Address, leaders: &'a Leaders },
    /// The application of a peer replaces its services.
    Advertising { peer: Address, advertisement: &'a Advertisement },
    /// The application of a peer replaces its registered instances.
    InstancesSet { peer: Address, instances: &'a [coterie_common::ServiceInstance] },
    /// A peer's view has changed to that of `epoch`, and the peer holds this catalog with it.
    CatalogHeld { peer: Address, epoch: Epoch, catalog: &'a Catalog },
    /// A peer serves the catalog of its new view to other programs.
    CatalogServed { peer: Address, catalog: &'a Catalog },
    /// The application of a peer starts a candidacy in a shard group. No other candidacy of the run has this ID.
    JoiningGroup { peer: Address, id: CandidacyId, group: &'a str },
    /// An application withdraws a candidacy.
    Withdrawing { id: CandidacyId },
    /// A candidacy has changed. A process that ends loses its shards, and its candidacies stop.
    CandidacyChanged { id: CandidacyId, event: &'a CandidacyEvent },
    /// An application stops working on these shards, each named with its token, and releases them.
    ShardsReleased { id: CandidacyId, shards: &'a [(u32, u64)] },
    /// The application of a peer starts or stops watching a shard group.
    Watching { peer: Address, group: &'a str, is_watching: bool },
    /// An application sees a new state of a group that it watches.
    OwnersChanged { peer: Address, group: &'a str, state: &'a TopicState },
}

/// Returns the member that a log event names in its fields `key` and `incarnation`.
pub fn member_in_line(line: &EventLine, key: &str) -> Option<MemberId> {
    let address = line.get(key)?.to_string().parse().ok()?;
    let incarnation = line.get("incarnation")?.to_string().parse().ok()?;
    Some(MemberId { address, incarnation: Incarnation(incarnation) })
}
