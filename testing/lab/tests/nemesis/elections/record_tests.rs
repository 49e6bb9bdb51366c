//! Tests that the checks of an election accept good records and reject bad ones.

use std::time::Duration;

use super::record::{Elected, Record, Write};
use super::store::receive;

/// Returns a write whose leader campaigned at time 0 and saw `is_leader()` true between `millis` and 1 ms later.
fn write(member: &str, token: u64, millis: u64) -> Write {
    Write {
        member: member.to_owned(),
        token,
        campaigned_at: Duration::ZERO,
        before: Duration::from_millis(millis),
        after: Duration::from_millis(millis + 1),
        resigns: false,
    }
}

/// Passes `writes` through the store. Each of `elected` is an epoch, its leader and that leader's token.
fn record(writes: &[Write], elected: &[(u64, &str, u64)]) -> Record {
    let mut received = Vec::new();
    writes.iter().for_each(|write| receive(&mut received, write.clone()));
    let elected =
        elected.iter().map(|&(epoch, member, token)| Elected { epoch, token, member: member.into() });
    Record { writes: received, elected: elected.collect() }
}

/// `a` leads and then `b`. Two seeds have logged the second election.
const A_THEN_B: [(u64, &str, u64); 3] = [(5, "a", 5), (9, "b", 6), (9, "b", 6)];

#[track_caller]
fn assert_fails(result: Result<(), String>, cause: &str) {
    let error = result.expect_err("the check fails");
    assert!(error.contains(cause), "{error}");
}

#[test]
fn write_that_was_delayed_after_its_check_is_refused_and_is_no_overlap() {
    let record = record(&[write("a", 5, 10), write("b", 6, 30), write("a", 5, 20)], &A_THEN_B);
    assert_eq!(record.refused_count(), 1);
    assert_eq!(
        [record.check_fencing(), record.check_exclusion(), record.check_takeover()],
        [Ok(()), Ok(()), Ok(())]
    );
}

#[test]
fn pause_before_reading_the_clock_is_no_overlap() {
    let paused = Write { after: Duration::from_secs(9), ..write("a", 5, 20) };
    assert_eq!(record(&[write("b", 6, 30), paused], &A_THEN_B).check_exclusion(), Ok(()));
}

#[test]
fn overlap_breaks_only_exclusion() {
    let record = record(&[write("a", 5, 10), write("b", 6, 20), write("a", 5, 22)], &A_THEN_B);
    assert_eq!(record.check_fencing(), Ok(()));
    assert_fails(record.check_exclusion(), "overlap");
}

#[test]
fn old_leader_that_starts_late_breaks_exclusion() {
    assert_fails(record(&[write("b", 6, 20), write("a", 5, 30)], &A_THEN_B).check_exclusion(), "overlap");
}

#[test]
fn accepted_write_of_old_leader_is_found() {
    let mut record = record(&[write("a", 5, 10), write("b", 6, 30), write("a", 5, 20)], &A_THEN_B);
    record.writes[2].is_accepted = true;
    assert_fails(record.check_fencing(), "accepted an old leader's write");
}

#[test]
fn wrong_elections_are_found() {
    let writes = [write("a", 5, 10), write("b", 6, 20)];
    for (elected, cause) in [
        (&[(7, "a", 5), (7, "b", 6)][..], "two leaders in one epoch"),
        (&[(7, "b", 6), (9, "a", 5)], "did not rise"),
        (&[(5, "a", 5), (9, "c", 6)], "not the writer"),
        (&[], "logged no election"),
    ] {
        assert_fails(record(&writes, elected).check_fencing(), cause);
    }
}

#[test]
fn reused_token_is_found() {
    let again = Write { campaigned_at: Duration::from_millis(15), ..write("a", 5, 20) };
    assert_fails(record(&[write("a", 5, 10), again], &A_THEN_B).check_fencing(), "share a token");
}

#[test]
fn later_campaign_with_lower_token_is_found() {
    let later = Write { campaigned_at: Duration::from_millis(15), ..write("a", 5, 20) };
    assert_fails(record(&[write("b", 6, 10), later], &A_THEN_B).check_fencing(), "lower token");
}

#[test]
fn trial_without_takeover_fails() {
    let resigning = Write { resigns: true, ..write("a", 5, 10) };
    for writes in [&[][..], &[write("a", 5, 10), write("a", 5, 20)], &[resigning, write("b", 6, 20)]] {
        assert_fails(record(writes, &A_THEN_B).check_takeover(), "no takeover");
    }
}
