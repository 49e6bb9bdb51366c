//! The overlay: this peer's connections, links and dials, and its link reports to the seeds.
//!
//! This module reads the context and membership, because only members are linked. It never suspects a member. It
//! returns the neighbour whose link ended, and the caller decides what that means. The caller also names the members
//! that must not be dialled.

mod dials;
mod handshake;
mod link;
mod link_report;
mod pending_hellos;
mod target;
mod topology;

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::base::limits::LINKS_MAX;
use coterie_common::health::warnings::NO_LINKS;
use coterie_common::wire::message::{CloseReason, Links};
use coterie_common::{Address, Epoch, EventLine, Instant, MemberId, Wire};

pub(crate) use link::{Hello, Link, LinkNumber};

use dials::Dials;
use link::Purpose;
use link_report::LinkReports;
use pending_hellos::PendingHellos;
use target::Target;

use crate::core::context::Context;
use crate::core::effect::{ConnectionId, Effect};
use crate::core::membership::Membership;

/// This peer's links, and the connections and dials that may become links.
#[derive(Clone, Debug, Default)]
pub(crate) struct Overlay {
    target: Target,
    /// The links. There is at most one per address.
    links: BTreeMap<Address, Link>,
    /// Invariant: the `Purpose::Link` entries are exactly the connections of all links.
    connections: BTreeMap<ConnectionId, Purpose>,
    /// The inbound handshakes that wait for the view.
    pending_hellos: PendingHellos,
    /// The connections that have carried only requests. There may be thousands, so no routine step scans them.
    request_connections: BTreeSet<ConnectionId>,
    /// The connections whose other end has stated a version that this peer supports. The statement precedes the link.
    with_versions: BTreeSet<ConnectionId>,
    dials: Dials,
    /// The last link number assigned.
    links_made: u64,
    link_reports: LinkReports,
}

/// The result of attaching a connection to a link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Linked {
    /// The neighbour.
    pub(crate) id: MemberId,
    /// The neighbour's encoding.
    pub(crate) wire: Wire,
    pub(crate) connection: ConnectionId,
    /// Whether the link is new, as opposed to a changed connection.
    pub(crate) is_new: bool,
    /// When this peer sent its `HELLO`, if the other end's `HELLO` or next frame answers it.
    pub(crate) hello_sent_at: Option<Instant>,
    /// Whether the answer to this peer's `HELLO` has just arrived.
    pub(crate) is_answered: bool,
}

impl Overlay {
    // ---- queries ----

    /// Returns the target number of links.
    pub(crate) fn wanted(&self) -> usize {
        self.target.wanted
    }

    /// Returns the links in address order.
    pub(crate) fn links(&self) -> impl ExactSizeIterator<Item = &Link> + '_ {
        self.links.values()
    }

    /// Sets or clears the health warning that this peer has no links.
    pub(crate) fn update_warnings(&self, cx: &mut Context, members: &Membership) {
        let others = members.view().len() > 1 && self.links.is_empty();
        let reason = others.then(|| format!("the view has {} members", members.view().len()));
        cx.set_warning(&NO_LINKS, reason);
    }

    /// Returns the link with the member at `address`.
    pub(crate) fn link_with(&self, address: Address) -> Option<&Link> {
        self.links.get(&address)
    }

    /// Returns the link that owns `connection`, or `None` for any other connection, including a pending handshake.
    pub(crate) fn link_on(&self, connection: ConnectionId) -> Option<&Link> {
        match self.connections.get(&connection)? {
            Purpose::Link(address) => {
                let link = self.links.get(address);
                assert!(link.is_some(), "{connection:?} belongs to a missing link with {address}");
                link
            }
            Purpose::Handshake(..) => None,
        }
    }

    // ---- dialling ----

    /// Samples the target number of links for a new incarnation.
    pub(crate) fn sample_wanted(&mut self, cx: &mut Context) {
        self.target.wanted =
            topology::sample_wanted(cx.config.overlay, cx.config.max_neighbours, &mut cx.rng);
    }

    /// Dials the first neighbours of an incarnation and logs `NEIGHBOURS`.
    pub(crate) fn choose_neighbours(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        is_excluded: impl Fn(MemberId) -> bool,
    ) {
        let chosen = self.dial_missing(cx, members, is_excluded);
        cx.log(EventLine::new("NEIGHBOURS").with("wanted", self.target.wanted).list("chosen", chosen));
    }

    /// Dials `address` on the seeds' order, to repair a split overlay. Ignores an unknown, linked or already dialled
    /// address, because the seeds repeat the order while the split lasts.
    pub(crate) fn repair(&mut self, cx: &mut Context, members: &Membership, address: Address) {
        let is_known = members.view().at(address).is_some() && address != cx.me;
        let is_busy = self.links.contains_key(&address) || self.dials.is_in_flight(address);
        if is_known && members.is_member() && !is_busy {
            self.dial(cx, members, address);
            self.dials.mark_repair(address);
        }
    }

    fn dial(&mut self, cx: &mut Context, members: &Membership, address: Address) {
        assert!(address != cx.me, "the peer dials its own address {address}");
        assert!(!self.links.contains_key(&address), "dialled {address}, which is already linked");
        self.dials.begin(cx.now, address);
        cx.emit(Effect::Dial { address, wire: members.wire_of(address) });
    }

    /// Blocks an address after a failed dial, so that another member can take its place.
    pub(crate) fn handle_dial_failed(&mut self, now: Instant, address: Address) {
        self.dials.block(now, address);
    }

    /// Unblocks an address at which a new member has joined.
    pub(crate) fn unblock(&mut self, address: Address) {
        self.dials.unblock(address);
    }

    /// Abandons the dials that timed out, and closes their unanswered handshakes.
    pub(crate) fn expire_dials(&mut self, cx: &mut Context) {
        for address in self.dials.expire(cx.now) {
            let is_handshake =
                |purpose: &Purpose| matches!(purpose, Purpose::Handshake(id, _) if id.address == address);
            let unanswered = self.connections.iter().filter(|(_, purpose)| is_handshake(purpose));
            for connection in unanswered.map(|(connection, _)| *connection).collect::<Vec<_>>() {
                self.close(cx, connection, CloseReason::Silent);
            }
        }
    }

    // ---- connections ----

    /// Handles a connection that ended without a `Close`, as a crashed peer's does. If it was a link's last connection,
    /// logs `LINK_DOWN` and returns the neighbour.
    #[must_use]
    pub(crate) fn handle_connection_ended(
        &mut self,
        cx: &mut Context,
        ended: ConnectionId,
    ) -> Option<MemberId> {
        match self.forget(ended)? {
            Purpose::Handshake(id, _) => {
                self.dials.block(cx.now, id.address);
                None
            }
            Purpose::Link(address) => {
                let id = self.lose_connection(address, ended)?;
                self.dials.handle_link_broken(cx.now);
                self.link_reports.handle_link_broken(cx.now);
                cx.log(EventLine::new("LINK_DOWN").with("peer", address).with("cause", "connection_lost"));
                Some(id)
            }
        }
    }

    /// Handles a deliberate close by the other end. Returns the neighbour if that ended a link. The caller must not
    /// suspect it.
    #[must_use]
    pub(crate) fn handle_connection_closed(
        &mut self,
        cx: &mut Context,
        closed: ConnectionId,
        reason: &CloseReason,
    ) -> Option<MemberId> {
        cx.emit(Effect::Close(closed));
        match self.forget(closed)? {
            Purpose::Handshake(id, _) => {
                self.dials.block(cx.now, id.address);
                None
            }
            Purpose::Link(address) => self.handle_link_closed(cx, address, closed, reason),
        }
    }

    /// Gives a link a new number after gossip was dropped on it, so that any rumor may cross it again. Returns whether
    /// it is a native link.
    #[must_use]
    pub(crate) fn renumber_link(&mut self, connection: ConnectionId) -> bool {
        let Some(Purpose::Link(address)) = self.connections.get(&connection) else { return false };
        let link = self.links.get_mut(address);
        let Some(link) = link else { panic!("{connection:?} belongs to a missing link with {address}") };
        self.links_made += 1;
        link.number = LinkNumber(self.links_made);
        link.wire == Wire::Native
    }

    /// Records that the other end of `connection` has stated a version that this peer supports.
    pub(crate) fn record_stated_versions(&mut self, connection: ConnectionId) {
        self.with_versions.insert(connection);
    }

    /// Returns whether the other end of `connection` has stated such a version.
    pub(crate) fn has_stated_versions(&self, connection: ConnectionId) -> bool {
        self.with_versions.contains(&connection)
    }

    /// Closes a connection that broke the protocol. Returns the neighbour if that ended a link.
    #[must_use]
    pub(crate) fn reject_connection(
        &mut self,
        cx: &mut Context,
        connection: ConnectionId,
        reason: &CloseReason,
    ) -> Option<MemberId> {
        let purpose = self.connections.get(&connection).cloned();
        self.close(cx, connection, reason.clone());
        match purpose {
            Some(Purpose::Link(address)) => self.handle_link_closed(cx, address, connection, reason),
            Some(Purpose::Handshake(..)) | None => None,
        }
    }

    /// Removes a deliberately closed connection from its link. If it was the last one, blocks the address: the
    /// neighbour may be leaving, and a refused redial would raise a suspicion.
    fn handle_link_closed(
        &mut self,
        cx: &mut Context,
        address: Address,
        closed: ConnectionId,
        reason: &CloseReason,
    ) -> Option<MemberId> {
        let id = self.lose_connection(address, closed)?;
        self.dials.block(cx.now, address);
        cx.log(EventLine::new("LINK_DOWN").with("peer", address).show("cause", reason));
        Some(id)
    }

    /// Removes a connection from its link. If it was the last one, removes the link and returns the neighbour.
    fn lose_connection(&mut self, address: Address, lost: ConnectionId) -> Option<MemberId> {
        let link = self.links.get_mut(&address);
        let Some(link) = link else { panic!("{lost:?} belonged to a missing link with {address}") };
        if link.remove_connection(lost) {
            // Gossip on that connection may have been lost.
            self.links_made += 1;
            link.number = LinkNumber(self.links_made);
            return None;
        }
        self.links.remove(&address).map(|link| link.id)
    }

    /// Closes a connection and forgets it immediately, because the shell does not report its end.
    fn close(&mut self, cx: &mut Context, connection: ConnectionId, reason: CloseReason) {
        self.forget(connection);
        cx.close(connection, reason);
    }

    /// Forgets a connection. Returns its purpose if it belonged to a link or an outbound handshake.
    fn forget(&mut self, connection: ConnectionId) -> Option<Purpose> {
        self.request_connections.remove(&connection);
        self.with_versions.remove(&connection);
        self.pending_hellos.remove(connection);
        self.connections.remove(&connection)
    }

    // ---- closing links ----

    /// Removes a link and closes all its connections with `reason`.
    fn unlink(&mut self, cx: &mut Context, address: Address, reason: &CloseReason) {
        let link = self.links.remove(&address);
        let Some(link) = link else { panic!("cannot close the missing link with {address}: {reason}") };
        for connection in link.connections() {
            self.close(cx, connection, reason.clone());
        }
        cx.log(EventLine::new("LINK_DOWN").with("peer", address).show("cause", reason));
    }

    /// Closes the link with an ended member. Also ends any dial to its address, unless a successor is there.
    pub(crate) fn handle_member_ended(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        id: MemberId,
        epoch: Epoch,
    ) {
        if self.links.get(&id.address).is_some_and(|link| link.id == id) {
            self.unlink(cx, id.address, &CloseReason::Ended(epoch));
        }
        if members.view().at(id.address).is_none() {
            self.dials.end(id.address);
        }
    }

    /// Closes all connections when this peer stops or rejoins. Keeps the link counter, because link numbers are never
    /// reused. A connection that has only stated its versions stays open.
    pub(crate) fn close_all(&mut self, cx: &mut Context, reason: &CloseReason) {
        for address in self.links.keys().copied().collect::<Vec<_>>() {
            self.unlink(cx, address, reason);
        }
        let others = self
            .connections
            .keys()
            .chain(&self.request_connections)
            .copied()
            .chain(self.pending_hellos.connections());
        for connection in others.collect::<BTreeSet<_>>() {
            self.close(cx, connection, reason.clone());
        }
        *self = Overlay {
            links_made: self.links_made,
            with_versions: std::mem::take(&mut self.with_versions),
            ..Overlay::default()
        };
    }

    // ---- link reports ----

    /// Builds a report of the current links, without recording it as sent to all seeds.
    pub(crate) fn link_report(&mut self) -> Links {
        self.link_reports.build(self.links.keys().copied())
    }

    /// Returns a link report for all seeds if one is due, and records it as sent.
    #[must_use]
    pub(crate) fn poll_link_report(&mut self, now: Instant) -> Option<Links> {
        self.link_reports.due_at(self.links.keys()).filter(|at| now >= *at)?;
        let links = self.link_report();
        self.link_reports.mark_sent(now, &links);
        Some(links)
    }

    // ---- time ----

    /// Returns the next deadline. Only a member sends link reports.
    pub(crate) fn deadline(&self, now: Instant, is_member: bool) -> Instant {
        // The first report needs no deadline, because the step that changes the links sends it.
        let report_at =
            self.link_reports.due_at(self.links.keys()).filter(|at| is_member && *at != Instant::START);
        let dial_at = self.dials.deadline().min(self.silence_deadline(now));
        self.pending_hellos.deadline().min(dial_at).min(report_at.unwrap_or(Instant::NEVER))
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(crate) fn verify(&self) {
        let mut of_links: Vec<(ConnectionId, Address)> = self
            .links
            .iter()
            .flat_map(|(address, link)| link.connections().map(|connection| (connection, *address)))
            .collect();
        of_links.sort_unstable();
        let for_links: Vec<(ConnectionId, Address)> = self
            .connections
            .iter()
            .filter_map(|(connection, purpose)| match purpose {
                Purpose::Link(address) => Some((*connection, *address)),
                Purpose::Handshake(..) => None,
            })
            .collect();
        assert_eq!(of_links, for_links, "the links and the connection purposes must agree");
        let links = self.links.len();
        assert!(links <= LINKS_MAX, "{links} links; the limit is {LINKS_MAX}");
        for (address, link) in &self.links {
            assert_eq!(link.id.address, *address, "the link stored under {address} has another address");
            let older = link.older.len();
            assert!(
                link.wire == Wire::Json || older == 0,
                "native link {address} has {older} extra connections"
            );
        }
        let has_held_hello = |asked: &ConnectionId| self.pending_hellos.get(*asked).is_some();
        let mut of_others = self.pending_hellos.connections().chain(self.request_connections.iter().copied());
        let is_both = of_others.any(|other| self.connections.contains_key(&other))
            || self.request_connections.iter().any(has_held_hello);
        assert!(!is_both, "a connection has two purposes: {self:?}");
        self.pending_hellos.verify();
        self.dials.verify();
    }
}
