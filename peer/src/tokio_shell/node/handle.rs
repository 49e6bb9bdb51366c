//! The in-process interface to a running peer.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use coterie_common::health::warnings::Warning;
use coterie_common::net::Stream;
use coterie_common::net::tcp::Bound;
use coterie_common::wire::message::{ExitReport, ExitStatement, LinkMessage, Rumor};
use coterie_common::{
    Address, Catalog, Change, Epoch, Finding, Histogram, HostEvidence, Incarnation, MemberId, Tags, Token,
    View, Wire,
};
use tokio::sync::{broadcast, mpsc, oneshot, watch};

use super::activity::ActiveUntil;
use super::campaigns::{CampaignTable, Elections};
use super::candidacies::{Candidacies, CandidacyTable};
use super::contact::SeedContact;
use super::leave_gate::LeaveGate;
use super::own_event::OwnEvent;
use super::services::Services;
use super::topics::{TopicTable, Topics};
use crate::core::{Input, Missed, SeedSlot};

/// An event that a peer sends to its subscribers.
#[derive(Clone, Debug)]
pub enum PeerEvent {
    /// A new broadcast was received.
    Message(Rumor),
    /// This peer has broadcast a message: its application's, or an observer's if `via` is set.
    Sent(Rumor),
    /// This peer may have missed broadcasts.
    Missed(Missed),
    /// The view has changed. The event carries no copy of it; a subscriber reads the status or applies the changes.
    Changed {
        /// The new epoch.
        epoch: Epoch,
        /// The number of members.
        members: usize,
        /// The changes since the previous view.
        changes: Arc<[Change]>,
        /// The services at this epoch. `None` while members are rejoining, when the view must not be served.
        catalog: Option<Arc<Catalog>>,
    },
    /// The view may be served, for the first time or after members have rejoined. The status has it.
    Complete,
    /// The view does not continue the previous one: the cluster has another name, or its seeds were restored. A
    /// subscriber must read the view again.
    Reset,
    /// The next `Changed` comes from a whole view. It omits members that joined and ended in between.
    Skipped,
    /// The seeds have no capacity for the desired tags, or the token's scope does not allow them.
    TagsRejected {
        /// The rejected tags.
        tags: Tags,
        /// The seeds' reason.
        reason: String,
    },
}

/// A snapshot of a peer's state.
#[derive(Clone, Debug)]
pub struct PeerStatus {
    /// The view.
    pub view: View,
    /// The services of the view. `None` without a view, and while members are rejoining.
    pub catalog: Option<Arc<Catalog>>,
    /// How often the peer has discarded its view because the seeds have another history.
    pub epoch_resets: u64,
    /// The incarnation, while the peer is a member.
    pub incarnation: Option<Incarnation>,
    /// The linked peers.
    pub neighbours: Vec<MemberId>,
    /// The number of suspected members.
    pub suspicions: usize,
    /// Whether the peer passes its health check.
    pub is_ready: bool,
    /// Whether a connected seed has a quorum, also before the peer has joined.
    pub reaches_quorum: bool,
    /// The number of active health warnings.
    pub health_warnings: usize,
    /// The health score, from 1 (healthy) to 8.
    pub health_score: u32,
    /// The number of running probes that count against the budget.
    pub full_probes: usize,
    /// The elections in which the peer campaigns, each with whether it leads.
    pub campaigns: BTreeMap<String, bool>,
    /// The shard groups in which the peer is a candidate, each with the number of shards that it holds.
    pub held_shards: BTreeMap<String, usize>,
    /// The counters by name.
    pub counters: BTreeMap<&'static str, u64>,
    /// The latency histograms by name.
    pub histograms: BTreeMap<&'static str, Histogram>,
}

/// An event for the node's task, from a [`Handle`] or a background task.
pub(super) enum NodeEvent {
    Accepted(Stream),
    SessionDialled(SeedSlot, u64, Result<Stream, String>),
    Dialled(Address, Wire, io::Result<Stream>),
    Probed(MemberId, Finding, HostEvidence, Option<std::time::Duration>),
    JurorAnswered(Address, LinkMessage),
    Status(oneshot::Sender<PeerStatus>),
    Seeds(oneshot::Sender<Vec<String>>),
    TokenRead(Result<Option<Box<Token>>, String>),
    /// An input from the application.
    Input(Input),
    Own(OwnEvent),
    Warning(Warning, Option<String>),
    /// The peer's new address, and its new listener unless the current one accepts connections there.
    Move(Address, Option<Bound>),
    Stop,
    #[cfg_attr(not(feature = "cli"), expect(dead_code, reason = "only HTTP clients delay a leave"))]
    ExitWithoutLeave,
}

/// A handle to a peer that runs in this process.
#[derive(Clone, Debug)]
pub struct Handle {
    pub(super) node_events: mpsc::Sender<NodeEvent>,
    pub(super) leave_gate: LeaveGate,
    broadcasts: mpsc::Sender<Bytes>,
    events: broadcast::Sender<PeerEvent>,
    active_until: ActiveUntil,
    elections: Elections,
    candidacies: Candidacies,
    topics: Topics,
    services: Services,
    seed_contact: SeedContact,
    local_address: watch::Receiver<SocketAddr>,
    member_address: watch::Receiver<Address>,
    exit_statement: watch::Receiver<Option<ExitStatement>>,
}

impl Handle {
    pub(super) fn new(
        node_events: mpsc::Sender<NodeEvent>,
        broadcasts: mpsc::Sender<Bytes>,
        events: broadcast::Sender<PeerEvent>,
        (local_address, member_address): (watch::Receiver<SocketAddr>, watch::Receiver<Address>),
        seed_contact: SeedContact,
        exit_statement: watch::Receiver<Option<ExitStatement>>,
        services: Services,
    ) -> (Self, CampaignTable, CandidacyTable, TopicTable) {
        let active_until = ActiveUntil::default();
        let (campaign_table, elections) = CampaignTable::new(active_until.clone());
        let (candidacy_table, candidacies) = CandidacyTable::new(active_until.clone());
        let (topic_table, topics) = TopicTable::new();
        let handle = Handle {
            node_events,
            leave_gate: LeaveGate::default(),
            broadcasts,
            events,
            active_until,
            elections,
            candidacies,
            topics,
            services,
            seed_contact,
            local_address,
            member_address,
            exit_statement,
        };
        (handle, campaign_table, candidacy_table, topic_table)
    }

    /// Returns the handle for joining shard groups.
    pub fn candidacies(&self) -> &Candidacies {
        &self.candidacies
    }

    /// Returns the handle for watching topics, such as the owners of a shard group.
    pub fn topics(&self) -> &Topics {
        &self.topics
    }

    /// Returns the handle for starting campaigns and reading the leaders.
    pub fn elections(&self) -> &Elections {
        &self.elections
    }

    /// Returns the handle for advertising services and reading the catalog.
    pub fn services(&self) -> &Services {
        &self.services
    }

    /// Returns the shared handle that shows until when the peer is active.
    pub fn active_until(&self) -> &ActiveUntil {
        &self.active_until
    }

    /// Returns the handle that shows how well the seeds serve the peer.
    pub fn seed_contact(&self) -> &SeedContact {
        &self.seed_contact
    }

    /// Waits until the peer has the leaders and any lease that it wants, or has stopped.
    pub async fn settled(&self) {
        if !self.seed_contact.has_leaders() {
            // The next regular ping may be a second away.
            let _ = self.node_events.send(NodeEvent::Input(Input::PingSeeds)).await;
        }
        self.seed_contact.settled().await;
    }

    /// Broadcasts a message to all other members. Waits while a link is congested.
    pub async fn broadcast(&self, content: impl Into<Bytes>) {
        let content = content.into();
        // A larger message needs a shorter queue, and one of 16 KiB an empty one. That bounds the queue to 1.5 MiB.
        let slots = (1 + content.len() / 256).min(self.broadcasts.max_capacity());
        if let Some(slot) = self.broadcasts.reserve_many(slots).await.ok().and_then(|mut slots| slots.next())
        {
            slot.send(content);
        }
    }

    /// Raises a suspicion of `member`, which this peer and a jury then probe. `reason` goes to the event log.
    pub async fn complain(&self, member: MemberId, reason: String) {
        let _ = self.node_events.send(NodeEvent::Input(Input::Complain { member, reason })).await;
    }

    /// Replaces this peer's tags. They may take at most [`coterie_common::base::limits::TAG_BYTES_MAX`] bytes.
    pub async fn set_tags(&self, tags: Tags) {
        let _ = self.node_events.send(NodeEvent::Input(Input::SetTags(tags))).await;
    }

    /// Subscribes to future events. A subscriber that lags receives the number of events that it missed.
    pub fn subscribe(&self) -> broadcast::Receiver<PeerEvent> {
        self.events.subscribe()
    }

    /// Returns a snapshot of the peer's state, or `None` if it has stopped.
    pub async fn status(&self) -> Option<PeerStatus> {
        let (reply, status) = oneshot::channel();
        self.node_events.send(NodeEvent::Status(reply)).await.ok()?;
        status.await.ok()
    }

    /// Returns the names of the current seeds, or `None` if the peer has stopped.
    pub async fn seeds(&self) -> Option<Vec<String>> {
        let (reply, seeds) = oneshot::channel();
        self.node_events.send(NodeEvent::Seeds(reply)).await.ok()?;
        seeds.await.ok()
    }

    /// Sets or clears a health warning.
    pub async fn set_warning(&self, warning: impl Into<Warning>, detail: Option<String>) {
        let _ = self.node_events.send(NodeEvent::Warning(warning.into(), detail)).await;
    }

    /// Returns the address at which this host reaches the peer now.
    pub fn local_address(&self) -> SocketAddr {
        *self.local_address.borrow()
    }

    /// Returns the address at which the other nodes reach the peer now.
    pub fn member_address(&self) -> Address {
        *self.member_address.borrow()
    }

    /// Returns a receiver of the exit statement of this peer's latest membership. It closes when the peer stops.
    ///
    /// Whoever has the statement can end the wait for this member's lease. Give it only to a witness.
    pub fn exit_statement(&self) -> watch::Receiver<Option<ExitStatement>> {
        self.exit_statement.clone()
    }

    /// Reports to the seeds that another member's process has ended. Call it only if the kernel has proved that.
    pub async fn report_exit(&self, report: ExitReport) {
        let _ = self.node_events.send(NodeEvent::Input(Input::ExitProved(Box::new(report)))).await;
    }

    /// Makes the peer join again at `address`, as a new member. `listener` replaces the peer's listener.
    pub async fn move_to(&self, address: Address, listener: Option<Bound>) {
        let _ = self.node_events.send(NodeEvent::Move(address, listener)).await;
    }

    /// Makes the peer leave the cluster and stop.
    pub async fn stop(&self) {
        let _ = self.node_events.send(NodeEvent::Stop).await;
    }
}
