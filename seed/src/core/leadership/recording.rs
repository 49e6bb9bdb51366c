//! The entries that a leader proposes to record the seeds' directory IDs, their keys, the lease duration and large views.

use coterie_common::KeyChange;
use coterie_common::health::warnings::NOT_SECURE_YET;
use coterie_common::wire::message::SeedId;

use super::Leadership;
use crate::core::context::Context;
use crate::core::entry::Body;
use crate::core::registry::Registry;

impl Leadership {
    /// Proposes the directory ID of each connected seed that has none recorded, because it is new or missed the
    /// bootstrap. Such a seed receives no entries until then.
    ///
    /// Called in each upkeep pass, so a pending entry may be proposed twice. The duplicate has no effect.
    pub(crate) fn propose_directories(&mut self, cx: &mut Context, registry: &Registry) {
        if !self.leads() {
            return;
        }
        let is_unrecorded =
            |id: &SeedId| registry.seeds().get(id).is_some_and(|record| record.directory_id.is_none());
        let own = [(self.me, cx.config.directory_id)];
        let known = self.others.iter().map(|(id, other)| (*id, other.directory_id)).chain(own);
        for (seed, directory_id) in known.filter(|(id, _)| is_unrecorded(id)) {
            cx.propose(Body::SeedDirectory { seed, directory_id });
        }
    }

    /// Proposes the seeds' key rotations, because a seed cannot vote with a key that the log does not record. Also
    /// makes an insecure cluster secure once the leader's seed list has a key for every seed. Duplicates have no
    /// effect.
    pub(crate) fn propose_keys(&self, cx: &mut Context, registry: &Registry) {
        if !self.leads() || registry.cluster().is_none() {
            return;
        }
        let listed = &cx.config.keys.listed;
        if !registry.is_secure() && !listed.is_empty() {
            let without = registry.seeds().iter().find(|(seed, _)| !listed.contains_key(seed));
            let reason =
                without.map(|(_, record)| format!("the seed list has no key for {}", record.address));
            if reason.is_none() {
                cx.propose(Body::Secure(listed.clone()));
            }
            return cx.set_warning(&NOT_SECURE_YET, reason);
        }
        let own = cx.config.keys.own.iter().map(|key| (self.me, &key.changes));
        let known = self.others.iter().map(|(id, other)| (*id, &other.key_changes)).chain(own);
        let next = |(seed, changes): (SeedId, &Vec<KeyChange>)| {
            let key = registry.seeds().get(&seed)?.key?;
            let change =
                changes.iter().find(|change| change.former == key && change.has_valid_signature())?;
            Some(Body::SeedKey { seed, change: *change })
        };
        let due: Vec<Body> = known.filter_map(next).collect();
        due.into_iter().for_each(|body| cx.propose(body));
    }

    /// Proposes large views if the log lacks them, as that of an earlier release may. Duplicates have no effect.
    pub(crate) fn propose_large_views(&self, cx: &mut Context, registry: &Registry) {
        if self.leads() && !registry.has_large_views() {
            cx.propose(Body::LargeViews);
        }
    }

    /// Proposes the offered lease if it exceeds the recorded one, because seeds grant no lease longer than the log allows.
    /// The default length is recorded only if the cluster `has_holders`. Duplicates have no effect.
    pub(crate) fn propose_lease(&self, cx: &mut Context, registry: &Registry, has_holders: bool) {
        let lease = if has_holders { registry.offered_lease(cx.config.lease) } else { cx.config.lease };
        if self.leads() && registry.lease() < lease {
            cx.propose(Body::Lease(lease));
        }
    }
}
