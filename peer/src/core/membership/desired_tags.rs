//! Reconciles this peer's desired tags with those in the view.
//!
//! The peer requests an update whenever the two differ. Requests therefore need no acknowledgement, and a lost request
//! is repeated. The desired tags are those that the application has requested, and those that the member's token fixes.

use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::wire::message::TagUpdate;
use coterie_common::{Instant, Member, Rejection, Scope, Tags};

use crate::core::resend::Resend;

/// The time after which an update that is not in the view is resent to another seed (a guess).
const UPDATE_RETRY: Knob<Duration> = Knob::new("UPDATE_RETRY", Duration::from_secs(1));

/// The retry delay after the seeds rejected an update for lack of capacity (a guess).
const REJECTED_RETRY: Knob<Duration> = Knob::new("REJECTED_RETRY", Duration::from_secs(60));

/// The tags that this peer wants to publish, and the retry state of its request.
#[derive(Clone, Debug)]
pub(super) struct DesiredTags {
    requested: Tags,
    /// The fixed tags of the latest membership.
    fixed: Tags,
    /// The union of both.
    tags: Tags,
    /// This peer's tags in the last view that listed it.
    committed: Tags,
    resend: Resend,
}

impl DesiredTags {
    pub(super) fn new(tags: Tags) -> Self {
        let resend = Resend::with_delays(UPDATE_RETRY.get(), UPDATE_RETRY.get());
        DesiredTags { requested: tags.clone(), fixed: Tags::new(), tags, committed: Tags::new(), resend }
    }

    pub(super) fn get(&self) -> &Tags {
        &self.tags
    }

    pub(super) fn requested(&self) -> &Tags {
        &self.requested
    }

    /// Records this peer's tags in a new view.
    pub(super) fn handle_committed(&mut self, tags: &Tags) {
        if self.committed != *tags {
            self.committed.clone_from(tags);
        }
    }

    /// Returns the tags with which a former member rejoins within `scope`.
    ///
    /// A tag beyond the scope or the quota would make the seeds reject the join. Each requested tag therefore has its last
    /// committed value or is omitted, and an update after the join requests the rest.
    pub(super) fn for_rejoin(&self, scope: &Scope) -> Tags {
        let mut tags = self.committed.clone();
        tags.retain(|key, _| self.requested.contains_key(key));
        remove_forbidden(&mut tags, scope);
        tags
    }

    /// Adopts the scope of a new membership. Drops the requested tags that it does not allow, and returns the reasons.
    pub(super) fn apply_scope(&mut self, scope: Option<&Scope>) -> Vec<Rejection> {
        let refusals = scope.map_or_default(|scope| remove_forbidden(&mut self.requested, scope));
        self.fixed = scope.map_or_default(|scope| scope.fixed_tags.clone());
        self.merge();
        refusals
    }

    fn merge(&mut self) {
        self.tags = self.requested.clone();
        self.tags.extend(self.fixed.clone());
    }

    /// Replaces the requested tags and makes an update due immediately.
    pub(super) fn set(&mut self, now: Instant, tags: Tags) {
        self.requested = tags;
        self.merge();
        self.resend.move_to(now);
    }

    /// Delays the next attempt if `tags` are still desired, and returns whether they are. The cluster may have capacity
    /// for them later.
    #[must_use]
    pub(super) fn handle_rejected(&mut self, now: Instant, tags: &Tags) -> bool {
        let is_desired = self.tags == *tags;
        if is_desired {
            self.resend.move_to(now + REJECTED_RETRY.get());
        }
        is_desired
    }

    /// Makes an update due immediately, unless it waits after a rejection.
    pub(super) fn handle_superseded(&mut self, now: Instant) {
        if self.resend.due_at() <= now + UPDATE_RETRY.get() {
            self.resend.move_to(now);
        }
    }

    /// Returns the attempt number and the update, if one is due. `own` is this member's entry in the view.
    pub(super) fn poll_update(&mut self, now: Instant, own: &Member) -> Option<(usize, TagUpdate)> {
        if now < self.deadline(own) {
            return None;
        }
        let attempt = self.resend.record_attempt(now);
        Some((attempt, TagUpdate { member: own.id, after: own.updated, tags: self.tags.clone() }))
    }

    /// Returns when the next update is due, or `Instant::NEVER` if the view has the desired tags.
    pub(super) fn deadline(&self, own: &Member) -> Instant {
        if own.tags == self.tags { Instant::NEVER } else { self.resend.due_at() }
    }
}

/// Removes the tags that `scope` does not allow, and returns the reasons.
fn remove_forbidden(tags: &mut Tags, scope: &Scope) -> Vec<Rejection> {
    let mut refusals = Vec::new();
    tags.retain(|key, value| {
        let checked = scope.check_tags(&scope.with_fixed_tags(&[(key.clone(), value.clone())].into()));
        checked.map_err(|rejection| refusals.push(rejection)).is_ok()
    });
    refusals
}

#[cfg(test)]
mod tests {
    use coterie_common::{Epoch, Incarnation, MemberId, RunId, Wire};

    use super::*;

    fn tags(pairs: &[(&str, &str)]) -> Tags {
        pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
    }

    #[test]
    fn changes_in_a_loop_are_paced() {
        let id = MemberId { address: "127.0.0.1:1".parse().unwrap(), incarnation: Incarnation(1) };
        let own = Member { id, life: RunId(1), wire: Wire::Native, tags: Tags::new(), updated: Epoch(1) };
        let mut desired = DesiredTags::new(Tags::new());
        let sent = (0..1_000).filter_map(|ms| {
            let now = Instant::START + Duration::from_millis(ms);
            desired.set(now, tags(&[("count", &ms.to_string())]));
            desired.poll_update(now, &own)
        });
        assert_eq!(sent.count(), 16 + 50);
    }

    #[test]
    fn rejoin_has_only_committed_tags_that_are_still_requested_and_allowed() {
        let scope = Scope { allowed_tags: vec![("a*".into(), "*".into())], ..Scope::default() };
        let mut desired = DesiredTags::new(tags(&[("a1", "longer"), ("a2", "new"), ("b", "forbidden")]));
        desired.handle_committed(&tags(&[("a1", "old"), ("a3", "removed"), ("b", "forbidden")]));
        assert_eq!(desired.for_rejoin(&scope), tags(&[("a1", "old")]));
    }
}
