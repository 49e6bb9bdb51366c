//! Decides how many links a peer lacks, and dials them.
//!
//! A peer keeps `wanted` links, whichever end dialled them. It also replaces each link that it dialled itself. Without
//! that second rule, inbound links would stand in for lost ones, and the hubs would vanish as members are replaced.
//!
//! A peer does not simply dial `wanted` links. The first peers of a cluster would then add links that nothing needs,
//! and each link costs pings.
//!
//! Two kinds of link count neither towards the target nor towards `max_neighbours`, because gossip cannot rely on them:
//!
//! - A *silent* link has carried nothing since its pings went unanswered. Without seeds, nothing removes that neighbour.
//! - A link to a JSON member does not repair gossip.

use std::time::Duration;

use coterie_common::wire::message::CloseReason;
use coterie_common::{Address, Instant, MemberId, Wire};

use super::link::{Direction, Link};
use super::{Overlay, topology};
use crate::core::context::Context;
use crate::core::membership::Membership;

/// How long a link still counts after its pings went unanswered. Most suspicions end sooner, so they cause no dial.
const SILENT_AFTER: Duration = Duration::from_secs(2);

/// The pause after a search found no native member to dial. The view may consist of thousands of JSON members.
const NATIVE_SEARCH_PAUSE: Duration = Duration::from_secs(1);

/// The number of links that a peer maintains during one incarnation.
#[derive(Clone, Debug, Default)]
pub(super) struct Target {
    /// The number of links in either direction. 0 before admission.
    pub(super) wanted: usize,
    /// The number of outbound links. It rises with each one up to `wanted`, and falls if no replacement is available.
    outbound: usize,
    /// The earliest time of the next search for a native member. It needs no deadline, because pings cause steps.
    next_native_search: Instant,
}

impl Target {
    /// Records that the neighbour's connection has replaced this peer's own, so the link needs no replacement.
    pub(super) fn handle_link_reversed(&mut self) {
        self.outbound = self.outbound.saturating_sub(1);
    }
}

/// A number of links, and how many of them this peer has dialled.
#[derive(Clone, Copy)]
struct LinkCounts {
    links: usize,
    outbound: usize,
}

impl Link {
    fn is_silent(&self, cx: &Context) -> bool {
        self.silent_from.is_some_and(|from| cx.now >= from)
    }

    fn is_counted(&self, cx: &Context) -> bool {
        !self.is_silent(cx) && self.wire == Wire::Native
    }
}

impl Overlay {
    /// Returns the number of links that count towards the target and towards `max_neighbours`.
    pub(super) fn counted_links(&self, cx: &Context) -> usize {
        self.links().filter(|link| link.is_counted(cx)).count()
    }

    fn count_links(&self, is_counted: impl Fn(&Link) -> bool) -> LinkCounts {
        let mut counts = LinkCounts { links: 0, outbound: 0 };
        for link in self.links().filter(|link| is_counted(link)) {
            counts.links += 1;
            counts.outbound += usize::from(link.direction == Direction::Outbound);
        }
        counts
    }

    /// Returns the number of dials to begin, given the links that count.
    fn missing(&self, cx: &Context, LinkCounts { links, outbound }: LinkCounts) -> usize {
        let lost = self.target.outbound.saturating_sub(outbound);
        let goal = (links + lost).min(cx.config.max_neighbours).max(self.target.wanted);
        goal.saturating_sub(links + self.dials.len())
    }

    /// Dials enough members to reach the link target, skipping the excluded ones. Returns the dialled addresses.
    pub(crate) fn dial_missing(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        is_excluded: impl Fn(MemberId) -> bool,
    ) -> Vec<Address> {
        let counts @ LinkCounts { outbound, .. } = self.count_links(|link| link.is_counted(cx));
        self.target.outbound = self.target.outbound.max(outbound).min(self.target.wanted);
        let missing = self.missing(cx, counts);
        if missing == 0 || self.dials.poll_pause(cx.now, &mut cx.rng) {
            if self.dials.is_backing_off(cx.now) {
                self.abandon_replacements(outbound);
            }
            return Vec::new();
        }
        let of_any_wire = self.missing(cx, self.count_links(|link| !link.is_silent(cx))).min(missing);
        let mut chosen = self.dial_some(cx, members, of_any_wire, |id, _| !is_excluded(id));
        // Only a native member makes up for a JSON link.
        if missing > of_any_wire && cx.now >= self.target.next_native_search {
            let is_eligible = |id, wire| wire == Wire::Native && !is_excluded(id);
            chosen.extend(self.dial_some(cx, members, missing - of_any_wire, is_eligible));
            if chosen.len() < missing {
                self.target.next_native_search = cx.now + NATIVE_SEARCH_PAUSE;
            }
        }
        if chosen.len() < missing {
            self.abandon_replacements(outbound);
        }
        chosen
    }

    /// Settles for the `outbound` links and the dials in flight. A peer with `wanted` links would otherwise dial full
    /// members forever.
    fn abandon_replacements(&mut self, outbound: usize) {
        self.target.outbound = self.target.outbound.min(outbound + self.dials.len());
    }

    /// Dials up to `count` eligible members, and returns their addresses.
    fn dial_some(
        &mut self,
        cx: &mut Context,
        members: &Membership,
        count: usize,
        is_eligible: impl Fn(MemberId, Wire) -> bool,
    ) -> Vec<Address> {
        let mut chosen = Vec::new();
        // In a small cluster, the target may exceed the number of other members for good.
        if count == 0 || self.links.len() + 1 >= members.view().len() {
            return chosen;
        }
        let may_dial =
            |address| address != cx.me && !self.links.contains_key(&address) && self.dials.may_begin(address);
        let candidates =
            members.view().members().filter(|m| may_dial(m.id.address) && is_eligible(m.id, m.wire));
        let mut candidates: Vec<(Address, u32)> =
            candidates.map(|m| (m.id.address, members.degree(m.id.address))).collect();
        for _ in 0..count {
            let Some(address) = topology::choose(cx.config.overlay, &candidates, &mut cx.rng) else { break };
            candidates.retain(|(other, _)| *other != address);
            self.dial(cx, members, address);
            chosen.push(address);
        }
        chosen
    }

    // ---- silent links ----

    /// Records that the pings to a neighbour went unanswered.
    pub(crate) fn handle_pings_missed(&mut self, now: Instant, neighbour: Address) {
        if let Some(link) = self.links.get_mut(&neighbour) {
            link.silent_from.get_or_insert(now + SILENT_AFTER);
        }
    }

    /// Records a frame from a neighbour, whose link then counts again.
    pub(crate) fn handle_link_frame(&mut self, neighbour: Address) {
        if let Some(link) = self.links.get_mut(&neighbour) {
            link.silent_from = None;
        }
    }

    /// Closes a silent link if others have taken its place within `max_neighbours`, and returns its neighbour.
    #[must_use]
    pub(crate) fn poll_eviction(&mut self, cx: &mut Context) -> Option<MemberId> {
        if self.links.len() <= cx.config.max_neighbours {
            return None;
        }
        let limited = || self.links().filter(|link| link.wire == Wire::Native);
        let id = limited().find(|link| link.is_silent(cx))?.id;
        if limited().count() <= cx.config.max_neighbours {
            return None;
        }
        self.unlink(cx, id.address, &CloseReason::Silent);
        self.dials.block(cx.now, id.address);
        Some(id)
    }

    /// Returns when the next link becomes silent.
    pub(super) fn silence_deadline(&self, now: Instant) -> Instant {
        let times = self.links().filter_map(|link| link.silent_from);
        times.filter(|from| *from > now).min().unwrap_or(Instant::NEVER)
    }
}
