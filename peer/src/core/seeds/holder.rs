//! This peer's request for a lease, and the warnings about a lease that is missing or too short.
//!
//! The peer keeps the request until its process ends. It sends it on each new session, including after a rejoin.

use std::time::Duration;

use coterie_common::base::limits::LEASE_RANGE;
use coterie_common::detection::lease::lease_for_round_trip;
use coterie_common::health::warnings::{LEASE_TOO_SHORT, NO_LEASE};
use coterie_common::wire::message::{HolderMessage, Lease, SessionMessage};
use coterie_common::{Extensions, Incarnation, Instant, Message, Version, majority};

use super::SeedSessions;
use super::session::{SessionState, redial_max};
use crate::core::context::Context;
use crate::core::effect::SeedSlot;

impl SeedSessions {
    /// Asks the seeds for leases of their length, unless this peer wants a lease already.
    pub(crate) fn want_lease(&mut self, cx: &mut Context) {
        if self.wanted_lease.is_none() {
            self.wanted_lease = Some(*LEASE_RANGE.end());
            self.open().collect::<Vec<_>>().into_iter().for_each(|seed| self.request_lease(cx, seed));
        }
    }

    /// Sends the lease request to `seed` and schedules a ping, once per session and only from cluster version 9.
    pub(super) fn request_lease(&mut self, cx: &mut Context, seed: SeedSlot) {
        let is_ninth = self.is_ninth(cx, seed);
        let slot = self.slots.get_mut(seed);
        if let (Some(time), SessionState::Up { pinged, .. }) = (self.wanted_lease, &mut slot.state)
            && is_ninth
            && !std::mem::replace(&mut slot.session.has_requested_lease, true)
        {
            *pinged = None;
            let request = HolderMessage::Request { time, extensions: Extensions::default() };
            self.send(cx, seed, Message::Session(SessionMessage::Holder(request)));
        }
    }

    /// Records a seed's lease length, and its grant to this member if there is one.
    ///
    /// A cluster of version 8 with `--lease` makes every member a holder. Such a member stays one after the upgrade.
    pub(crate) fn handle_lease(
        &mut self,
        cx: &mut Context,
        seed: SeedSlot,
        lease: Lease,
        own: Option<Incarnation>,
    ) {
        if own.is_some() && lease.granted == own {
            self.want_lease(cx);
            if cx.config.lease.is_some_and(|wanted| wanted < lease.time)
                && !std::mem::replace(&mut self.has_warned_of_length, true)
            {
                cx.warn(format!("this member has the seeds' lease of {:?}; a shorter one needs cluster version 9, and then a restart", lease.time));
            }
        }
        // A seed that replays an old log announces its lease to every member.
        if self.wanted_lease.is_none() {
            return;
        }
        self.slots.get_mut(seed).session.lease = lease.time.clamp(*LEASE_RANGE.start(), *LEASE_RANGE.end());
        self.redial_max = self.slots.lease().map(redial_max);
        if let Some(own) = own {
            self.leases.record(cx.now, seed, lease, own);
        }
    }

    /// Returns the shortest lease that a seed has announced on its latest session.
    pub(crate) fn lease(&self) -> Option<Duration> {
        self.slots.lease()
    }

    /// Returns when this member's lease ends, as of the last step. `None` if it had none then.
    pub(crate) fn active_until(&self) -> Option<Instant> {
        self.leases.published()
    }

    /// Returns whether this peer wants a lease and has none.
    pub(crate) fn lacks_lease(&self) -> bool {
        self.wanted_lease.is_some() && self.active_until().is_none()
    }

    /// Like [`lacks_lease`](Self::lacks_lease), but a peer's first campaign does not make it fail its health check.
    pub(crate) fn misses_lease(&self, cx: &Context) -> bool {
        self.lacks_lease() && (cx.config.lease.is_some() || self.leases.has_been_active())
    }

    /// Returns why this peer has no lease, and the remedy.
    pub(crate) fn explain_missing_lease(&self) -> &'static str {
        let is_old =
            |seed| self.slots.get(seed).session.cluster_version.is_some_and(|it| it < Version::NINTH);
        if self.lease().is_none() && self.open().any(is_old) {
            "its seeds grant no leases; restart each with --lease 10s, or run `coterie upgrade`"
        } else {
            "too few seeds have granted it a lease; check that it reaches all of them"
        }
    }

    /// Takes a sample of the round trip to `seed`. The estimate rises slowly, so a stall of either end is no delay.
    pub(crate) fn record_round_trip(&mut self, seed: SeedSlot, sample: Duration) {
        let estimate = &mut self.slots.get_mut(seed).session.round_trip;
        let rise = |known: Duration| known + (known / 4).max(Duration::from_millis(10));
        *estimate = Some(estimate.map_or(sample, |known| sample.min(rise(known))));
    }

    pub(super) fn update_lease_warnings(&self, cx: &mut Context) {
        cx.set_warning(&NO_LEASE, self.misses_lease(cx).then(|| self.explain_missing_lease().to_owned()));
        cx.set_warning(&LEASE_TOO_SHORT, self.explain_short_lease());
    }

    /// Returns the advice if the lease does not fit the round trip within which a majority of the seeds answers.
    fn explain_short_lease(&self) -> Option<String> {
        let lease = self.lease()?;
        let mut all: Vec<_> =
            self.open().filter_map(|seed| self.slots.get(seed).session.round_trip).collect();
        all.sort_unstable();
        let fitting = lease_for_round_trip(*all.get(majority(self.slots.in_use().count().max(1)) - 1)?);
        (fitting > lease).then(|| format!("the lease is {lease:?}; use --lease {fitting:?} or longer"))
    }
}
