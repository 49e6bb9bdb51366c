//! This peer's advertisement: its services without an ID, and whether it is draining.
//!
//! A seed answers a committed update only if the member's token has kept a service out of it. Otherwise the catalog
//! is the answer, because it shows every service of the update.

use coterie_common::history::Claims;
use coterie_common::wire::message::OwnAction;
use coterie_common::{
    Advertisement, CatalogUpdate, Epoch, HealthReasons, Instant, MemberId, Rejection, ServiceError,
    ServiceUpdate,
};

use crate::core::context::Context;
use crate::core::effect::ServiceNotes;
use crate::core::record_sender::{Contents, Header, ItemErrors, RecordSender};

/// The advertisement that the application wants, and its progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnAdvertisement {
    /// Its state includes the reasons of the unhealthy services.
    pub(crate) sender: RecordSender<(Advertisement, HealthReasons)>,
    /// The cause of the last change of the maintenance mode. A drain keeps it, because a rejoin repeats the drain.
    claims: Claims,
    /// The first update after that change.
    mode_sequence: u64,
    /// The revision of that change.
    mode_revision: u64,
}

impl OwnAdvertisement {
    /// Replaces the desired advertisement. The shell has checked it.
    pub(crate) fn set(&mut self, advertisement: Advertisement, notes: ServiceNotes) {
        if advertisement.is_draining != self.is_draining() {
            (self.claims, self.mode_sequence) = (notes.claims, self.sender.next_sequence());
            self.mode_revision = self.sender.revision() + 1;
        } else if advertisement.is_draining && !notes.claims.is_empty() && notes.claims != self.claims {
            self.claims = notes.claims;
            self.sender.mark_changed();
        }
        self.sender.set((advertisement, notes.reasons));
    }

    /// Returns the cause of the last change of the maintenance mode.
    pub(crate) fn claims(&self) -> Claims {
        self.claims.clone()
    }

    /// Appends the cause of the drain to the claim about one of its effects.
    pub(crate) fn with_drain_cause(&self, effect: &str) -> String {
        self.claims
            .get(Claims::MEMBER)
            .map_or_else(|| effect.to_owned(), |cause| format!("{effect}; {cause}"))
    }

    /// Returns whether the desired advertisement drains this peer.
    pub(crate) fn is_draining(&self) -> bool {
        self.sender.desired().0.is_draining
    }

    /// Returns whether the catalog shows the desired maintenance mode. No update in flight then has another.
    pub(crate) fn is_mode_committed(&self) -> bool {
        self.sender.shown() >= self.mode_sequence
    }

    /// Returns why the seeds have rejected the last update that they have decided about.
    pub(crate) fn rejection(&self) -> Option<&ServiceError> {
        self.sender.outcomes().last().rejection.as_ref()
    }

    /// Returns that rejection, if its update had the desired maintenance mode.
    pub(crate) fn mode_rejection(&self) -> Option<&ServiceError> {
        self.rejection().filter(|_| self.sender.outcomes().last().revision >= self.mode_revision)
    }

    /// Returns the desired services that the last committed update lacks, by name.
    pub(crate) fn refused(&self) -> impl Iterator<Item = (&String, &ServiceError)> {
        let desired = &self.sender.desired().0.services;
        self.sender.outcomes().refused().iter().filter(|(name, _)| desired.contains_key(*name))
    }

    fn own_part<'a>(&self, update: &'a CatalogUpdate) -> Option<&'a ServiceUpdate> {
        update.members.iter().map(AsRef::as_ref).find(|it| Some(it.member) == self.sender.sent_as())
    }

    /// Handles the part of the catalog that came with the view at `epoch`. Returns whether it shows a new update from
    /// this peer.
    pub(crate) fn handle_catalog(&mut self, cx: &mut Context, update: &CatalogUpdate, epoch: Epoch) -> bool {
        let Some(own) = self.own_part(update) else { return false };
        if !self.sender.handle_shown(cx.now, own.sequence) {
            return false;
        }
        let mut sent = self.sender.unanswered(own.sequence).into_iter().flat_map(|it| &it.items);
        if sent.all(|name| own.advertisement.services.contains_key(name)) {
            self.sender.handle_committed(cx.now, own.sequence, ItemErrors::new());
        }
        if !self.is_draining() && self.is_mode_committed() {
            self.claims = Claims::default();
        }
        cx.log(own.line(epoch));
        true
    }

    /// Handles the catalog that came with a whole view.
    pub(crate) fn handle_whole_catalog(&mut self, cx: &mut Context, update: &CatalogUpdate, epoch: Epoch) {
        self.sender.check_for_loss(self.own_part(update).map_or(0, |own| own.sequence));
        self.handle_catalog(cx, update, epoch);
    }

    /// Handles the end of the member ID. A call returns only once the catalog shows its services, even if it changes nothing.
    pub(crate) fn handle_removed(&mut self) {
        self.sender.forget_acceptance();
        self.sender.handle_removed();
    }

    /// Handles a seed's list of the services that the update with `sequence` was committed without.
    pub(crate) fn handle_refused(&mut self, now: Instant, sequence: u64, refused: Vec<(String, Rejection)>) {
        let errors = refused.into_iter().map(|(name, rejection)| (name, (&rejection).into())).collect();
        self.sender.handle_committed(now, sequence, errors);
    }

    /// Returns the attempt number and the update of `me`, if one is due.
    #[must_use]
    pub(crate) fn poll_update(&mut self, now: Instant, me: MemberId) -> Option<(usize, OwnAction)> {
        self.sender.poll_update(now, me, build)
    }
}

/// Builds an update.
fn build((advertisement, reasons): &(Advertisement, HealthReasons), header: Header) -> (OwnAction, Contents) {
    let mut update = ServiceUpdate::new(header.member, header.sequence, advertisement.clone());
    update.reasons = reasons.clone();
    let contents =
        Contents { items: advertisement.services.keys().cloned().collect(), ..Contents::default() };
    (OwnAction::Services(update), contents)
}
