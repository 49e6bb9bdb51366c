//! Handles connections, frames and links from other peers and from non-members.
//!
//! A connection joins a link only after a `HELLO` that matches the view. A native `HELLO` must follow a statement of
//! versions, which probes and commands need not send. A vote counts only if this peer requested it.

use coterie_common::wire::message::{Cause, CloseReason, LinkMessage, Rumor, SessionMessage};
use coterie_common::wire::transfer::{PROGRESS_NONCE, Progress};
use coterie_common::{Address, Epoch, MemberId, Message, VersionRange, Wire};
use rand::seq::IndexedRandom;

use crate::core::Counter;
use crate::core::Peer;
use crate::core::effect::{ConnectionId, DialFailure, SeedSlot};
use crate::core::failure::VoteRequest;
use crate::core::gossip::RumorSource;
use crate::core::overlay::{Hello, Link, Linked};

/// The connection on which a link message arrived.
#[derive(Clone, Copy, Debug)]
pub(super) enum Channel {
    /// A link's connection or any inbound connection.
    Connection(ConnectionId),
    /// A connection that this peer opened to send one vote request to this juror.
    VoteRequest(Address),
}

/// Identifies a juror by its connection, because the responder named in a message could be forged.
fn juror_address(channel: Channel, link: Option<&Link>) -> Option<Address> {
    match channel {
        Channel::VoteRequest(juror) => Some(juror),
        Channel::Connection(_) => link.map(|link| link.id.address),
    }
}

impl Peer {
    /// Handles a frame on any connection other than a session.
    pub(super) fn handle_frame(&mut self, connection: ConnectionId, wire: Wire, message: Message) {
        if let Some(link) = self.overlay.link_on(connection) {
            self.failure.handle_frame(&mut self.cx, &self.membership, link, &message);
            self.overlay.handle_link_frame(link.id.address);
        }
        match message {
            Message::Ping { nonce } => {
                // Answer non-members too, because seeds and jurors probe this way.
                self.overlay.mark_request_connection(connection);
                self.cx.send(connection, self.membership.pong(nonce, self.is_ready()));
            }
            // Already handled above.
            Message::Pong { .. } => {}
            Message::Close(reason) => self.handle_close(connection, &reason),
            Message::Link(LinkMessage::Hello { .. })
                if wire == Wire::Native && !self.overlay.has_stated_versions(connection) =>
            {
                let own = VersionRange::up_to(self.cx.config.max_version);
                let Err(reason) = own.negotiate(VersionRange::default()) else {
                    panic!("this peer supports {own}, which includes the version of a node that states none")
                };
                self.reject_connection(connection, &CloseReason::Rejected(reason));
            }
            Message::Link(LinkMessage::Hello { address, run_id, incarnation, is_repair, cluster }) => {
                let id = MemberId { address, incarnation };
                let hello = Hello { id, run_id, wire, is_repair, cluster };
                let linked = self.overlay.handle_hello(&mut self.cx, &self.membership, connection, hello);
                self.handle_linked(linked);
            }
            Message::Link(message) => self.handle_link_message(Channel::Connection(connection), message),
            Message::ConfirmedRequest(dead) => {
                self.overlay.mark_request_connection(connection);
                let at = self.cx.confirmed_deaths.confirmed_at(dead);
                let clock = self.cx.wall_time(self.cx.now);
                self.cx.send(connection, Message::ConfirmedAt { at, clock });
            }
            Message::ConfirmedAt { .. } => self.cx.count(Counter::FramesOutOfPlace),
            Message::Session(_) | Message::Mesh(_) | Message::Log(_) => {
                self.cx.count(Counter::FramesOutOfPlace);
                self.reject_connection(
                    connection,
                    &CloseReason::Protocol("this is a peer, not a seed".to_owned()),
                );
            }
            // The JSON protocol has no versions.
            Message::Versions(_) if wire == Wire::Json => {}
            Message::Versions(build) => {
                match VersionRange::up_to(self.cx.config.max_version).negotiate(build.versions) {
                    Ok(_) => self.overlay.record_stated_versions(connection),
                    Err(reason) => self.reject_connection(connection, &CloseReason::Rejected(reason)),
                }
            }
        }
    }

    /// Counts the progress of a long message as a received frame, because pings and pongs wait behind that message.
    pub(super) fn handle_link_progress(&mut self, connection: ConnectionId, progress: Progress) {
        let Some(&Link { id, wire, .. }) = self.overlay.link_on(connection) else { return };
        self.failure.restart_detector(self.cx.now, id);
        self.overlay.handle_link_frame(id.address);
        if progress.is_inbound {
            self.gossip.handle_progress(self.cx.now, id);
            if wire == Wire::Native {
                self.cx.send(connection, self.membership.pong(PROGRESS_NONCE, self.is_ready()));
            }
        }
    }

    /// Closes a connection deliberately, which raises no suspicion.
    pub(super) fn reject_connection(&mut self, connection: ConnectionId, reason: &CloseReason) {
        if let Some(id) = self.overlay.reject_connection(&mut self.cx, connection, reason) {
            self.failure.handle_link_closed(id);
        }
    }

    /// Starts monitoring a new or reconnected link, and offers it the recent rumors.
    pub(super) fn handle_linked(&mut self, linked: Option<Linked>) {
        let Some(linked) = linked else {
            // The handshake is pending or was rejected.
            return;
        };
        // Create the detector before any frame can arrive on the link.
        self.failure.handle_linked(&mut self.cx, &linked);
        if linked.wire == Wire::Native {
            self.gossip.send_recent(&mut self.cx, linked.connection);
        }
    }

    /// Handles a failed dial. Only a refused connection raises a suspicion. An unreachable member may be cut off from
    /// this peer alone, and is redialled later.
    pub(super) fn handle_dial_failed(&mut self, address: Address, failure: DialFailure) {
        self.overlay.handle_dial_failed(self.cx.now, address);
        let member = self.membership.view().at(address).map(|m| m.id);
        if let (DialFailure::Refused, Some(id)) = (failure, member) {
            self.suspect(id, Cause::ConnectRefused);
        }
    }

    /// Handles a deliberate close by the other end. It raises no suspicion.
    fn handle_close(&mut self, connection: ConnectionId, reason: &CloseReason) {
        if let Some(id) = self.overlay.handle_connection_closed(&mut self.cx, connection, reason) {
            self.failure.handle_link_closed(id);
        }
        if let (CloseReason::Ended(epoch), Some(me)) = (reason, self.membership.id()) {
            self.check_own_end(*epoch, me);
        }
    }

    /// Handles another peer's claim that this member has ended. Only seeds are trusted, so this schedules a request for
    /// missed changes.
    fn check_own_end(&mut self, epoch: Epoch, me: MemberId) {
        // Otherwise the view already covers that epoch, or the claim is about an earlier incarnation.
        if epoch > self.membership.view().epoch && epoch.0 > me.incarnation.0 {
            self.overlay.record_own_end_claim();
        }
    }

    /// Requests missed changes from one seed. If no seed knows this member, the next session delivers them.
    fn request_changes(&mut self) {
        // Choose at random, because the previous seed may be down or lagging.
        let seeds: Vec<SeedSlot> = self.seeds.introduced().collect();
        if let Some(&seed) = seeds.choose(&mut self.cx.rng) {
            // This peer does not know which epoch it lacks.
            self.seeds.request_changes(seed, Epoch(u64::MAX));
        }
    }

    /// Handles a vote request, vote, round-trip query or gossip message.
    pub(super) fn handle_link_message(&mut self, channel: Channel, message: LinkMessage) {
        let connection = match channel {
            Channel::Connection(connection) => Some(connection),
            Channel::VoteRequest(_) => None,
        };
        let link = connection.and_then(|c| self.overlay.link_on(c));
        match (message, link) {
            // Do not vote, because the incarnation refers to another cluster's Raft log.
            (LinkMessage::SuspectRequest { cluster, .. }, _) if self.membership.is_other_cluster(cluster) => {
                self.cx.count(Counter::RequestsOfOtherClusters);
            }
            (LinkMessage::SuspectRequest { suspect, cause, requester, .. }, _) => {
                // A connection opened for this peer's own vote request cannot carry an answer.
                if let Some(connection) = connection {
                    self.overlay.mark_request_connection(connection);
                    let request = VoteRequest { connection, requester, suspect };
                    self.failure.handle_vote_request(
                        &mut self.cx,
                        &self.membership,
                        &self.overlay,
                        request,
                        cause,
                    );
                }
            }
            (LinkMessage::SuspectResponse { suspect, alive, .. }, link) => {
                if let Some(juror) = juror_address(channel, link) {
                    self.failure.handle_vote(&mut self.cx, &self.membership, juror, suspect, alive);
                }
            }
            (LinkMessage::SuspectUndecided { suspect, .. }, link) => {
                if let Some(juror) = juror_address(channel, link) {
                    self.failure.handle_undecided(&mut self.cx, &self.membership, juror, suspect);
                }
            }
            (LinkMessage::RoundTripRequest(to), _) => {
                if let Some(connection) = connection {
                    self.overlay.mark_request_connection(connection);
                    let members = &self.membership;
                    let overlay = &self.overlay;
                    self.failure.handle_round_trip_query(&mut self.cx, members, overlay, connection, to);
                }
            }
            (LinkMessage::Gossip(rumor), Some(link)) => {
                let source = RumorSource::new(link, self.cx.now, 0);
                self.gossip.handle_rumor(&mut self.cx, &self.membership, &self.overlay, rumor, source);
            }
            (LinkMessage::Sync(message), Some(link)) => {
                self.gossip.handle_sync(&mut self.cx, &self.membership, &self.overlay, link, message);
            }
            (LinkMessage::Recent(ids), Some(link)) => {
                self.gossip.handle_recent(&mut self.cx, ids, link.connection);
            }
            (LinkMessage::Want(ids), Some(link)) => self.gossip.handle_want(&mut self.cx, ids, link),
            (LinkMessage::Gossip(rumor), None) => match connection {
                Some(connection) => self.handle_rumor_without_link(connection, rumor),
                None => self.cx.count(Counter::FramesOutOfPlace),
            },
            // The shell serves an operator's requests, because it knows the connection's origin.
            (
                LinkMessage::ChangeRequest(_)
                | LinkMessage::Change(_)
                | LinkMessage::ChangeResult(_)
                | LinkMessage::Campaigns(_),
                _,
            )
            | (LinkMessage::Recent(_) | LinkMessage::Want(_) | LinkMessage::Sync(_), None)
            | (LinkMessage::Hello { .. } | LinkMessage::RoundTrip(_), _) => {
                self.cx.count(Counter::FramesOutOfPlace);
            }
        }
    }

    /// Handles a rumor that arrived before its link was up, or that its sender's leave has overtaken.
    fn handle_rumor_without_link(&mut self, connection: ConnectionId, rumor: Rumor) {
        match self.gossip.left_link(connection).map(|link| RumorSource::new(link, self.cx.now, 0)) {
            Some(source) => {
                self.gossip.handle_rumor(&mut self.cx, &self.membership, &self.overlay, rumor, source);
            }
            None => self.overlay.hold_rumor(&mut self.cx, connection, rumor),
        }
    }

    /// Polls pending handshakes, silent links and expired dials, then dials replacements. The number of missing links
    /// is known only after the first three.
    pub(super) fn poll_links(&mut self) {
        for connection in self.overlay.poll_hello_rechecks(self.cx.now, &self.membership) {
            if let Some(released) = self.overlay.recheck_hello(&mut self.cx, &self.membership, connection) {
                self.handle_linked(released.linked);
                // If the handshake was rejected, these rumors have no link and count as out of place.
                for rumor in released.rumors {
                    self.handle_link_message(Channel::Connection(connection), LinkMessage::Gossip(rumor));
                }
            }
        }
        // A download may already carry the changes, and each request would add a copy.
        if self.overlay.poll_changes_request(self.cx.now) && !self.seeds.is_downloading(self.cx.now) {
            self.request_changes();
        }
        for (id, cause) in self.failure.poll_silent_links(&mut self.cx, &self.overlay) {
            self.overlay.handle_pings_missed(self.cx.now, id.address);
            self.suspect(id, cause);
            // A cool-down or the suspicion limit may have suppressed the suspicion. Restart the detector, because it
            // would otherwise stay idle until the next frame.
            if !self.failure.is_suspected(id) {
                self.failure.restart_detector(self.cx.now, id);
            }
        }
        while let Some(id) = self.overlay.poll_eviction(&mut self.cx) {
            self.failure.handle_link_closed(id);
        }
        self.overlay.expire_dials(&mut self.cx);
        if !self.membership.is_member() {
            return;
        }
        // The first neighbours are chosen together when `JOINED` is logged.
        if self.membership.is_announced() {
            let now = self.cx.now;
            // Without a quorum no seed rejects a report, so only a new link can end a wrong suspicion.
            let is_retried = |id| self.failure.is_long_suspected(now, id) && !self.seeds.has_quorum(now);
            let is_excluded = |id| self.failure.is_suspected_or_cooling_down(now, id) && !is_retried(id);
            self.overlay.dial_missing(&mut self.cx, &self.membership, is_excluded);
        }
        if let Some(links) = self.overlay.poll_link_report(self.cx.now) {
            // A seed that is introduced later receives all links then, so none misses this report.
            self.seeds.send_to_all(&mut self.cx, &SessionMessage::Neighbours(links));
        }
    }
}
