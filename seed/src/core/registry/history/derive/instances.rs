//! Derives the events of one member's instances, and of its maintenance mode.

use std::collections::BTreeSet;
use std::sync::Arc;

use coterie_common::history::{Claims, EventCause, EventKind, InstanceChange, InstanceEvent, MemberEvent};
use coterie_common::{
    Health, MemberId, MemberInstances, ServiceInstance, ServiceUpdate, differing_ids, find_instance,
};

use super::Recorder;
use crate::core::entry::Body;
use crate::core::registry::Registry;

/// All that decides how the catalog shows the instances of one member. It shares the records with the registry.
pub(super) struct MemberServices {
    pub(super) member: MemberId,
    is_member: bool,
    is_unreachable: bool,
    advertised: Option<Arc<ServiceUpdate>>,
    registered: Option<Arc<MemberInstances>>,
}

impl MemberServices {
    pub(super) fn of(registry: &Registry, member: MemberId) -> Self {
        MemberServices {
            member,
            is_member: registry.member(member).is_some(),
            is_unreachable: registry.marks.is_unreachable(member),
            advertised: registry.services_of(member).map(|(_, it)| Arc::clone(it)),
            registered: registry.instances_of(member).map(|(_, it)| Arc::clone(it)),
        }
    }

    fn is_draining(&self) -> bool {
        self.advertised.as_ref().is_some_and(|it| it.advertisement.is_draining)
    }

    fn registered(&self) -> &[Arc<ServiceInstance>] {
        self.registered.as_ref().map_or(&[], |it| &it.instances)
    }

    fn advertised_names(&self) -> impl Iterator<Item = &str> {
        self.advertised.iter().flat_map(|it| it.advertisement.services.keys()).map(String::as_str)
    }

    /// Returns the instance `id` as its member has sent it.
    fn instance(&self, id: &str) -> Option<Arc<ServiceInstance>> {
        find_instance(self.registered(), id).cloned().or_else(|| {
            let update = self.advertised.as_ref()?;
            let service = update.advertisement.services.get(id)?;
            let mut instance = ServiceInstance::new(id, service.port).with_health(service.is_healthy.into());
            instance.reason = update.reasons.get(id).cloned();
            Some(Arc::new(instance))
        })
    }

    fn health(&self, instance: &ServiceInstance) -> Health {
        if self.is_unreachable { Health::Unhealthy } else { instance.health }
    }

    fn event(&self, change: InstanceChange, instance: &ServiceInstance) -> EventKind {
        EventKind::Instance(InstanceEvent {
            change,
            service: instance.service.clone(),
            member: self.member,
            id: instance.id.clone(),
            host: instance.address.clone(),
            port: instance.port,
            health: self.health(instance),
            reason: instance.reason.clone(),
            is_draining: instance.is_draining || self.is_draining(),
        })
    }
}

/// Records how the instances in `new` differ from those in `old`.
pub(super) fn record(
    recorder: &mut Recorder<'_>,
    old: &MemberServices,
    new: &MemberServices,
    cause: EventCause,
    body: &Body,
) {
    let drain = if new.is_draining() { MemberEvent::Drained } else { MemberEvent::Undrained };
    let has_new_drain = new.is_member && old.is_draining() != new.is_draining();
    if has_new_drain {
        recorder.push_member(new.member, drain, body);
    }
    let mut ids: BTreeSet<&str> = differing_ids(old.registered(), new.registered());
    let is_whole_member = has_new_drain || old.is_unreachable != new.is_unreachable;
    if is_whole_member || old.advertised != new.advertised {
        ids.extend(old.advertised_names().chain(new.advertised_names()));
    }
    if is_whole_member {
        ids.extend(new.registered().iter().map(|it| it.id.as_str()));
    }
    for id in ids {
        match (old.instance(id), new.instance(id)) {
            (Some(before), Some(after)) if before.service == after.service => {
                if !has_same_definition(&before, &after) {
                    recorder.push(new.event(InstanceChange::Definition, &after), cause, &[]);
                }
                if (old.health(&before), &before.reason) != (new.health(&after), &after.reason) {
                    recorder.push(new.event(InstanceChange::Health, &after), cause, &[]);
                }
                if before.is_draining != after.is_draining {
                    recorder.push(new.event(InstanceChange::Drain, &after), cause, &[id]);
                } else if has_new_drain && !after.is_draining {
                    let cause = EventCause::Member(new.member, drain);
                    recorder.push(new.event(InstanceChange::Drain, &after), cause, &[Claims::MEMBER]);
                }
            }
            (before, after) => {
                if let Some(before) = before {
                    recorder.push(old.event(InstanceChange::Removed, &before), cause, &[id]);
                }
                // A claim about this ID explains an earlier removal.
                if let Some(after) = after {
                    recorder.push(new.event(InstanceChange::Added, &after), cause, &[]);
                }
            }
        }
    }
}

/// The weight may follow the health, so it counts only if that is the same.
fn has_same_definition(a: &ServiceInstance, b: &ServiceInstance) -> bool {
    a.has_target_of(b)
        && (&a.tags, &a.metadata, &a.consul) == (&b.tags, &b.metadata, &b.consul)
        && (a.weight == b.weight || a.health != b.health)
}
