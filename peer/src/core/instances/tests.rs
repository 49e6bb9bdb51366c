//! Tests of the choice between changes, the whole record and the basic record.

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
fn next_within(own: &mut Instances, wait: Duration, form: Form) -> (u64, Record) {
    match own.poll_update(own.sender.deadline().min(NOW + wait), me(), &Ok(form)) {
        Some((_, OwnAction::Record(update))) => (update.sequence, update.record),
        other => panic!("{other:?}"),
    }
}

fn next(own: &mut Instances, form: Form) -> (u64, Record) {
    next_within(own, Duration::from_secs(1), form)
}

fn web_changes(base: u64) -> Record {
    Record::InstanceChanges(InstanceChanges { base, changed: pair(81).split_off(1), removed: Vec::new() })
}

/// Returns a peer whose update 1 is complete, and whose update 2 moves `web` to port 81.
fn with_changes_in_flight() -> Instances {
    let mut own = Instances::default();
    set(&mut own, pair(80));
    assert_eq!(next(&mut own, Form::Full), (1, whole(&pair(80))));
    commit(&mut own, 1, pair(80), Vec::new());
    set(&mut own, pair(81));
    assert_eq!(next(&mut own, Form::Full), (2, web_changes(1)));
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
        assert_eq!(next_within(&mut own, Duration::ZERO, Form::Full), (3, whole(&pair(81))));
        own.handle_answer(NOW, 2, Err(reason.into()));
        assert!(own.sender.deadline() > NOW, "the second seed's answer needs no further update");
    }
}

#[test]
fn changes_are_not_resent_to_older_seeds() {
    let mut own = with_changes_in_flight();
    assert_eq!(next(&mut own, Form::Full), (2, web_changes(1)));
    assert_eq!(next(&mut own, Form::Tentative), (3, whole(&pair(81))));
}

#[test]
fn update_after_an_undecided_one_is_whole() {
    let mut own = with_changes_in_flight();
    set(&mut own, pair(80));
    assert_eq!(next(&mut own, Form::Full), (3, whole(&pair(80))));
}

#[test]
fn refused_change_names_its_instance_and_is_retried() {
    let mut own = with_changes_in_flight();
    commit(&mut own, 2, pair(80), vec![(0, RejectReason::Limit.into())]);
    assert_eq!((decision(&own), own.sender.deadline()), ((2, vec!["web"]), NOW + MINUTE));
    assert_eq!(next_within(&mut own, MINUTE, Form::Full), (3, web_changes(2)));
}

#[test]
fn decision_names_the_refusals_of_its_own_update() {
    let mut own = with_changes_in_flight();
    set(&mut own, pair(82));
    assert_eq!(next(&mut own, Form::Full), (3, whole(&pair(82))));
    // Position 0 is `web` in update 2, and `api` in update 3.
    commit(&mut own, 2, pair(80), vec![(0, RejectReason::Limit.into())]);
    assert_eq!(decision(&own), (2, vec!["web"]));
    commit(&mut own, 3, pair(82), Vec::new());
    assert_eq!(decision(&own), (3, vec![]));
}

#[test]
fn record_is_basic_from_a_rejection_until_the_upgrade() {
    let spelled = coterie_common::ConsulFields { spelling: Some("Api".to_owned()), ..Default::default() };
    let mut given = pair(80);
    Arc::make_mut(&mut given[0]).consul = Some(spelled.into());
    given.push(Arc::new(ServiceInstance::new("x_y", 2)));
    let mut own = Instances::default();
    set(&mut own, given.clone());
    assert_eq!(next(&mut own, Form::Tentative), (1, whole(&given)));
    own.handle_answer(NOW, 1, Err(RejectReason::BadRequest.into()));
    assert_eq!(next_within(&mut own, Duration::ZERO, Form::Tentative), (2, whole(&pair(80))));
    commit(&mut own, 2, pair(80), Vec::new());
    std::assert_matches!(own.sender.outcomes().of(1, Some("x_y")), Some(Err(ServiceError::NeedsUpgrade(_))));
    assert_eq!((decision(&own), own.sender.deadline()), ((1, vec!["x_y"]), Instant::NEVER));

    assert!(own.sender.needs_poll(NOW));
    let (_, record) = next(&mut own, Form::Full);
    assert!(
        matches!(&record, Record::InstanceChanges(it) if ids_of(&it.changed) == ["api", "x_y"]),
        "{record:?}"
    );
    assert_eq!(own.sender.outcomes().of(1, Some("x_y")), None);
}

fn extended(port: u16) -> Vec<Arc<ServiceInstance>> {
    vec![Arc::new(ServiceInstance::new("x_y", port))]
}

#[test]
fn record_becomes_basic_although_it_has_changed_before_the_rejection() {
    let mut own = Instances::default();
    set(&mut own, extended(80));
    next(&mut own, Form::Tentative);
    set(&mut own, extended(81));
    own.handle_answer(NOW, 1, Err(RejectReason::BadRequest.into()));
    assert_eq!(next(&mut own, Form::Tentative), (2, whole(&[])));
}

#[test]
fn rejection_of_an_earlier_update_makes_the_record_basic_only_before_the_upgrade() {
    let mut own = Instances::default();
    for port in 80..83 {
        set(&mut own, extended(port));
        next(&mut own, Form::Tentative);
    }
    own.handle_answer(NOW, 1, Err(RejectReason::BadRequest.into()));
    assert_eq!(next(&mut own, Form::Tentative), (4, whole(&[])));
    assert_eq!(next(&mut own, Form::Full), (5, whole(&extended(82))));
    own.handle_answer(NOW, 2, Err(RejectReason::BadRequest.into()));
    assert_eq!(next(&mut own, Form::Tentative), (5, whole(&extended(82))));
}

#[test]
fn rejection_of_earlier_changes_does_not_make_the_record_basic() {
    let mut own = with_changes_in_flight();
    set(&mut own, extended(80));
    next(&mut own, Form::Full);
    own.handle_answer(NOW, 2, Err(RejectReason::BadRequest.into()));
    assert_eq!(next(&mut own, Form::Tentative).1, whole(&extended(80)));
}

#[test]
fn basic_record_keeps_the_definition_that_a_larger_one_cannot_replace() {
    let large = ServiceInstance::new("web", 80).with_tag("a".repeat(9_000)).with_health(false.into());
    let (record, errors) = basic::record(&[Arc::new(large)], &pair(80));
    assert_eq!(record, [Arc::new(ServiceInstance::new("web", 80).with_health(false.into()))]);
    assert!(errors["web"].to_string().contains("above 8 KiB"));
}

#[test]
fn basic_record_omits_an_instance_with_tagged_addresses() {
    let tagged = coterie_common::TaggedAddress { address: "10.0.0.1".to_owned(), port: 80 };
    let fields = coterie_common::ConsulFields {
        tagged_addresses: [("lan".to_owned(), tagged)].into(),
        ..Default::default()
    };
    let mut instance = ServiceInstance::new("web", 80);
    instance.consul = Some(fields.into());
    let (record, errors) = basic::record(&[Arc::new(instance)], &[]);
    assert!(record.is_empty() && errors["web"].to_string().contains("tagged addresses"), "{errors:?}");
}
