//! Shows that each check of the record can fail. Every test spoils a record that passes them all.

use std::time::Duration;

use serde_json::{Value, json};

use super::cluster::{Kind, members_of};
use super::faults::FAULTS;
use super::record::{Act, Leader, Record, Shown, Subject};

fn host(kind: Kind) -> usize {
    members_of(kind).first().copied().unwrap_or(0)
}

fn act(kind: Kind, token: u64, before: u64, after: u64) -> Act {
    let leader = Leader { token, member: format!("{kind:?}") };
    Act {
        host: host(kind),
        leader,
        before: Duration::from_millis(before),
        after: Duration::from_millis(after),
    }
}

fn shown(kind: Kind, subject: Subject, epoch: u64, value: Value) -> Shown {
    Shown { host: host(kind), subject, epoch, value }
}

/// A wrapper leads with token 5 from 10 to 20 ms, and then the Python member with token 8 from 30 to 40 ms.
fn valid() -> Record {
    let mut record = Record { faults: FAULTS.to_vec(), ..Record::default() };
    for (kind, token, start) in [(Kind::Wrapper, 5, 10), (Kind::Python, 8, 30)] {
        record.acts.extend([start, start + 10].map(|time| act(kind, token, time, time)));
        record.converged.push(act(kind, token, start + 10, start + 10));
        let leader = json!([format!("{kind:?}"), token]);
        record
            .shown
            .extend([Kind::Seed, Kind::Peer].map(|it| shown(it, Subject::Leader, token, leader.clone())));
    }
    for kind in [Kind::Seed, Kind::Peer, Kind::Python] {
        record.shown.push(shown(kind, Subject::Members, 4, json!({"a#4": {"turn": "1"}})));
        record.shown.push(shown(kind, Subject::Services, 4, json!({"web a#4": {"healthy": true}})));
    }
    record
}

fn check(record: &Record) -> Result<(), String> {
    record.check_safety().and_then(|()| record.check_exclusion()).and_then(|()| record.check_coverage())
}

#[track_caller]
fn assert_fails(cause: &str, spoil: impl FnOnce(&mut Record)) {
    let mut record = valid();
    spoil(&mut record);
    let error = check(&record).unwrap_err();
    assert!(error.contains(cause), "{error}");
}

#[test]
fn valid_record_passes() {
    assert_eq!(check(&valid()), Ok(()));
}

#[test]
fn different_states_in_one_epoch_fail() {
    for other in [
        shown(Kind::Python, Subject::Members, 4, json!({})),
        shown(Kind::Python, Subject::Members, 4, json!({"a#4": {"turn": "2"}})),
        shown(Kind::Peer, Subject::Services, 4, json!({"web a#4": {"healthy": false}})),
        shown(Kind::Seed, Subject::Leader, 5, Value::Null),
    ] {
        assert_fails("two states in one epoch", |record| record.shown.push(other));
    }
}

#[test]
fn lower_token_in_a_later_epoch_fails() {
    let leader = shown(Kind::Seed, Subject::Leader, 9, json!(["Wrapper", 7]));
    assert_fails("a later epoch has a lower token", |record| record.shown.push(leader));
}

#[test]
fn shared_token_fails() {
    assert_fails("share a token", |record| record.acts.push(act(Kind::Wrapper, 8, 50, 50)));
    let leader = shown(Kind::Seed, Subject::Leader, 9, json!(["Wrapper", 8]));
    assert_fails("share a token", |record| record.shown.push(leader));
}

/// The epochs may fall together with the tokens, as after a faulty recovery.
#[test]
fn agreement_on_a_lower_token_fails() {
    assert_fails("the token fell", |record| record.converged.push(act(Kind::Wrapper, 7, 50, 50)));
}

#[test]
fn act_after_the_successor_has_started_fails_only_the_exclusion() {
    let late = act(Kind::Wrapper, 5, 31, 31);
    assert_fails("two leaders overlap", |record| record.acts.push(late.clone()));
    let mut record = valid();
    record.acts.push(late);
    assert_eq!(record.check_safety(), Ok(()));
}

#[test]
fn pause_after_the_check_is_no_overlap() {
    let mut record = valid();
    record.acts.push(act(Kind::Wrapper, 5, 29, 60));
    assert_eq!(check(&record), Ok(()));
}

#[test]
fn fault_that_never_ran_fails() {
    for fault in FAULTS {
        assert_fails(&format!("{fault:?} never ran"), |record| record.faults.retain(|it| *it != fault));
    }
}

#[test]
fn record_with_nothing_to_compare_fails() {
    let python = host(Kind::Python);
    assert_fails("no Python led", |record| record.acts.retain(|act| act.host != python));
    assert_fails("no Python showed", |record| record.shown.retain(|it| it.host != python));
    assert_fails("showed the Leader", |record| record.shown.retain(|it| it.subject != Subject::Leader));
}
