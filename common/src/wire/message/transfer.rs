//! The messages that keep a peer from downloading a view twice.
//!
//! ```text
//! peer                                    seed
//!   | Hold, Register ------------------> |   at further seeds too, if the join is slow
//!   | <--------------------------- Offer |   the join is committed
//!   | Fetch(None) ---------------------> |   only at the first seed that offers
//!   | <-- Instances, Catalog, Registered |
//!   | Fetch(epoch) --------------------> |   instead, from a peer that still has a view
//!   | <---------------- Changes, Resumed |   if the digests differ, `Fetch(None)` follows
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::base::binary::to_bytes;
use crate::{
    Advertisement, Catalog, CatalogUpdate, Epoch, Extensions, HealthReasons, Incarnation, Member,
    ServiceInstance, View,
};

/// A message about the transfer of the view. The documentation of each variant begins with its sender.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TransferMessage {
    /// Peer: requests `Offer` in place of each later admission on this session.
    Hold,
    /// Seed: reports that the join is committed.
    Offer,
    /// Peer: requests the offered admission. With the epoch of its view, it requests only the later changes.
    Fetch(Option<Epoch>),
    /// Seed: admits a peer that has named an epoch. The changes precede this message.
    Resumed(Incarnation, ContentDigest),
    /// Peer: requests `Digest`.
    DigestRequest,
    /// Seed: answers `DigestRequest`, after the pending changes.
    Digest(ContentDigest),
}

/// A hash of a view and its catalog.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ContentDigest {
    /// The epoch of the view.
    pub epoch: Epoch,
    /// The wrapping sum of a hash of each member with its services.
    pub hash: u64,
    /// The optional fields.
    pub extensions: Extensions,
}

impl ContentDigest {
    /// Returns the digest of a peer's copy.
    pub fn of(view: &View, catalog: &Catalog) -> Self {
        Self::sum(view, |member| {
            let (advertisement, reasons) = catalog.advertised_with_reasons(member.id);
            hash(member, (&advertisement, &reasons), catalog.registered_by(member.id))
        })
    }

    /// Returns the digest that a peer has after it has received `view` with the `whole` catalog.
    pub fn of_whole(view: &View, whole: &CatalogUpdate) -> Self {
        let advertised: BTreeMap<_, _> =
            whole.members.iter().map(|it| (it.member, (&it.advertisement, &it.reasons))).collect();
        let registered: BTreeMap<_, _> =
            whole.instances.iter().map(|it| (it.member, &it.instances[..])).collect();
        let none = (&Advertisement::default(), &HealthReasons::new());
        Self::sum(view, |member| {
            let advertised = advertised.get(&member.id).copied().unwrap_or(none);
            hash(member, advertised, registered.get(&member.id).copied().unwrap_or_default())
        })
    }

    /// Returns whether this is the digest of `view` and `catalog`.
    pub fn matches(&self, view: &View, catalog: &Catalog) -> bool {
        self.epoch == view.epoch && self.hash == Self::of(view, catalog).hash
    }

    fn sum(view: &View, hash: impl Fn(&Member) -> u64) -> Self {
        let hash = view.members().fold(0, |sum: u64, member| sum.wrapping_add(hash(member)));
        ContentDigest { epoch: view.epoch, hash, extensions: Extensions::default() }
    }
}

/// Hashes one member. Other releases and languages compute the same value, so the input never changes.
fn hash(
    member: &Member,
    advertised: (&Advertisement, &HealthReasons),
    instances: &[Arc<ServiceInstance>],
) -> u64 {
    let input = to_bytes(&(member.id, member.life, &member.tags, member.updated, advertised, instances));
    Sha256::digest(input)[..8].iter().fold(0, |hash, byte| hash << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MemberId, MemberInstances, RunId, Service, ServiceUpdate, Wire};

    #[test]
    fn seed_and_peer_compute_the_test_vector() {
        let member = |address: &str, incarnation| {
            let id = MemberId { address: address.parse().unwrap(), incarnation: Incarnation(incarnation) };
            let tags = [("role".to_owned(), "web".to_owned())].into();
            Arc::new(Member { id, life: RunId(7), wire: Wire::Native, tags, updated: Epoch(8) })
        };
        let members = [member("10.0.0.9:6001", 4), member("[::1]:6001", 3)];
        let (member, view) = (members[0].id, View::new(Epoch(9), members));
        let services = [("web".to_owned(), Service { port: 80, is_healthy: true })].into();
        let advertised = ServiceUpdate::new(member, 1, Advertisement { services, is_draining: false });
        let mut whole = CatalogUpdate::new(Epoch(8), vec![advertised.into()]);
        let instances = vec![ServiceInstance::new("api", 81).into()];
        whole.instances.push(MemberInstances { member, sequence: 1, instances }.into());
        let digest = ContentDigest::of_whole(&view, &whole);
        let mut catalog = Catalog::default();
        catalog.apply(&whole, &view);
        assert!(digest.matches(&view, &catalog));
        catalog.set_instances(member, vec![ServiceInstance::new("api", 82)]);
        assert!(!digest.matches(&view, &catalog));
        assert_eq!(format!("{:016x}", digest.hash), "72d40f7b982a6b58");
    }
}
