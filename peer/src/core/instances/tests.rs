//! Tests of the choice between changes and the whole record.

use std::time::Duration;

use coterie_common::{Address, Incarnation, RejectReason};

use super::*;
use crate::core::Config;

const NOW: Instant = Instant::START;
const MINUTE: Duration = Duration::from_secs(60);

fn me() -> MemberId {
    MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(5) }
}

/// Returns two instances, of which `web` has `port`.
fn pair(port: u16) -> Vec<Arc<ServiceInstance>> {
    [ServiceInstance::new("api", 1), ServiceInstance::new("web", port)].map(Arc::new).into()
}

fn set(own: &mut Instances, instances: Vec<Arc<ServiceInstance>>) {
    own.set(instances, &Claims::default());
}

fn commit(own: &mut Instances, sequence: u64, instances: Vec<Arc<ServiceInstance>>, refused: Refusals) {
    let mut cx = Context::new(me().address, Config::default(), [1; 32]);
    let instances = vec![Arc::new(MemberInstances { member: me(), sequence, instances })];
    own.handle_catalog(&mut cx, &CatalogUpdate { instances, ..CatalogUpdate::default() }, Epoch(9));
    own.handle_answer(NOW, sequence, Ok(refused));
}

/// Returns the sequence number and the record of the update that is due within `wait`.
fn next_within(own: &mut Instances, wait: Duration) -> (u64, Record) {
    match own.poll_update(own.sender.deadline().min(NOW + wait), me()) {
        Some((_, OwnAction::Record(update))) => (update.sequence, update.record),
        other => panic!("{other:?}"),
    }
}

fn next(own: &mut Instances) -> (u64, Record) {
    next_within(own, Duration::from_secs(1))
}

fn web_changes(base: u64) -> Record {
    Record::InstanceChanges(InstanceChanges { base, changed: pair(81).split_off(1), removed: Vec::new() })
}

/// Returns a peer whose update 1 is complete, and whose update 2 moves `web` to port 81.
fn with_changes_in_flight() -> Instances {
    let mut own = Instances::default();
    set(&mut own, pair(80));
    assert_eq!(next(&mut own), (1, whole(&pair(80))));
    commit(&mut own, 1, pair(80), Vec::new());
    set(&mut own, pair(81));
    assert_eq!(next(&mut own), (2, web_changes(1)));
    own
}

/// Returns the last decided revision, and the IDs that have an error in it.
fn decision(own: &Instances) -> (u64, Vec<&str>) {
    let last = own.sender.outcomes().last();
    (last.revision, last.errors.keys().map(String::as_str).collect())
}

#[test]
fn rejected_changes_are_replaced_by_the_whole_record_at_once() {
    for reason in [RejectReason::Superseded, RejectReason::BadRequest] {
        let mut own = with_changes_in_flight();
        own.handle_answer(NOW, 2, Err(reason.into()));
        assert_eq!(decision(&own), (1, vec![]));
        assert_eq!(next_within(&mut own, Duration::ZERO), (3, whole(&pair(81))));
        own.handle_answer(NOW, 2, Err(reason.into()));
        assert!(own.sender.deadline() > NOW, "the second seed's answer needs no further update");
    }
}

#[test]
fn unanswered_changes_are_repeated() {
    let mut own = with_changes_in_flight();
    assert_eq!(next(&mut own), (2, web_changes(1)));
}

#[test]
fn update_after_an_undecided_one_is_whole() {
    let mut own = with_changes_in_flight();
    set(&mut own, pair(80));
    assert_eq!(next(&mut own), (3, whole(&pair(80))));
}

#[test]
fn refused_change_names_its_instance_and_is_retried() {
    let mut own = with_changes_in_flight();
    commit(&mut own, 2, pair(80), vec![(0, RejectReason::Limit.into())]);
    assert_eq!((decision(&own), own.sender.deadline()), ((2, vec!["web"]), NOW + MINUTE));
    assert_eq!(next_within(&mut own, MINUTE), (3, web_changes(2)));
}

#[test]
fn decision_names_the_refusals_of_its_own_update() {
    let mut own = with_changes_in_flight();
    set(&mut own, pair(82));
    assert_eq!(next(&mut own), (3, whole(&pair(82))));
    // Position 0 is `web` in update 2, and `api` in update 3.
    commit(&mut own, 2, pair(80), vec![(0, RejectReason::Limit.into())]);
    assert_eq!(decision(&own), (2, vec!["web"]));
    commit(&mut own, 3, pair(82), Vec::new());
    assert_eq!(decision(&own), (3, vec![]));
}
