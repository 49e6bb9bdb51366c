//! The checks accept correct histories and reject each kind of violation.

use super::record::{Record, State};

const END: u64 = 100;

/// Returns a record in which `a` has accepted messages 1 and 2 at times 20 and 30, and `b` has this journal.
fn with_receiver(journal: &str) -> Record {
    let mut record = Record::default();
    ["0 subscribed", "20 accepted 1", "30 accepted 2"].into_iter().for_each(|line| record.add("a", line));
    journal.split(", ").for_each(|line| record.add("b", line));
    record
}

#[test]
fn reordered_deliveries_pass() {
    let record = with_receiver("10 subscribed, 31 delivered a 2, 32 delivered a 1");
    assert_eq!(record.check_losses(END).and(record.check_duplicates()), Ok(()));
}

#[test]
fn silent_gap_and_silent_tail_fail() {
    for (delivered, lost) in [(2, 1), (1, 2)] {
        let record = with_receiver(&format!("10 subscribed, 31 delivered a {delivered}"));
        assert_eq!(
            record.check_losses(END),
            Err(format!("b lacks messages [{lost}] of a, and has no later notice"))
        );
    }
}

#[test]
fn notice_covers_only_earlier_messages() {
    assert_eq!(with_receiver("10 subscribed, 35 missed").check_losses(END), Ok(()));
    assert!(with_receiver("10 subscribed, 25 missed").check_losses(END).unwrap_err().contains("[2]"));
}

#[test]
fn other_processes_do_not_cover_a_loss() {
    let mut record = with_receiver("10 subscribed, 21 delivered a 1, 31 delivered c 2");
    ["10 subscribed", "31 delivered a 2", "40 missed"].into_iter().for_each(|line| record.add("c", line));
    assert!(record.check_losses(END).unwrap_err().starts_with("b lacks"));
}

#[test]
fn messages_are_owed_from_subscription_to_cutoff() {
    let record = with_receiver("25 subscribed");
    assert_eq!(record.check_losses(29), Ok(()));
    assert!(record.check_losses(31).is_err());
}

#[test]
fn receiver_without_subscription_fails() {
    let mut record = with_receiver("40 subscribed");
    record.set_state("c", State::Running);
    assert_eq!(record.check_losses(END), Err("c has not subscribed".to_owned()));
}

#[test]
fn only_a_killed_sender_may_lose_messages() {
    let mut record = with_receiver("10 subscribed");
    record.set_state("a", State::Left);
    assert!(record.check_losses(END).is_err());
    record.set_state("a", State::Killed);
    assert_eq!(record.check_losses(END), Ok(()));
}

#[test]
fn duplicate_fails_despite_notice_and_kill() {
    let mut record = with_receiver("10 subscribed, 21 delivered a 1, 22 missed, 23 delivered a 1");
    record.set_state("b", State::Killed);
    assert_eq!(record.check_duplicates(), Err("b delivered message 1 of a at [21, 23]".to_owned()));
}

#[test]
fn restore_allows_one_duplicate_across_it() {
    let passes = |times: &[u64]| {
        let mut record = with_receiver("10 subscribed");
        record.restores.push(40..50);
        times.iter().for_each(|time| record.add("b", &format!("{time} delivered a 1")));
        record.check_duplicates().is_ok()
    };
    assert!(passes(&[21, 45]));
    assert!(!passes(&[21, 22]));
    assert!(!passes(&[51, 52]));
    assert!(!passes(&[21, 45, 46]));
}

#[test]
fn notices_and_old_messages_are_not_progress() {
    let mut record =
        with_receiver("10 subscribed, 20 accepted 1, 21 delivered a 1, 30 accepted 2, 35 missed");
    ["21 delivered b 1", "31 delivered b 2"].into_iter().for_each(|line| record.add("a", line));
    assert!(record.check_progress(15, 2).is_err());
    record.add("b", "36 delivered a 2");
    assert_eq!(record.check_progress(15, 2), Ok(()));
    assert!(record.check_progress(25, 2).is_err());
}
