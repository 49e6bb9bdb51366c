//! The instances that members register. Together with the advertisements, they form the catalog.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::codec::{from_trusted_bytes, to_bytes};
use coterie_common::limits::{ALL_INSTANCE_BYTES_MAX, INSTANCES_MAX};
use coterie_common::record::Refusals;
use coterie_common::{Epoch, MemberId, MemberInstances, RejectReason, Rejection, ServiceInstance};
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
    /// The refused instances, each with its position in the record.
    refused: Refusals,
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
    fn check(self, advertised: usize) -> Result<(), String> {
        if self.count + advertised > INSTANCES_MAX {
            Err(format!("the cluster would exceed the limit of {INSTANCES_MAX} service instances"))
        } else if self.bytes > ALL_INSTANCE_BYTES_MAX {
            Err(format!(
                "the cluster would exceed the limit of {ALL_INSTANCE_BYTES_MAX} bytes for all instances"
            ))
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
        let (mut instances, mut refused) = (Vec::new(), Refusals::new());
        for (position, new) in (0..).zip(wanted) {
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
                Err(limit) => {
                    let detail = format!("instance {:?} of {} is refused: {limit}", new.id, new.service);
                    refused.push((position, Rejection::new(RejectReason::Limit, detail)));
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
        old.clone().with_health(if is_same_target(old, new) { new.health } else { false.into() });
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
        self.records.get(&member).map(|stored| stored.refused.clone()).unwrap_or_default()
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
        actual.check(0)
    }

    fn encode(&self) -> Vec<u8> {
        to_bytes(self)
    }

    fn decode(&mut self, bytes: &[u8]) -> Result<(), String> {
        *self = from_trusted_bytes(bytes).map_err(|error| error.to_string())?;
        Ok(())
    }
}
