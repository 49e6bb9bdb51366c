//! Rosters: the members and their degrees, as sent to joiners and observers.

use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::JSON_PEER_LIST_MAX;
use coterie_common::wire::message::{Roster, SharedRoster};
use coterie_common::{Instant, Member};
use rand::seq::SliceRandom;

use crate::core::context::Context;
use crate::core::presence::Presence;
use crate::core::registry::Registry;

/// The time for which a cached roster is reused. Peers choose their neighbours by its degrees, which take about this
/// long to reach a seed anyway.
const ROSTER_TTL: Knob<Duration> = Knob::new("ROSTER_TTL", Duration::from_millis(200));

/// A cache of the last roster. Without it, a mass join would build thousands of rosters.
#[derive(Clone, Debug, Default)]
pub(super) struct RosterCache {
    /// The last roster and the time at which it was built.
    last: Option<(Instant, SharedRoster)>,
}

impl RosterCache {
    /// Returns a roster of all members. For a `peer_list`, it is a random sample of at most `JSON_PEER_LIST_MAX`.
    pub(super) fn get(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        presence: &Presence,
        is_peer_list: bool,
    ) -> SharedRoster {
        let with_degree = |m: &Arc<Member>| (Arc::clone(m), presence.degree(m.id.address));
        let members = registry.members().map(with_degree);
        if is_peer_list && members.len() > JSON_PEER_LIST_MAX {
            let mut members: Vec<_> = members.collect();
            let (sample, _) = members.partial_shuffle(&mut cx.rng, JSON_PEER_LIST_MAX);
            return Roster { epoch: registry.epoch(), members: sample.to_vec() }.into();
        }
        let is_fresh = |(at, roster): &&(Instant, SharedRoster)| {
            roster.epoch == registry.epoch() && cx.now.since(*at) < ROSTER_TTL.get()
        };
        if let Some((_, last)) = self.last.as_ref().filter(is_fresh) {
            return last.clone();
        }
        let roster = SharedRoster::from(Roster { epoch: registry.epoch(), members: members.collect() });
        self.last = Some((cx.now, roster.clone()));
        roster
    }

    /// Panics if the cached roster is ahead of the registry.
    pub(super) fn verify(&self, registry: &Registry) {
        let cached_epoch = self.last.as_ref().map(|(_, roster)| roster.epoch);
        assert!(
            cached_epoch <= Some(registry.epoch()),
            "the roster at epoch {cached_epoch:?} is ahead of the view at epoch {}",
            registry.epoch()
        );
    }
}
