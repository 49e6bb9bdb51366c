//! The instances that this peer registers.
//!
//! An update that follows a complete one has only its difference from the catalog. If the seeds
//! cannot apply that, the peer sends the whole record under a new sequence number.

use std::sync::Arc;

use coterie_common::history::Claims;
use coterie_common::state::record::{Record, Refusals};
use coterie_common::wire::message::OwnAction;
use coterie_common::{
    CatalogUpdate, Epoch, InstanceChanges, Instant, MemberId, MemberInstances, Rejection, ServiceError,
    ServiceInstance, differing_ids, find_instance,
};

use crate::core::context::Context;
use crate::core::record_sender::{Contents, Decision, Header, Outcomes, RecordSender};

/// This peer's record of instances.
#[derive(Clone, Debug, Default)]
pub(crate) struct Instances {
    /// Its state is the application's instances, ordered by ID.
    pub(crate) sender: RecordSender<Vec<Arc<ServiceInstance>>>,
    /// The causes of the changes that the seeds have not decided about.
    claims: Claims,
    /// The instances that the catalog has last shown.
    shown: Vec<Arc<ServiceInstance>>,
}

impl Instances {
    /// Replaces the desired instances. The shell has checked them.
    pub(crate) fn set(&mut self, instances: Vec<Arc<ServiceInstance>>, claims: &Claims) {
        self.claims.extend(claims);
        self.sender.set(instances);
    }

    pub(crate) fn claims(&self) -> Claims {
        self.claims.clone()
    }

    /// Returns the outcomes if the instances that wait for the seeds all fail with `error`.
    pub(crate) fn outcomes_with(&self, error: &ServiceError) -> Outcomes {
        let mut outcomes = self.sender.outcomes().clone();
        let errors = self.sender.desired().iter().map(|it| (it.id.clone(), error.clone())).collect();
        outcomes.reject(Decision { revision: self.sender.revision(), errors, rejection: None });
        outcomes
    }

    /// Describes the last error of one desired instance, if there is any.
    pub(crate) fn first_error(&self) -> Option<String> {
        let mut errors = self.sender.outcomes().last().errors.iter();
        let (id, error) = errors.find(|(id, _)| find_instance(self.sender.desired(), id).is_some())?;
        Some(format!("instance {id:?}: {error}"))
    }

    fn own_part<'a>(&self, update: &'a CatalogUpdate) -> Option<&'a Arc<MemberInstances>> {
        update.instances.iter().find(|it| Some(it.member) == self.sender.sent_as())
    }

    /// Handles the part of the catalog that came with the view at `epoch`. Returns whether it shows a new update from
    /// this peer.
    pub(crate) fn handle_catalog(&mut self, cx: &mut Context, update: &CatalogUpdate, epoch: Epoch) -> bool {
        let Some(own) = self.own_part(update) else { return false };
        self.shown.clone_from(&own.instances);
        let is_new = self.sender.handle_shown(cx.now, own.sequence);
        if is_new {
            cx.log(own.line(epoch));
        }
        is_new
    }

    /// Handles the catalog that came with a whole view.
    pub(crate) fn handle_whole_catalog(&mut self, cx: &mut Context, update: &CatalogUpdate, epoch: Epoch) {
        self.sender.check_for_loss(self.own_part(update).map_or(0, |own| own.sequence));
        self.handle_catalog(cx, update, epoch);
    }

    /// Handles a seed's answer to the update with `sequence`.
    pub(crate) fn handle_answer(&mut self, now: Instant, sequence: u64, result: Result<Refusals, Rejection>) {
        let sent = self.sender.unanswered(sequence);
        match result {
            Ok(refused) => {
                let error_of = |(position, rejection): &(u64, Rejection)| {
                    Some((sent?.items.get(usize::try_from(*position).ok()?)?.clone(), rejection.into()))
                };
                let errors = refused.iter().filter_map(error_of).collect();
                self.sender.handle_committed(now, sequence, errors);
            }
            // The next update is whole, because the catalog does not show these changes.
            Err(_) if sent.is_some_and(|it| it.is_difference) => self.sender.restart(),
            Err(rejection) => _ = self.sender.handle_rejected(now, sequence, &rejection),
        }
    }

    /// Returns the attempt number and the update of `me`, if one is due.
    #[must_use]
    pub(crate) fn poll_update(&mut self, now: Instant, me: MemberId) -> Option<(usize, OwnAction)> {
        self.sender.poll_update(now, me, |desired, header| build(desired, &self.shown, header))
    }

    /// Forgets the causes once the seeds have decided about their changes.
    pub(crate) fn poll_claims(&mut self) {
        if self.sender.decision().is_some() {
            self.claims = Claims::default();
        }
    }
}

/// Builds the update that leads from the `shown` instances to the `desired` ones.
fn build(
    desired: &[Arc<ServiceInstance>],
    shown: &[Arc<ServiceInstance>],
    header: Header,
) -> (OwnAction, Contents) {
    match header.base.and_then(|base| InstanceChanges::of(base, differing_ids(shown, desired), desired)) {
        Some(changes) => {
            let contents = Contents { is_difference: true, items: ids_of(&changes.changed) };
            (header.with(Record::InstanceChanges(changes)), contents)
        }
        None => (header.with(whole(desired)), Contents { is_difference: false, items: ids_of(desired) }),
    }
}

fn whole(instances: &[Arc<ServiceInstance>]) -> Record {
    Record::Instances(instances.iter().map(|it| ServiceInstance::clone(it)).collect())
}

fn ids_of(instances: &[Arc<ServiceInstance>]) -> Vec<String> {
    instances.iter().map(|it| it.id.clone()).collect()
}

#[cfg(test)]
mod tests;
