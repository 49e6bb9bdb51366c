//! The causes that draining members have claimed. The history has them too, but it may drop a lasting drain's start.

use std::collections::BTreeMap;

use coterie_common::history::Claims;
use coterie_common::wire::message::{DrainCause, OwnAction, OwnRequest};
use coterie_common::{MemberId, Timestamp};

use super::Registry;
use super::replay::Rule;

/// The name of the snapshot's section.
pub(super) const SECTION: &str = "drains";

/// The number of drains that have a cause. They fit in one message.
const DRAINS_MAX: usize = 2_000;

impl Registry {
    /// Returns the cause of each current drain that has one.
    pub fn drains(&self) -> &BTreeMap<MemberId, DrainCause> {
        &self.drains
    }

    /// Follows the maintenance mode in `request`, if the last entry has applied it.
    pub(super) fn record_drain(&mut self, request: &OwnRequest, at: Timestamp) {
        let OwnAction::Services(update) = &request.action else { return };
        let is_applied = self.services_of(update.member).is_some_and(|(epoch, _)| epoch.0 == self.applied);
        if !is_applied || !Rule::StatedCauses.applies_at(self.version) {
            return;
        }
        if !update.advertisement.is_draining {
            self.drains.remove(&update.member);
        } else if let Some(claim) = request.claims.get(Claims::MEMBER).filter(|_| request.claims.is_valid())
            && (self.drains.len() < DRAINS_MAX || self.drains.contains_key(&update.member))
        {
            let cause =
                self.drains.entry(update.member).or_insert(DrainCause { since: at, ..DrainCause::default() });
            cause.claim.clone_from(claim);
        }
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Advertisement, ServiceUpdate};

    use super::*;
    use crate::core::entry::Body;
    use crate::core::registry::test_cluster::Cluster;

    #[test]
    fn cause_lasts_until_the_drain_ends() {
        let mut cluster = Cluster::new();
        let member = cluster.join(1, &cluster.token(1, 1)).unwrap();
        let mut cause_after = |sequence, is_draining, claims| {
            let advertisement = Advertisement { is_draining, ..Advertisement::default() };
            let action = OwnAction::Services(ServiceUpdate::new(member, sequence, advertisement));
            let key = Cluster::member_key(member.incarnation.0);
            cluster.apply(Body::Own(OwnRequest::with_claims(&key, action, claims)));
            cluster.registry.drains().get(&member).map(|cause| cause.claim.clone())
        };
        let cause = Some("new kernel".to_owned());
        assert_eq!(cause_after(1, true, Claims::single(Claims::MEMBER, "new kernel")), cause);
        assert_eq!(cause_after(2, true, Claims::default()), cause);
        assert_eq!(cause_after(3, false, Claims::default()), None);
    }
}
