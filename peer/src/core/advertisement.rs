//! This peer's advertisement: its services without an ID, and whether it is draining.
//!
//! The peer sends its complete advertisement under a rising sequence number, until the catalog shows that number for
//! its present member ID. The same rule restores the advertisement after a rejoin, or after the seeds have lost it.
//!
//! The seeds omit the services that the member's token does not allow, and commit the rest. The peer then repeats the
//! update until a seed has sent the reasons. After a quota's refusal, it tries again under a new sequence number.

use std::collections::BTreeMap;

use coterie_common::history::Claims;
use coterie_common::{
    Advertisement, Catalog, CatalogUpdate, Epoch, Instant, MemberId, RejectReason, Rejection, ServiceUpdate,
};

use crate::core::context::Context;
use crate::core::effect::ServiceNotes;
use crate::core::resend::{REJECTED_RESEND, Resend};

/// How far the catalog has followed this peer's advertisement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AdvertisementProgress {
    /// The sequence number of the desired advertisement.
    pub sequence: u64,
    /// The sequence number that the catalog shows for the present member ID, if it has the desired maintenance mode.
    shown: Option<u64>,
    /// The desired services that the catalog lacks.
    missing: Vec<String>,
    earlier_refusals: (u64, BTreeMap<String, Rejection>),
}

impl AdvertisementProgress {
    /// Returns the result of the update with `sequence` or of a later one, or `None` if that is open. With a `service` that
    /// is still desired, it is the result of that service.
    pub fn result_of(&self, sequence: u64, service: Option<&str>) -> Option<Result<(), &Rejection>> {
        self.shown.filter(|shown| *shown >= sequence)?;
        let (refused_sequence, refusals) = &self.earlier_refusals;
        match self.missing.iter().find(|name| Some(name.as_str()) == service) {
            Some(name) => refusals.get(name).filter(|_| *refused_sequence >= sequence).map(Err),
            None => Some(Ok(())),
        }
    }
}

/// The advertisement that the application wants, and its progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnAdvertisement {
    desired: Advertisement,
    /// The reasons of `desired`, and the causes of the changes that the catalog does not show yet.
    notes: ServiceNotes,
    /// Whether the last update has omitted the reasons, because no seed had announced cluster version 6.
    has_omitted_reasons: bool,
    /// The sequence number of `desired`.
    sequence: u64,
    /// The sequence number at which the maintenance mode last started or ended.
    mode_sequence: u64,
    /// The member ID under which an update was last sent. The seeds have no services of any later one.
    sent_as: Option<MemberId>,
    /// The last update from this peer's address that the catalog shows.
    committed: Option<(MemberId, u64)>,
    /// The seeds' reason for rejecting `desired`.
    rejection: Option<Rejection>,
    /// The desired services that the committed update lacks, until a seed has sent the reasons.
    unexplained: Vec<String>,
    /// The reasons that a seed has sent for the current update. They may precede the catalog.
    reasons: BTreeMap<String, Rejection>,
    /// The last reasons for an update before the current one, with its sequence number.
    earlier_refusals: (u64, BTreeMap<String, Rejection>),
    /// The refused services of the last update that is committed and explained.
    refused: BTreeMap<String, Rejection>,
    /// When to send `desired` again, because a quota refused a part of it.
    retry_at: Option<Instant>,
    resend: Resend,
}

impl OwnAdvertisement {
    /// Handles the part of the catalog that came with the view at `epoch`. Returns whether it shows a new update from
    /// this peer.
    pub(crate) fn handle_catalog(&mut self, cx: &mut Context, update: &CatalogUpdate, epoch: Epoch) -> bool {
        let own =
            update.members.iter().find(|it| it.member.address == cx.me && Some(it.member) == self.sent_as);
        let Some(own) = own.filter(|own| self.committed != Some((own.member, own.sequence))) else {
            return false;
        };
        self.committed = Some((own.member, own.sequence));
        if own.sequence == self.sequence {
            self.rejection = None;
            // A drain keeps its cause, because a rejoin repeats it.
            if !self.desired.is_draining {
                self.notes.claims = Claims::default();
            }
            let names = self.desired.services.keys();
            self.unexplained =
                names.filter(|name| !own.advertisement.services.contains_key(*name)).cloned().collect();
            self.explain_refusals(cx.now);
        }
        cx.log(own.line(epoch));
        true
    }

    /// Handles the catalog that came with a whole view.
    pub(crate) fn handle_whole_catalog(&mut self, cx: &mut Context, update: &CatalogUpdate, epoch: Epoch) {
        // After `--force-new-cluster`, the seeds may lack an update that the lost ones had committed.
        self.committed.take_if(|(member, _)| update.members.iter().all(|it| it.member != *member));
        self.handle_catalog(cx, update, epoch);
    }

    /// Replaces the desired advertisement. The shell has checked it.
    pub(crate) fn set(&mut self, advertisement: Advertisement, notes: ServiceNotes) {
        let has_new_cause =
            advertisement.is_draining && !notes.claims.is_empty() && notes.claims != self.notes.claims;
        if advertisement != self.desired || notes.reasons != self.notes.reasons || has_new_cause {
            if advertisement.is_draining != self.desired.is_draining || has_new_cause {
                self.notes.claims = notes.claims;
            }
            if !self.reasons.is_empty() {
                self.earlier_refusals = (self.sequence, std::mem::take(&mut self.reasons));
            }
            self.sequence += 1;
            if advertisement.is_draining != self.desired.is_draining {
                self.mode_sequence = self.sequence;
            }
            (self.desired, self.notes.reasons) = (advertisement, notes.reasons);
            self.refused.retain(|name, _| self.desired.services.contains_key(name));
            self.restart();
        }
    }

    /// Returns the cause of the last change of the maintenance mode.
    pub(crate) fn claims(&self) -> Claims {
        self.notes.claims.clone()
    }

    /// Appends the cause of the drain to the claim about one of its effects.
    pub(crate) fn with_drain_cause(&self, effect: &str) -> String {
        self.notes
            .claims
            .get(Claims::MEMBER)
            .map_or_else(|| effect.to_owned(), |cause| format!("{effect}; {cause}"))
    }

    pub(crate) fn has_omitted_reasons(&self) -> bool {
        self.has_omitted_reasons
    }

    /// Makes a new update due if there are reasons. Call it when the seeds accept them.
    pub(crate) fn send_omitted_reasons(&mut self) {
        self.has_omitted_reasons = false;
        if !self.notes.reasons.is_empty() {
            self.sequence += 1;
            self.restart();
        }
    }

    /// Returns whether the desired advertisement drains this peer.
    pub(crate) fn is_draining(&self) -> bool {
        self.desired.is_draining
    }

    /// Makes an update due at once.
    fn restart(&mut self) {
        self.rejection = None;
        self.unexplained.clear();
        self.reasons.clear();
        self.retry_at = None;
        self.resend.restart();
    }

    /// Handles a seed's list of the services that the update with `sequence` was committed without.
    pub(crate) fn handle_refused(&mut self, now: Instant, sequence: u64, refused: Vec<(String, Rejection)>) {
        if sequence == self.sequence {
            self.reasons = refused.into_iter().collect();
            if !self.unexplained.is_empty() {
                self.explain_refusals(now);
            }
        } else if (self.earlier_refusals.0..self.sequence).contains(&sequence) {
            self.earlier_refusals = (sequence, refused.into_iter().collect());
        }
    }

    /// Completes the committed update, if each service that it lacks has a reason.
    fn explain_refusals(&mut self, now: Instant) {
        let explain = |name: &String| Some((name.clone(), self.reasons.get(name)?.clone()));
        let Some(refused) = self.unexplained.iter().map(explain).collect() else { return };
        self.refused = refused;
        self.unexplained.clear();
        // A scope does not change while this peer is a member.
        let is_retryable =
            self.refused.values().any(|rejection| rejection.reason != RejectReason::NotAllowed);
        self.retry_at = is_retryable.then(|| now + REJECTED_RESEND);
    }

    /// Returns the services that the seeds have last refused, by name.
    pub(crate) fn refused(&self) -> &BTreeMap<String, Rejection> {
        &self.refused
    }

    /// Returns whether the seeds have the desired advertisement for `me`, and no earlier update can replace it.
    pub(crate) fn is_committed(&self, me: Option<MemberId>) -> bool {
        match me.filter(|me| self.sent_as == Some(*me)) {
            Some(me) => self.committed == Some((me, self.sequence)),
            None => self.desired.is_empty(),
        }
    }

    /// Returns whether the seeds have committed or rejected the desired advertisement of `me`, or `None` if that is open.
    pub(crate) fn outcome(&self, me: Option<MemberId>) -> Option<Result<(), &Rejection>> {
        if self.is_committed(me) {
            return (self.unexplained.is_empty() || self.sent_as != me).then_some(Ok(()));
        }
        // Seeds reject an empty advertisement only if they support no services, and then they hold none of this peer.
        self.rejection().map(|rejection| if self.desired.is_empty() { Ok(()) } else { Err(rejection) })
    }

    /// Returns whether the catalog shows the desired maintenance mode of `me`. No update in flight then has another.
    pub(crate) fn is_mode_committed(&self, me: MemberId) -> bool {
        self.committed.is_some_and(|(member, shown)| member == me && shown >= self.mode_sequence)
    }

    /// Compares the catalog with the desired advertisement of `me`.
    pub(crate) fn progress(&self, me: Option<MemberId>, catalog: &Catalog) -> AdvertisementProgress {
        let mut progress = AdvertisementProgress { sequence: self.sequence, ..Default::default() };
        if let Some((member, shown)) = self.committed
            && me.is_some_and(|me| self.is_mode_committed(me))
        {
            let listed = catalog.advertised_by(member);
            let is_missing = |name: &&String| listed.is_none_or(|it| !it.services.contains_key(*name));
            progress.missing = self.desired.services.keys().filter(is_missing).cloned().collect();
            progress.shown = Some(shown);
            progress.earlier_refusals.clone_from(&self.earlier_refusals);
        }
        progress
    }

    /// Returns why the seeds have rejected the desired advertisement.
    pub(crate) fn rejection(&self) -> Option<&Rejection> {
        self.rejection.as_ref()
    }

    /// Handles a seed's rejection of the update with `sequence`. A temporary failure is left to the next resend.
    pub(crate) fn handle_rejected(&mut self, now: Instant, sequence: u64, rejection: Rejection) {
        if sequence == self.sequence
            && matches!(
                rejection.reason,
                RejectReason::Limit | RejectReason::BadRequest | RejectReason::NotAllowed
            )
        {
            self.reject(now, rejection);
        }
    }

    /// Rejects the desired advertisement, and delays its next update.
    pub(crate) fn reject(&mut self, now: Instant, rejection: Rejection) {
        self.rejection = Some(rejection);
        self.resend.move_to(now + REJECTED_RESEND);
    }

    /// Handles a seed's announcement that the cluster version supports services.
    pub(crate) fn handle_upgraded(&mut self) {
        if self.rejection.as_ref().is_some_and(|rejection| rejection.reason == RejectReason::BadRequest) {
            self.restart();
        }
    }

    /// Returns the attempt number and the update of `me`, if one is due.
    #[must_use]
    pub(crate) fn poll_update(
        &mut self,
        now: Instant,
        me: MemberId,
        has_reasons: bool,
    ) -> Option<(usize, ServiceUpdate)> {
        if now < self.deadline(me) {
            return None;
        }
        if self.sent_as.replace(me) != Some(me) {
            self.restart();
        } else if self.retry_at.take().is_some() {
            // The seeds ignore a sequence number that they have applied.
            self.sequence += 1;
            self.restart();
        }
        let mut update = ServiceUpdate::new(me, self.sequence, self.desired.clone());
        if has_reasons {
            update.reasons.clone_from(&self.notes.reasons);
        }
        self.has_omitted_reasons |= update.reasons != self.notes.reasons;
        Some((self.resend.record_attempt(now), update))
    }

    /// Returns when the next update of `me` is due, or `Instant::NEVER` if the seeds have the desired advertisement.
    pub(crate) fn deadline(&self, me: MemberId) -> Instant {
        let is_committed = self.is_committed(Some(me));
        if self.sent_as != Some(me) {
            if is_committed { Instant::NEVER } else { Instant::START }
        } else if is_committed && self.unexplained.is_empty() {
            self.retry_at.unwrap_or(Instant::NEVER)
        } else {
            self.resend.due_at()
        }
    }

    /// Forgets the updates sent, because the seeds have another history in which member IDs may repeat.
    pub(crate) fn forget_history(&mut self) {
        self.sent_as = None;
        self.committed = None;
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation, Service};

    use super::*;

    fn me() -> MemberId {
        MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(5) }
    }

    /// Returns a peer with one update for each of `drains`. Each gives `web` another port.
    fn after_updates(drains: &[bool]) -> OwnAdvertisement {
        let mut own = OwnAdvertisement::default();
        for (port, &is_draining) in (80..).zip(drains) {
            let services = [("web".to_owned(), Service { port, is_healthy: true })].into();
            let mut advertisement = Advertisement::default();
            (advertisement.services, advertisement.is_draining) = (services, is_draining);
            own.set(advertisement, ServiceNotes::default());
        }
        own
    }

    #[test]
    fn drain_is_committed_from_its_last_start() {
        let mut own = after_updates(&[true, false, true, true]);
        for shown in 1..=3 {
            own.committed = Some((me(), shown));
            assert_eq!(own.is_mode_committed(me()), shown == 3);
            assert_eq!(
                own.progress(Some(me()), &Catalog::default()).result_of(1, None),
                (shown == 3).then_some(Ok(()))
            );
        }
        assert_eq!(own.progress(Some(me()), &Catalog::default()).result_of(4, None), None);
        assert_eq!(own.progress(None, &Catalog::default()).result_of(1, None), None);
    }

    #[test]
    fn refusal_of_an_earlier_update_ends_only_the_calls_up_to_it() {
        let mut own = after_updates(&[false; 4]);
        own.committed = Some((me(), 3));
        assert_eq!(own.progress(Some(me()), &Catalog::default()).result_of(2, Some("web")), None);
        let limit = Rejection::from(RejectReason::Limit);
        own.handle_refused(Instant::START, 2, vec![("web".to_owned(), limit.clone())]);
        let progress = own.progress(Some(me()), &Catalog::default());
        assert_eq!([2, 3].map(|call| progress.result_of(call, Some("web"))), [Some(Err(&limit)), None]);

        // This refusal precedes the next change, but the catalog follows it.
        own.handle_refused(Instant::START, 4, vec![("web".to_owned(), limit.clone())]);
        own.set(after_updates(&[false]).desired, ServiceNotes::default());
        own.committed = Some((me(), 4));
        assert_eq!(
            own.progress(Some(me()), &Catalog::default()).result_of(4, Some("web")),
            Some(Err(&limit))
        );
    }

    #[test]
    fn only_a_final_rejection_of_the_current_update_counts() {
        let mut services = OwnAdvertisement { sequence: 2, ..OwnAdvertisement::default() };
        for (sequence, reason, counts) in [
            (1, RejectReason::Limit, false),
            (2, RejectReason::NoQuorum, false),
            (2, RejectReason::Limit, true),
        ] {
            services.handle_rejected(Instant::START, sequence, reason.into());
            assert_eq!(services.rejection().is_some(), counts, "{reason:?} of update {sequence}");
        }
    }
}
