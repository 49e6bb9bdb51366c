//! The instances that this peer registers.
//!
//! An update is complete when a seed has answered it and the catalog shows it. The answer carries the refusals. The
//! catalog lets the application read its own change, and reveals when the seeds have lost it.
//!
//! At cluster version 6, an update that follows a complete one has only its difference from the catalog. If the seeds
//! cannot apply that, the peer sends the whole record under a new sequence number.
//!
//! If the cluster is too old for an instance, the peer changes to a *basic* record until the cluster is upgraded.

mod basic;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use coterie_common::history::Claims;
use coterie_common::state::record::{Record, RecordUpdate, Refusals};
use coterie_common::{
    CatalogUpdate, Epoch, Feature, InstanceChanges, Instant, MemberId, RejectReason, Rejection, ServiceError,
    ServiceInstance, differing_ids,
};

use crate::core::context::Context;
use crate::core::record_sender::RecordSender;
use crate::core::resend::REJECTED_RESEND;

/// The error of each instance that the seeds have not accepted, by ID.
pub type InstanceErrors = BTreeMap<String, ServiceError>;

/// The number of incomplete updates that are kept. Without a quorum, every change adds one.
const OPEN_UPDATES_MAX: usize = 64;

/// An update that is not complete.
#[derive(Clone, Debug)]
struct OpenUpdate {
    sequence: u64,
    revision: u64,
    /// Whether it has the whole record, and not only changes.
    is_whole: bool,
    /// The IDs of its items, until a seed answers it. The refusals are positions in them.
    unanswered: Option<Vec<String>>,
    /// The errors of the instances that it omits, and of those that the answer refuses.
    errors: InstanceErrors,
}

fn ids_of(items: &[Arc<ServiceInstance>]) -> Vec<String> {
    items.iter().map(|it| it.id.clone()).collect()
}

/// Returns the errors for `refused`, whose positions are those in `ids`.
fn errors_of(ids: &[String], refused: &Refusals) -> InstanceErrors {
    let errors = refused.iter().filter_map(|(position, rejection)| {
        let id = ids.get(usize::try_from(*position).ok()?)?;
        Some((id.clone(), rejection.into()))
    });
    errors.collect()
}

/// This peer's record of instances.
#[derive(Clone, Debug, Default)]
pub(crate) struct Instances {
    /// The application's instances, ordered by ID.
    given: Vec<Arc<ServiceInstance>>,
    /// The record for the seeds. It equals `given` unless it is basic.
    desired: Vec<Arc<ServiceInstance>>,
    /// Whether `desired` is limited to what cluster version 5 can store.
    is_basic: bool,
    /// The given instances that a basic record cannot express.
    unsupported: InstanceErrors,
    /// The causes of the changes that the seeds have not decided about.
    pub(crate) claims: Claims,
    /// The number of times that the application has set `desired`.
    revision: u64,
    /// The updates that are not complete, oldest first.
    open: VecDeque<OpenUpdate>,
    /// The revision and the errors of the last complete update.
    decided: Option<(u64, InstanceErrors)>,
    sender: RecordSender,
    /// The member ID under which an update was last sent. The seeds have no instances of any later one.
    sent_as: Option<MemberId>,
    /// The sequence number that the catalog shows for `sent_as`.
    shown: u64,
    /// The instances that the catalog shows with that number.
    shown_instances: Vec<Arc<ServiceInstance>>,
    /// The items of the last update, if it has only changes. Its refusals are positions in them.
    sent_changes: Option<Vec<Arc<ServiceInstance>>>,
    /// The highest sequence number that a seed has answered as committed, with its refusals.
    answer: Option<(u64, Refusals)>,
    /// The result of `desired` under `sent_as`, once it is known.
    outcome: Option<InstanceErrors>,
    /// When to send `desired` again, because it was not accepted completely.
    retry_at: Option<Instant>,
    /// Whether a seed has rejected an update for the cluster's version. Another seed may have committed an earlier one.
    is_rejected: bool,
}

impl Instances {
    /// Replaces the desired instances. The shell has checked them.
    pub(crate) fn set(&mut self, instances: Vec<Arc<ServiceInstance>>) {
        self.revision += 1;
        self.given = instances;
        self.update_desired();
    }

    /// Chooses whether the record is limited to what cluster version 5 can store.
    pub(crate) fn set_basic(&mut self, is_basic: bool) {
        if std::mem::replace(&mut self.is_basic, is_basic) != is_basic {
            self.forget_decisions();
            self.update_desired();
        }
    }

    pub(crate) fn is_basic(&self) -> bool {
        self.is_basic
    }

    fn update_desired(&mut self) {
        let (desired, unsupported) = if self.is_basic {
            basic::record(&self.given, &self.shown_instances)
        } else {
            (self.given.clone(), InstanceErrors::new())
        };
        self.unsupported = unsupported;
        if desired != self.desired {
            self.desired = desired;
            self.restart();
        }
    }

    /// Returns whether the whole record needs cluster version 6.
    fn is_extended(&self) -> bool {
        self.desired.iter().any(|instance| instance.version().supports(Feature::ConsulFields))
    }

    fn restart(&mut self) {
        self.outcome = None;
        self.retry_at = None;
        self.sender.mark_changed();
    }

    /// Forgets the results of earlier updates, because the seeds may decide otherwise about the same instances.
    fn forget_decisions(&mut self) {
        self.open.clear();
        self.decided = None;
    }

    /// Records that the catalog shows none of the updates sent.
    fn forget_shown(&mut self) {
        self.shown = 0;
        self.forget_decisions();
    }

    /// Returns whether the catalog shows an update of `me`.
    pub(crate) fn is_in_catalog(&self, me: MemberId) -> bool {
        self.has_sent_as(me) && self.shown > 0
    }

    fn has_sent_as(&self, me: MemberId) -> bool {
        self.sent_as == Some(me)
    }

    /// Returns the errors of the desired instances of `me`, or `None` while the seeds have not decided.
    pub(crate) fn outcome(&self, me: Option<MemberId>) -> Option<InstanceErrors> {
        let mut errors = match me.filter(|me| self.has_sent_as(*me)) {
            Some(_) => self.outcome.clone()?,
            None => self.desired.is_empty().then(InstanceErrors::default)?,
        };
        errors.extend(self.unsupported.clone());
        Some(errors)
    }

    /// Returns how many times the application has set the instances since the last complete update, and its errors.
    ///
    /// Refusals apply only to their member ID. An acceptance outlasts a removal, so that a repeated call does not wait for
    /// the seeds.
    pub(crate) fn last_decision(&self, me: Option<MemberId>) -> Option<(u64, &InstanceErrors)> {
        let (revision, errors) = self.decided.as_ref()?;
        (errors.is_empty() || self.sent_as == me).then_some((self.revision - revision, errors))
    }

    /// Describes one error of the last outcome, if there is any.
    pub(crate) fn first_error(&self) -> Option<String> {
        let (id, error) = self.outcome.iter().flatten().chain(&self.unsupported).next()?;
        Some(format!("instance {id:?}: {error}"))
    }

    /// Handles the part of the catalog that came with the view at `epoch`. Returns whether it shows a new update from
    /// this peer.
    pub(crate) fn handle_catalog(&mut self, cx: &mut Context, update: &CatalogUpdate, epoch: Epoch) -> bool {
        let own = update.instances.iter().find(|it| Some(it.member) == self.sent_as);
        let Some(own) = own else { return false };
        self.shown_instances.clone_from(&own.instances);
        if std::mem::replace(&mut self.shown, own.sequence) == own.sequence {
            return false;
        }
        cx.log(own.line(epoch));
        self.complete(cx.now);
        true
    }

    /// Handles the catalog that came with a whole view. After a recovery, it may lack a committed update.
    pub(crate) fn handle_whole_catalog(
        &mut self,
        cx: &mut Context,
        update: Option<&CatalogUpdate>,
        epoch: Epoch,
    ) {
        let own =
            update.and_then(|update| update.instances.iter().find(|it| Some(it.member) == self.sent_as));
        let sequence = own.map_or(0, |own| own.sequence);
        self.open.retain(|it| it.unanswered.is_some() || it.sequence <= sequence);
        if sequence < self.shown {
            self.forget_shown();
            self.restart();
        }
        if let Some(update) = update {
            self.handle_catalog(cx, update, epoch);
        }
    }

    /// Handles a seed's answer to the update with `sequence`. A temporary failure is left to the next resend.
    pub(crate) fn handle_answer(&mut self, now: Instant, sequence: u64, result: Result<Refusals, Rejection>) {
        if self.answer.as_ref().is_some_and(|(committed, _)| sequence <= *committed) {
            return;
        }
        match result {
            Ok(refused) => {
                if sequence < self.sender.next_sequence() {
                    if let Some(update) = self.open.iter_mut().find(|it| it.sequence == sequence)
                        && let Some(ids) = update.unanswered.take()
                    {
                        update.errors.extend(errors_of(&ids, &refused));
                    }
                    self.answer = Some((sequence, refused));
                    self.complete(now);
                }
            }
            Err(Rejection { reason: RejectReason::Superseded | RejectReason::BadRequest, .. })
                if self.sent_changes.is_some() && sequence == self.sender.next_sequence() - 1 =>
            {
                self.send_whole();
            }
            Err(rejection) if rejection.reason == RejectReason::BadRequest => {
                // Under steady changes, the next update leaves before a distant seed's answer arrives.
                let is_open = sequence == self.sender.next_sequence() - 1
                    || self.open.iter().any(|it| it.sequence == sequence && it.is_whole);
                if is_open && self.is_extended() {
                    self.set_basic(true);
                    self.sender.expedite();
                } else if self.sender.is_current(sequence) {
                    self.reject(now, &rejection);
                }
            }
            Err(_) => {}
        }
    }

    /// Replaces the changes in flight with a new update. That is whole, because the catalog does not show them.
    fn send_whole(&mut self) {
        self.sender.mark_changed();
        self.sender.expedite();
    }

    /// Completes the answered updates that the catalog shows.
    fn complete(&mut self, now: Instant) {
        let Some((sequence, refused)) = &self.answer else { return };
        // Under steady changes, a late catalog may never show the last answered update.
        while let Some(update) = self.open.pop_front_if(|it| it.sequence <= self.shown.min(*sequence)) {
            if update.unanswered.is_none() {
                self.decided = Some((update.revision, update.errors));
            }
        }
        if *sequence > self.shown {
            return;
        }
        self.sender.confirm(*sequence);
        if self.sender.is_current(*sequence) {
            let items = self.sent_changes.as_ref().unwrap_or(&self.desired);
            self.set_outcome(now, errors_of(&ids_of(items), refused));
        }
    }

    /// Rejects all desired instances of `me`, because no connected seed supports them.
    pub(crate) fn handle_unsupported(&mut self, now: Instant, me: MemberId, rejection: &Rejection) {
        if self.outcome(Some(me)).is_none() {
            self.sent_as = Some(me);
            self.reject(now, rejection);
        }
    }

    fn reject(&mut self, now: Instant, rejection: &Rejection) {
        self.sender.cancel();
        self.is_rejected = true;
        self.set_outcome(now, self.errors_from(rejection));
    }

    /// Returns `rejection` as the error of every desired instance.
    pub(crate) fn errors_from(&self, rejection: &Rejection) -> InstanceErrors {
        self.desired.iter().map(|instance| (instance.id.clone(), rejection.into())).collect()
    }

    fn set_outcome(&mut self, now: Instant, errors: InstanceErrors) {
        // A scope does not change while this peer is a member.
        let is_retryable = errors.values().any(|error| !matches!(error, ServiceError::NotAllowed(_)));
        self.retry_at = is_retryable.then(|| now + REJECTED_RESEND);
        self.outcome = Some(errors);
        self.claims = Claims::default();
    }

    /// Handles a seed's announcement that the cluster version supports instances.
    pub(crate) fn handle_upgraded(&mut self) {
        if std::mem::take(&mut self.is_rejected) {
            self.restart();
        }
    }

    /// Returns when the next update of `me` is due, or `Instant::NEVER` if the seeds have the desired instances.
    pub(crate) fn deadline(&self, me: MemberId) -> Instant {
        if self.has_sent_as(me) {
            self.sender.deadline().min(self.retry_at.unwrap_or(Instant::NEVER))
        } else if self.desired.is_empty() {
            Instant::NEVER
        } else {
            Instant::START
        }
    }

    /// Returns the attempt number and the update of `me`. Call it when the deadline has passed.
    /// `allows_changes` is whether the seeds that get the update accept changes of single instances.
    pub(crate) fn next_update(
        &mut self,
        now: Instant,
        me: MemberId,
        allows_changes: bool,
    ) -> (usize, RecordUpdate) {
        if self.sent_as.replace(me) != Some(me) {
            self.forget_shown();
            self.restart();
        } else if self.retry_at.take_if(|at| now >= *at).is_some() {
            self.sender.mark_changed();
        }
        if self.sent_changes.is_some() && !allows_changes {
            self.send_whole();
        }
        let sequence = self.sender.next_sequence();
        // The seeds may or may not commit an update that the catalog does not show yet.
        let base = Some(self.shown).filter(|shown| allows_changes && *shown > 0 && *shown == sequence - 1);
        self.sender.next_update(now, me, || {
            let changes = base.and_then(|base| {
                InstanceChanges::of(base, differing_ids(&self.shown_instances, &self.desired), &self.desired)
            });
            self.sent_changes = changes.as_ref().map(|it| it.changed.clone());
            // The oldest updates stay, because they complete first.
            self.open.truncate(OPEN_UPDATES_MAX - 1);
            self.open.push_back(OpenUpdate {
                sequence,
                revision: self.revision,
                is_whole: changes.is_none(),
                unanswered: Some(ids_of(self.sent_changes.as_ref().unwrap_or(&self.desired))),
                errors: self.unsupported.clone(),
            });
            let whole =
                || Record::Instances(self.desired.iter().map(|it| ServiceInstance::clone(it)).collect());
            changes.map_or_else(whole, Record::InstanceChanges)
        })
    }

    /// Forgets the updates sent, because the seeds have another history in which member IDs may repeat.
    pub(crate) fn forget_history(&mut self) {
        self.sent_as = None;
        self.forget_shown();
    }
}

#[cfg(test)]
mod tests;
