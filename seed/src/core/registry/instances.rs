//! The instances that members register. Together with the advertisements, they form the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::codec::{from_trusted_bytes, to_bytes};
use coterie_common::limits::{ALL_INSTANCE_BYTES_MAX, INSTANCES_MAX, INSTANCES_PER_MEMBER_MAX};
use coterie_common::record::Refusals;
use coterie_common::{Epoch, Health, MemberId, MemberInstances, RejectReason, Rejection, ServiceInstance};
use serde::{Deserialize, Serialize};

use super::records::RecordStore;

/// The replicated state of the registered instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Instances {
    /// The last record of each current member that has sent one. An empty one stays for its sequence number.
    records: BTreeMap<MemberId, Stored>,
    /// The total of `records`.
    usage: Usage,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Stored {
    /// The index of the entry that committed the record.
    epoch: Epoch,
    accepted: Arc<MemberInstances>,
    /// The positions of the refused instances in the record, one bit each, so that refusals take little memory.
    refused: BTreeMap<Refusal, u128>,
}

const _: () = assert!(INSTANCES_PER_MEMBER_MAX <= u128::BITS as usize);

/// The limit of the cluster that an instance would exceed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Refusal {
    Count,
    Bytes,
}

impl Refusal {
    fn rejection(self) -> Rejection {
        let limit = match self {
            Refusal::Count => format!("{INSTANCES_MAX} service instances"),
            Refusal::Bytes => format!("{ALL_INSTANCE_BYTES_MAX} bytes for all instances"),
        };
        Rejection::new(RejectReason::Limit, format!("the cluster would exceed the limit of {limit}"))
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Usage {
    count: usize,
    bytes: usize,
}

impl Usage {
    fn add(&mut self, instance: &ServiceInstance) {
        self.count += 1;
        self.bytes += instance.size();
    }

    fn remove(&mut self, instance: &ServiceInstance) {
        self.count -= 1;
        self.bytes -= instance.size();
    }

    /// Checks the cluster's limits. `advertised` is the number of services in all advertisements.
    fn check(self, advertised: usize) -> Result<(), Refusal> {
        if self.count + advertised > INSTANCES_MAX {
            Err(Refusal::Count)
        } else if self.bytes > ALL_INSTANCE_BYTES_MAX {
            Err(Refusal::Bytes)
        } else {
            Ok(())
        }
    }
}

impl Instances {
    /// Replaces the instances of `member` with `wanted`, which is valid.
    ///
    /// An instance that exceeds a limit of the cluster is refused alone. If it has an earlier definition, that stays and
    /// takes the new health. A full cluster therefore never keeps a failed instance available.
    pub(super) fn update(
        &mut self,
        index: u64,
        member: MemberId,
        sequence: u64,
        wanted: &[ServiceInstance],
        advertised: usize,
    ) {
        let before = self.of(member).map_or_else(Vec::new, |(_, before)| before.instances.clone());
        let mut kept = BTreeMap::new();
        for old in &before {
            if wanted.binary_search_by(|new| new.id.cmp(&old.id)).is_ok() {
                kept.insert(old.id.as_str(), old);
            } else {
                self.usage.remove(old);
            }
        }
        let (mut instances, mut refused) = (Vec::new(), BTreeMap::<Refusal, u128>::new());
        for (position, new) in wanted.iter().enumerate() {
            let old = kept.get(new.id.as_str()).copied();
            if let Some(same) = old.filter(|old| ***old == *new) {
                instances.push(Arc::clone(same));
                continue;
            }
            let mut usage = self.usage;
            usage.add(new);
            old.into_iter().for_each(|old| usage.remove(old));
            match usage.check(advertised) {
                Ok(()) => {
                    self.usage = usage;
                    instances.push(Arc::new(new.clone()));
                }
                Err(refusal) => {
                    *refused.entry(refusal).or_default() |= 1 << position;
                    instances.extend(old.map(|old| with_health_of(old, new)));
                }
            }
        }
        let accepted = Arc::new(MemberInstances { member, sequence, instances });
        self.records.insert(member, Stored { epoch: Epoch(index), accepted, refused });
    }

    /// Returns the number of instances.
    pub(super) fn count(&self) -> usize {
        self.usage.count
    }

    /// Returns the size of all instances, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.usage.bytes
    }

    /// Returns the instances of `member`, with the epoch at which they were committed.
    pub(super) fn of(&self, member: MemberId) -> Option<(Epoch, &Arc<MemberInstances>)> {
        self.records.get(&member).map(|stored| (stored.epoch, &stored.accepted))
    }

    /// Returns the instances of each member that has sent a record, with their epochs, ordered by member.
    pub(super) fn all(&self) -> impl Iterator<Item = (Epoch, &Arc<MemberInstances>)> {
        self.records.values().map(|stored| (stored.epoch, &stored.accepted))
    }
}

/// Returns `old` with the state of `new`. If `new` is elsewhere, its state does not describe `old`, which is then unhealthy.
fn with_health_of(old: &ServiceInstance, new: &ServiceInstance) -> Arc<ServiceInstance> {
    let mut instance =
        old.clone().with_health(if is_same_target(old, new) { new.health } else { Health::Unhealthy });
    instance.is_draining = new.is_draining;
    Arc::new(instance)
}

/// Returns whether both instances receive the same requests.
pub(super) fn is_same_target(a: &ServiceInstance, b: &ServiceInstance) -> bool {
    (&a.service, &a.address, a.port) == (&b.service, &b.address, b.port)
}

impl RecordStore for Instances {
    fn remove_member(&mut self, _index: u64, member: MemberId, _is_planned: bool) {
        if let Some(stored) = self.records.remove(&member) {
            stored.accepted.instances.iter().for_each(|instance| self.usage.remove(instance));
        }
    }

    fn refusals(&self, member: MemberId) -> Refusals {
        let mut refusals = Refusals::new();
        for (refusal, positions) in self.records.get(&member).iter().flat_map(|stored| &stored.refused) {
            let refused = (0..u128::BITS).filter(|position| positions >> position & 1 == 1);
            refusals.extend(refused.map(|position| (position.into(), refusal.rejection())));
        }
        refusals
    }

    fn check(&self, has_record: &dyn Fn(MemberId) -> bool) -> Result<(), String> {
        let mut actual = Usage::default();
        for (member, Stored { accepted, .. }) in &self.records {
            let is_ordered = accepted.instances.is_sorted_by(|a, b| a.id < b.id);
            if !has_record(*member) || accepted.member != *member || !is_ordered {
                return Err(format!("the instances of {member} do not match its record"));
            }
            for instance in &accepted.instances {
                instance.check().map_err(|error| format!("{member}: {error}"))?;
                actual.add(instance);
            }
        }
        if actual != self.usage {
            return Err(format!("wrong total of the instances: stored {:?}, actual {actual:?}", self.usage));
        }
        actual.check(0).map_err(|refusal| refusal.rejection().detail)
    }

    fn encode(&self) -> Vec<u8> {
        to_bytes(self)
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<(), String> {
        *self = from_trusted_bytes(bytes).map_err(|error| error.to_string())?;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
