//! Tests that the checks of a shard group accept good records and reject bad ones.

use super::record::{Record, Write};

/// Returns a write of a worker that joined at time 0, and saw `is_owner()` true between `at` and `at + 1`.
fn write(worker: &str, shard: u32, token: u64, taken_at: u64, at: u64) -> Write {
    let worker = worker.to_owned();
    Write { worker, shard, token, joined_at: 0, taken_at, before: at, after: at + 1, releases: false }
}

fn record(writes: impl IntoIterator<Item = Write>) -> Record {
    let mut record = Record::default();
    writes.into_iter().for_each(|write| record.receive(Write::decode(&write.encode())));
    record
}

#[track_caller]
fn assert_fails(result: Result<(), String>, cause: &str) {
    let error = result.expect_err("the check fails");
    assert!(error.contains(cause), "{error}");
}

#[test]
fn write_delayed_after_its_check_is_refused_and_is_no_overlap() {
    let record = record([write("a", 0, 5, 9, 10), write("b", 0, 6, 29, 30), write("a", 0, 5, 9, 20)]);
    assert_eq!((record.check_tokens(), record.check_exclusion()), (Ok(()), Ok(())));
    assert_eq!(record.refused_count(), 1);
    assert!(record.is_last_writer("b") && !record.is_last_writer("a"));
}

#[test]
fn shards_have_separate_fences() {
    let record = record([write("a", 0, 6, 9, 10), write("b", 1, 5, 19, 20), write("b", 2, 6, 19, 20)]);
    assert_eq!(
        (record.check_tokens(), record.check_exclusion(), record.refused_count()),
        (Ok(()), Ok(()), 0)
    );
}

#[test]
fn owner_after_its_successor_is_an_overlap() {
    let record = record([write("a", 0, 5, 9, 10), write("b", 0, 6, 19, 20), write("a", 0, 5, 9, 30)]);
    assert_eq!(record.check_tokens(), Ok(()));
    assert_fails(record.check_exclusion(), "overlap");
}

#[test]
fn repeated_token_is_caught() {
    for second in ["a", "b"] {
        let record = record([write("a", 0, 5, 9, 10), write(second, 0, 5, 19, 20)]);
        assert_fails(record.check_tokens(), "share a token");
    }
}

#[test]
fn falling_token_is_caught_where_the_order_is_certain() {
    let (first, late) = (write("a", 0, 6, 9, 10), write("b", 0, 5, 19, 20));
    assert_eq!(record([first.clone(), late.clone()]).check_tokens(), Ok(()));
    for second in [Write { joined_at: 15, ..late }, write("a", 0, 5, 19, 20)] {
        assert_fails(record([first.clone(), second]).check_tokens(), "lower token");
    }
}

#[test]
fn worker_without_a_planned_move_is_caught() {
    let released = Write { releases: true, ..write("a", 0, 5, 9, 10) };
    assert_eq!(record([released.clone()]).check_releases(), Ok(()));
    assert_fails(record([released, write("b", 0, 6, 19, 20)]).check_releases(), "b released no shard");
}

#[test]
fn failing_worker_without_growing_pauses_is_caught() {
    const SECOND: u64 = 1_000_000_000;
    let check = |grants: u64, seconds: u64| {
        let of = |worker, shard| (0..grants).map(move |it| write(worker, shard, it, 10 + it, 10 + it));
        let others = (0..20).map(|it| write("b", 0, 100 + it, 50 + it, 50 + it));
        let writes = of("a", 0).chain(of("a", 1)).chain(others).chain([write("a", 0, 99, 9, 9)]);
        record(writes).check_pauses("a", 10, 10 + seconds * SECOND)
    };
    for (allowed, seconds) in [(6, 1), (6, 2), (7, 3), (8, 7)] {
        assert_eq!(check(allowed, seconds), Ok(()));
        assert_fails(check(allowed + 1, seconds), "a took failing shard 0");
    }
}

#[test]
fn balance_needs_one_accepted_owner_per_shard_and_even_counts() {
    let check = |owners: &[&str], last: Option<Write>| {
        let writes = (0..).zip(owners).map(|(shard, worker)| write(worker, shard, 5, 9, 20));
        record(writes.chain(last)).check_balance(15, 3, &["a".to_owned(), "b".to_owned()])
    };
    assert_eq!(check(&["a", "b", "a"], Some(write("b", 0, 4, 1, 10))), Ok(()));
    assert_fails(check(&["a", "a", "a"], None), "unbalanced");
    assert_fails(check(&["a", "b", "gone"], None), "unbalanced");
    assert_fails(check(&["a", "b"], Some(write("a", 2, 5, 9, 10))), "shard 2 has no owner");
    assert_fails(check(&["a", "b", "a"], Some(write("b", 0, 4, 1, 30))), "refuses");
    assert_fails(check(&["a", "b", "a"], Some(write("b", 0, 6, 29, 30))), "still moves");
}
