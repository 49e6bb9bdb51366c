//! Tests of the choice between changes and the whole record.

use coterie_common::{Address, Incarnation, MemberInstances};

use super::*;
use crate::core::Config;

const NOW: Instant = Instant::START;

fn me() -> MemberId {
    MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(5) }
}

/// Returns two instances, of which `web` has `port`.
fn pair(port: u16) -> Vec<Arc<ServiceInstance>> {
    [ServiceInstance::new("api", 1), ServiceInstance::new("web", port)].map(Arc::new).into()
}

fn show(own: &mut Instances, sequence: u64, instances: Vec<Arc<ServiceInstance>>) {
    let mut cx = Context::new(me().address, Config::default(), [1; 32]);
    let instances = vec![Arc::new(MemberInstances { member: me(), sequence, instances })];
    own.handle_catalog(&mut cx, &CatalogUpdate { instances, ..CatalogUpdate::default() }, Epoch(9));
}

fn commit(own: &mut Instances, sequence: u64, instances: Vec<Arc<ServiceInstance>>, refused: Refusals) {
    show(own, sequence, instances);
    own.handle_answer(NOW, sequence, Ok(refused));
}

fn assert_sends_whole(own: &mut Instances, sequence: u64, allows_changes: bool) {
    let (_, update) = own.next_update(NOW, me(), allows_changes);
    assert_eq!(update.sequence, sequence);
    assert!(matches!(&update.record, Record::Instances(all) if all.len() == 2), "{update:?}");
}

fn assert_sends_web(own: &mut Instances, now: Instant, base: u64) {
    let changes = InstanceChanges { base, changed: pair(81).split_off(1), removed: Vec::new() };
    assert_eq!(own.next_update(now, me(), true).1.record, Record::InstanceChanges(changes));
}

/// Returns a peer whose update 1 is complete, and whose update 2 moves `web` to port 81.
fn with_changes_in_flight() -> Instances {
    let mut own = Instances::default();
    own.set(pair(80));
    assert_sends_whole(&mut own, 1, true);
    commit(&mut own, 1, pair(80), Vec::new());
    own.set(pair(81));
    assert_sends_web(&mut own, NOW, 1);
    own
}

#[test]
fn rejected_changes_are_replaced_by_the_whole_record_at_once() {
    for reason in [RejectReason::Superseded, RejectReason::BadRequest] {
        let mut own = with_changes_in_flight();
        own.handle_answer(NOW, 2, Err(reason.into()));
        assert_eq!((own.deadline(me()), own.outcome(Some(me()))), (NOW, None));
        assert_sends_whole(&mut own, 3, true);
        own.handle_answer(NOW, 2, Err(reason.into()));
        assert!(own.deadline(me()) > NOW, "the second seed's answer needs no further update");
    }
}

#[test]
fn changes_are_not_resent_to_older_seeds() {
    let mut own = with_changes_in_flight();
    assert_sends_web(&mut own, NOW, 1);
    assert_sends_whole(&mut own, 3, false);
}

#[test]
fn update_after_an_undecided_one_is_whole() {
    let mut own = with_changes_in_flight();
    own.set(pair(80));
    assert_sends_whole(&mut own, 3, true);
}

#[test]
fn refused_change_names_its_instance_and_is_retried() {
    let mut own = with_changes_in_flight();
    commit(&mut own, 2, pair(80), vec![(0, RejectReason::Limit.into())]);
    assert_eq!(own.outcome(Some(me())).unwrap().keys().collect::<Vec<_>>(), ["web"]);
    assert_sends_web(&mut own, NOW + REJECTED_RESEND, 2);
}

#[test]
fn revision_is_accepted_only_without_refusals() {
    let mut own = with_changes_in_flight();
    assert_eq!(own.changes_since_accepted(), 1);
    commit(&mut own, 2, pair(80), vec![(0, RejectReason::Limit.into())]);
    assert_eq!(own.changes_since_accepted(), 1);
    assert_sends_web(&mut own, NOW + REJECTED_RESEND, 2);
    commit(&mut own, 3, pair(81), Vec::new());
    assert_eq!(own.changes_since_accepted(), 0);
}

#[test]
fn revisions_are_accepted_while_the_catalog_trails_the_answers() {
    let mut own = with_changes_in_flight();
    own.handle_answer(NOW, 2, Ok(Vec::new()));
    for (sequence, port) in (3..).zip(82..90) {
        own.set(pair(port));
        assert_sends_whole(&mut own, sequence, true);
        own.handle_answer(NOW, sequence, Ok(Vec::new()));
        assert_eq!(own.changes_since_accepted(), 2, "the application could not read its change yet");
        show(&mut own, sequence - 1, pair(port - 1));
        assert_eq!(own.changes_since_accepted(), 1);
    }
}

#[test]
fn record_is_basic_from_a_rejection_until_the_upgrade() {
    let spelled = coterie_common::ConsulFields { spelling: Some("Api".to_owned()), ..Default::default() };
    let mut given = pair(80);
    Arc::make_mut(&mut given[0]).consul = Some(spelled.into());
    given.push(Arc::new(ServiceInstance::new("x_y", 2)));
    let record = |instances: &[Arc<ServiceInstance>]| {
        Record::Instances(instances.iter().map(|it| ServiceInstance::clone(it)).collect())
    };
    let mut own = Instances::default();
    own.set(given.clone());
    assert_eq!(own.next_update(NOW, me(), false).1.record, record(&given));
    own.handle_answer(NOW, 1, Err(RejectReason::BadRequest.into()));
    assert_eq!(own.next_update(NOW, me(), false).1.record, record(&pair(80)));
    commit(&mut own, 2, pair(80), Vec::new());
    let errors = own.outcome(Some(me())).unwrap();
    assert!(matches!(errors["x_y"], ServiceError::NeedsUpgrade(_)) && errors.len() == 1, "{errors:?}");
    assert_eq!((own.changes_since_accepted(), own.deadline(me())), (1, Instant::NEVER));

    own.set_basic(false);
    assert_eq!(own.next_update(NOW, me(), false).1.record, record(&given));
}

#[test]
fn basic_record_keeps_the_definition_that_a_larger_one_cannot_replace() {
    let large = ServiceInstance::new("web", 80).with_tag("a".repeat(9_000)).with_health(false.into());
    let (record, errors) = basic::record(&[Arc::new(large)], &pair(80));
    assert_eq!(record, [Arc::new(ServiceInstance::new("web", 80).with_health(false.into()))]);
    assert!(errors["web"].to_string().contains("above 8 KiB"));
}
