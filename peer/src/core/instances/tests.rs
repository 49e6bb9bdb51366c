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

/// Returns the number of changes since the last decision, and the IDs that it refused.
fn decision(own: &Instances) -> Option<(u64, Vec<&str>)> {
    own.last_decision(Some(me()))
        .map(|(changes, errors)| (changes, errors.keys().map(String::as_str).collect()))
}

#[test]
fn decision_names_the_refusals_of_its_own_update() {
    let mut own = with_changes_in_flight();
    assert_eq!(decision(&own), Some((1, vec![])));
    own.set(pair(82));
    assert_sends_whole(&mut own, 3, true);
    // Position 0 is `web` in update 2, and `api` in update 3.
    commit(&mut own, 2, pair(80), vec![(0, RejectReason::Limit.into())]);
    assert_eq!(decision(&own), Some((1, vec!["web"])));
    assert_eq!(own.last_decision(None), None, "the seeds may accept it after a rejoin");
    commit(&mut own, 3, pair(82), Vec::new());
    assert_eq!(decision(&own), Some((0, vec![])));
}

#[test]
fn decisions_follow_a_catalog_that_trails_the_answers() {
    for (lag, most) in [(1, 1), (5, 5), (60, 60), (100, 199)] {
        let mut own = with_changes_in_flight();
        own.handle_answer(NOW, 2, Ok(Vec::new()));
        for (sequence, port) in (3..).zip(82..1_000) {
            own.set(pair(port));
            assert_sends_whole(&mut own, sequence, true);
            own.handle_answer(NOW, sequence, Ok(Vec::new()));
            if sequence > u64::from(lag) {
                show(&mut own, sequence - u64::from(lag), pair(port - lag));
                let changes = u16::try_from(decision(&own).unwrap().0).unwrap();
                assert!((lag..=most).contains(&changes), "{changes} changes with a lag of {lag}");
            }
            assert!(own.open.len() <= OPEN_UPDATES_MAX);
        }
    }
}

#[test]
fn answer_does_not_count_after_the_seeds_have_lost_its_update() {
    let rejoin = |own: &mut Instances| own.sent_as = Some(MemberId { incarnation: Incarnation(4), ..me() });
    let recover = |own: &mut Instances| {
        own.handle_whole_catalog(&mut Context::new(me().address, Config::default(), [1; 32]), None, Epoch(9));
    };
    let recover_first_update = |own: &mut Instances| {
        let instances = vec![Arc::new(MemberInstances { member: me(), sequence: 1, instances: pair(80) })];
        let mut cx = Context::new(me().address, Config::default(), [1; 32]);
        own.handle_whole_catalog(
            &mut cx,
            Some(&CatalogUpdate { instances, ..CatalogUpdate::default() }),
            Epoch(9),
        );
        own.restart();
    };
    for lose in [rejoin, recover, recover_first_update, Instances::forget_history] {
        let mut own = with_changes_in_flight();
        own.handle_answer(NOW, 2, Ok(Vec::new()));
        lose(&mut own);
        assert_sends_whole(&mut own, 3, true);
        show(&mut own, 3, pair(81)[..1].to_vec());
        assert!(decision(&own).is_none_or(|(changes, _)| changes == 1));
        own.handle_answer(NOW, 3, Ok(vec![(1, RejectReason::Limit.into())]));
        assert_eq!(decision(&own), Some((0, vec!["web"])));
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
    assert_eq!((decision(&own), own.deadline(me())), (Some((0, vec!["x_y"])), Instant::NEVER));

    own.set_basic(false);
    assert_eq!(decision(&own), None);
    assert_eq!(own.next_update(NOW, me(), false).1.record, record(&given));
}

#[test]
fn record_becomes_basic_although_it_has_changed_before_the_rejection() {
    let extended = |port| vec![Arc::new(ServiceInstance::new("x_y", port))];
    let mut own = Instances::default();
    own.set(extended(80));
    own.next_update(NOW, me(), false);
    own.set(extended(81));
    own.handle_answer(NOW, 1, Err(RejectReason::BadRequest.into()));
    assert!(own.is_basic());
}

#[test]
fn rejection_of_an_earlier_update_makes_the_record_basic_only_before_the_upgrade() {
    let mut own = Instances::default();
    for port in 80..83 {
        own.set(vec![Arc::new(ServiceInstance::new("x_y", port))]);
        own.next_update(NOW, me(), false);
    }
    own.handle_answer(NOW, 1, Err(RejectReason::BadRequest.into()));
    assert!(own.is_basic());
    own.set_basic(false);
    own.next_update(NOW, me(), true);
    own.handle_answer(NOW, 2, Err(RejectReason::BadRequest.into()));
    assert!(!own.is_basic());
}

#[test]
fn rejection_of_earlier_changes_does_not_make_the_record_basic() {
    let mut own = with_changes_in_flight();
    own.set(vec![Arc::new(ServiceInstance::new("x_y", 80))]);
    own.next_update(NOW, me(), true);
    own.handle_answer(NOW, 2, Err(RejectReason::BadRequest.into()));
    assert!(!own.is_basic());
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
