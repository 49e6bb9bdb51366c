//! The recent changes of the view, within a limit on their number and on their memory.
//!
//! A step refers to the tags and services of the members that it changes. It shares them with the neighbouring steps and
//! with the current state, so they take extra memory only once a later step replaces them. That later step is charged for
//! them. It is evicted after every step that refers to them, so the charges cover all that is no longer current.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use coterie_common::{
    Catalog, CatalogUpdate, Change, Epoch, Event, Member, MemberId, MemberInstances, ServiceInstance,
    ServiceUpdate, find_instance,
};

use crate::memory::{ALLOCATION_BYTES, advertisement_memory, instance_memory, tags_memory};

/// The maximum number of steps kept for readers that fall behind.
pub(crate) const STEPS_KEPT: usize = 1_024;

/// The maximum memory of the steps. The newest is kept whatever its size.
const STEPS_BYTES_MAX: usize = 6 << 20;

/// The memory of a `MemberState` and of its entry in the index, without tags and services.
const STATE_BYTES: usize = 512;

/// The tags and services of a member after a step. The sequence numbers are unused.
#[derive(Debug, PartialEq)]
struct MemberState {
    member: Arc<Member>,
    advertised: Arc<ServiceUpdate>,
    registered: Arc<MemberInstances>,
    /// Whether the tags and the IDs of the registered instances are known to be those before the step.
    has_same_tags_and_ids: bool,
}

impl MemberState {
    fn new(member: Arc<Member>, catalog: &Catalog, earlier: Option<&Self>) -> Self {
        let id = member.id;
        let (advertisement, reasons) = catalog.advertised_with_reasons(id);
        let update = ServiceUpdate { member: id, sequence: 0, advertisement, reasons };
        let advertised = match earlier.filter(|it| *it.advertised == update) {
            Some(earlier) => Arc::clone(&earlier.advertised),
            None => Arc::new(update),
        };
        let instances = catalog.registered_by(id).to_vec();
        let has_same_tags_and_ids = earlier.is_some_and(|earlier| {
            let before = earlier.instances();
            Arc::ptr_eq(&earlier.member, &member)
                && before.len() == instances.len()
                && before.iter().zip(&instances).all(|(old, new)| Arc::ptr_eq(old, new) || old.id == new.id)
        });
        let registered = Arc::new(MemberInstances { member: id, sequence: 0, instances });
        MemberState { member, advertised, registered, has_same_tags_and_ids }
    }

    fn instances(&self) -> &[Arc<ServiceInstance>] {
        &self.registered.instances
    }

    /// Returns the memory of the parts that `next` does not share.
    fn unshared_memory(&self, next: Option<&Self>) -> usize {
        let mut bytes = 0;
        if next.is_none_or(|next| !Arc::ptr_eq(&self.member, &next.member)) {
            bytes += member_memory(&self.member);
        }
        if next.is_none_or(|next| !Arc::ptr_eq(&self.advertised, &next.advertised)) {
            bytes +=
                advertisement_memory(&self.advertised.advertisement) + tags_memory(&self.advertised.reasons);
        }
        let kept = next.map_or_default(Self::instances);
        for (position, instance) in self.instances().iter().enumerate() {
            let is_shared = |other: &Arc<ServiceInstance>| Arc::ptr_eq(instance, other);
            if !(kept.get(position).is_some_and(is_shared)
                || find_instance(kept, &instance.id).is_some_and(is_shared))
            {
                bytes += instance_memory(instance);
            }
        }
        bytes
    }
}

fn member_memory(member: &Member) -> usize {
    size_of::<Member>() + ALLOCATION_BYTES + tags_memory(&member.tags)
}

/// The changes from one view to the next.
#[derive(Debug, PartialEq)]
pub(crate) struct Step {
    pub(crate) epoch: Epoch,
    /// A change that keeps the tags shares the `Member` of an earlier one, so `Member::updated` may be too low.
    pub(crate) changes: Box<[Change]>,
    /// The number of members after the changes.
    pub(crate) members: usize,
    /// The members that the changes add or update.
    states: Vec<Arc<MemberState>>,
    /// The memory of the step and of what it has replaced.
    bytes: usize,
}

impl Step {
    /// Builds a catalog of the members that the changes add or update.
    pub(crate) fn catalog(&self) -> Catalog {
        let advertised = self.states.iter().map(|it| Arc::clone(&it.advertised));
        let mut update = CatalogUpdate::new(self.epoch, advertised.collect());
        update.instances.extend(self.states.iter().map(|it| Arc::clone(&it.registered)));
        let mut catalog = Catalog::default();
        catalog.merge(&update, |_| true);
        catalog
    }

    /// Returns the members that may have other tags, or registered instances with other IDs, than before the step.
    #[cfg(any(test, feature = "dns"))]
    pub(crate) fn members_with_new_tags_or_ids(&self) -> impl Iterator<Item = MemberId> {
        self.states.iter().filter(|it| !it.has_same_tags_and_ids).map(|it| it.member.id)
    }
}

/// The most recent steps.
#[derive(Clone, Debug, Default)]
pub(crate) struct Steps {
    /// Oldest first.
    kept: VecDeque<Arc<Step>>,
    /// The newest state in `kept` of each current member. No step is charged for its tags and services yet.
    latest: BTreeMap<MemberId, Arc<MemberState>>,
    /// The sum of the steps' `bytes`.
    bytes: usize,
}

impl Steps {
    /// Returns the steps after `epoch`, oldest first.
    pub(crate) fn after(&self, epoch: Epoch) -> impl Iterator<Item = &Arc<Step>> {
        self.kept.range(self.kept.partition_point(|step| step.epoch <= epoch)..)
    }

    /// Appends the step to a view with `members` members and `catalog`. Returns the newest epoch that this evicts.
    pub(crate) fn push(
        &mut self,
        epoch: Epoch,
        mut changes: Vec<Change>,
        members: usize,
        catalog: &Catalog,
    ) -> Option<Epoch> {
        let mut bytes = size_of::<Step>() + 4 * ALLOCATION_BYTES + size_of_val(changes.as_slice());
        let mut states: Vec<Arc<MemberState>> = Vec::new();
        for change in &mut changes {
            if let Event::Left(id) | Event::Died(id, _) | Event::Replaced { old: id, .. } = &change.event {
                bytes += self.latest.remove(id).map_or(0, |state| state.unshared_memory(None));
            }
            let (Event::Joined(member) | Event::Updated(member) | Event::Replaced { new: member, .. }) =
                &mut change.event
            else {
                continue;
            };
            let earlier = self.latest.get(&member.id).map(Arc::as_ref);
            if let Some(earlier) = earlier.filter(|it| it.member.tags == member.tags) {
                *member = Arc::clone(&earlier.member);
            }
            // A push may carry a burst of one member's changes, which all have the services of `catalog`.
            if states.last().is_some_and(|last| Arc::ptr_eq(&last.member, member)) {
                continue;
            }
            let state = MemberState::new(Arc::clone(member), catalog, earlier);
            bytes += STATE_BYTES + size_of_val(state.instances());
            bytes += earlier.map_or(0, |earlier| earlier.unshared_memory(Some(&state)));
            let state = Arc::new(state);
            self.latest.insert(member.id, Arc::clone(&state));
            states.push(state);
        }
        self.bytes += bytes;
        self.kept.push_back(Arc::new(Step { epoch, changes: changes.into(), members, states, bytes }));
        self.evict()
    }

    fn evict(&mut self) -> Option<Epoch> {
        let mut evicted = None;
        while (self.kept.len() > STEPS_KEPT || (self.bytes > STEPS_BYTES_MAX && self.kept.len() > 1))
            && let Some(oldest) = self.kept.pop_front()
        {
            self.bytes -= oldest.bytes;
            for state in &oldest.states {
                if self.latest.get(&state.member.id).is_some_and(|latest| Arc::ptr_eq(latest, state)) {
                    self.latest.remove(&state.member.id);
                }
            }
            evicted = Some(oldest.epoch);
        }
        evicted
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation, RunId, Wire};

    use super::*;

    fn id(incarnation: u64) -> MemberId {
        MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(incarnation) }
    }

    fn member(incarnation: u64, tag: &str) -> Arc<Member> {
        let tags = [("tag".to_owned(), tag.to_owned())].into();
        Arc::new(Member { id: id(incarnation), life: RunId(1), wire: Wire::Native, tags, updated: Epoch(1) })
    }

    fn instances(count: usize, bytes: usize, port: u16) -> Vec<ServiceInstance> {
        let instance = ServiceInstance::new("web", port).with_tag("v1").with_metadata("a", "b".repeat(bytes));
        (0..count).map(|number| instance.clone().with_id(format!("{number:03}"))).collect()
    }

    /// Appends a step, and returns whether that evicts any.
    fn push(steps: &mut Steps, event: Event, catalog: &Catalog) -> bool {
        let epoch = Epoch(steps.kept.back().map_or(1, |step| step.epoch.0 + 1));
        steps.push(epoch, vec![Change { epoch, event }], 1, catalog).is_some()
    }

    #[test]
    fn changes_of_health_in_whole_records_keep_the_full_depth() {
        let (mut steps, mut catalog) = (Steps::default(), Catalog::default());
        let (mut record, tag) = (instances(100, 500, 80), "a".repeat(16_000));
        for is_healthy in [true, false].repeat(STEPS_KEPT / 2) {
            record[7].health = is_healthy.into();
            catalog.set_instances(id(1), record.clone());
            assert!(!push(&mut steps, Event::Updated(member(1, &tag)), &catalog));
        }
        let available =
            |epoch| steps.after(Epoch(epoch)).next().unwrap().catalog().available_endpoints("web").len();
        assert_eq!([0, 1, 2].map(available), [100, 99, 100]);
        assert!(Arc::ptr_eq(&steps.kept[0].states[0].instances()[0], &catalog.registered_by(id(1))[0]));
    }

    #[test]
    fn replaced_and_departed_instances_are_limited_in_bytes() {
        for departs in [false, true] {
            let (mut steps, mut records) = (Steps::default(), Vec::new());
            for number in 1..200_u16 {
                let new = member(if departs { u64::from(number) } else { 1 }, "");
                let mut catalog = Catalog::default();
                catalog.set_instances(new.id, instances(8, 8_000, number));
                records.push(Arc::downgrade(&catalog.registered_by(new.id)[0]));
                let old = id(u64::from(number - 1));
                push(
                    &mut steps,
                    if departs { Event::Replaced { old, new } } else { Event::Updated(new) },
                    &catalog,
                );
            }
            let bytes = 64_000 * records.iter().filter(|it| it.strong_count() > 0).count();
            assert!((STEPS_BYTES_MAX / 2..STEPS_BYTES_MAX).contains(&bytes), "{bytes}");
        }
    }

    #[test]
    fn replaced_tags_are_limited_in_bytes() {
        let mut steps = Steps::default();
        for letter in ["a", "b"].repeat(300) {
            push(&mut steps, Event::Updated(member(1, &letter.repeat(16_000))), &Catalog::default());
        }
        assert!(steps.kept.len() * 16_000 < STEPS_BYTES_MAX);
    }

    #[test]
    fn oversized_step_is_kept_alone() {
        let (mut steps, catalog) = (Steps::default(), Catalog::default());
        push(&mut steps, Event::Joined(member(1, "")), &catalog);
        push(&mut steps, Event::Joined(member(2, &"a".repeat(STEPS_BYTES_MAX))), &catalog);
        assert!(push(&mut steps, Event::Left(id(2)), &catalog));
        assert_eq!((steps.kept.len(), steps.latest.len()), (1, 0));
    }

    #[test]
    fn step_names_the_members_with_new_tags_or_ids() {
        let (mut steps, mut catalog) = (Steps::default(), Catalog::default());
        let named = [("a", 1, 80), ("a", 1, 81), ("b", 1, 81), ("b", 2, 81)].map(|(tag, count, port)| {
            catalog.set_instances(id(1), instances(count, 1, port));
            push(&mut steps, Event::Updated(member(1, tag)), &catalog);
            steps.kept.back().unwrap().members_with_new_tags_or_ids().count()
        });
        assert_eq!(named, [1, 0, 1, 1]);
    }
}
