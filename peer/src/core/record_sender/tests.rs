//! Tests of single rules. `peer/tests/own_records` tests them together, with every kind of record.

use coterie_common::base::limits::REQUESTS_PER_SECOND;
use coterie_common::state::record::Record;
use coterie_common::{Address, Incarnation};

use super::*;

const NOW: Instant = Instant::START;

/// Sends the update that is due at the sender's deadline, and returns its sequence number.
fn send(sender: &mut RecordSender<u32>) -> u64 {
    let member = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(5) };
    let build =
        |value: &u32, header: Header| (header.with(Record::PauseTolerance(*value)), Contents::default());
    match sender.poll_update(sender.deadline(), member, build) {
        Some((_, OwnAction::Record(update))) => update.sequence,
        other => panic!("{other:?}"),
    }
}

/// Returns a sender that has sent the revisions up to `count`, each under the same sequence number.
fn after_updates(count: u32) -> RecordSender<u32> {
    let mut sender = RecordSender::default();
    for value in 1..=count {
        sender.set(value);
        assert_eq!(send(&mut sender), u64::from(value));
    }
    sender
}

#[test]
fn update_repeats_until_its_own_confirmation() {
    let mut sender = after_updates(1);
    assert_eq!(send(&mut sender), 1);
    sender.set(2);
    assert_eq!(sender.deadline(), NOW + ANSWER_WAIT);
    assert_eq!(send(&mut sender), 2);
    assert!(!sender.confirm(NOW, 3) && sender.confirm(NOW, 1));
    assert!(sender.deadline() < Instant::NEVER);
    assert!(sender.confirm(NOW, 2));
    assert_eq!(sender.deadline(), Instant::NEVER);
}

#[test]
fn endless_changes_use_a_third_of_the_rate_limit_at_most() {
    let (mut sender, mut sent) = (after_updates(1), 1);
    loop {
        sender.confirm(NOW, sent);
        sender.mark_changed();
        if sender.deadline() >= NOW + Duration::from_secs(1) {
            break;
        }
        sent = send(&mut sender);
    }
    assert!((50..=u64::from(REQUESTS_PER_SECOND.get()) / 3).contains(&sent), "{sent}");
}

#[test]
fn outcomes_follow_answers_and_a_catalog_that_trail_the_updates() {
    for (lag, most) in [(1, 1), (5, 5), (60, 60), (100, 199)] {
        for (answer_lag, catalog_lag) in [(0, lag), (lag, 0)] {
            let mut sender = RecordSender::default();
            for value in 1..1_000 {
                sender.set(value);
                let sequence = send(&mut sender);
                sender.handle_committed(NOW, sequence.saturating_sub(answer_lag), ItemErrors::new());
                sender.handle_shown(NOW, sequence.saturating_sub(catalog_lag));
                let open = sequence - sender.outcomes.last().revision;
                assert!((lag.min(sequence)..=most).contains(&open), "{open} open calls with a lag of {lag}");
                assert!(sender.open.len() <= OPEN_UPDATES_MAX);
            }
        }
    }
}

#[test]
fn call_without_a_change_shares_the_outcome_before_it() {
    let mut sender = after_updates(1);
    sender.set(1);
    assert_eq!(sender.outcomes.of(2, None), None);
    sender.confirm(NOW, 1);
    sender.set(1);
    assert_eq!((sender.outcomes.of(3, None), sender.deadline()), (Some(Ok(())), Instant::NEVER));
}

#[test]
fn only_an_acceptance_outlasts_a_removal() {
    let limit = Rejection::from(RejectReason::Limit);
    for refused in [ItemErrors::new(), [("web".to_owned(), (&limit).into())].into()] {
        let mut sender = after_updates(1);
        sender.handle_committed(NOW, 1, refused.clone());
        sender.handle_shown(NOW, 1);
        sender.handle_removed();
        assert_eq!(sender.outcomes.of(1, Some("web")), refused.is_empty().then_some(Ok(())));
        assert_eq!(sender.decision(), None);
        assert_eq!(send(&mut sender), 2);
        sender.handle_rejected(NOW, 2, &limit);
        assert_eq!(sender.outcomes.of(1, None), Some(Err((&limit).into())));
    }
}

#[test]
fn answer_does_not_count_after_the_seeds_have_lost_its_update() {
    let losses: [fn(&mut RecordSender<u32>); 3] =
        [RecordSender::handle_removed, |it| it.check_for_loss(0), |it| it.check_for_loss(1)];
    for lose in losses {
        let mut sender = after_updates(2);
        sender.handle_shown(NOW, 1);
        sender.handle_committed(NOW, 2, ItemErrors::new());
        lose(&mut sender);
        assert_eq!(send(&mut sender), 3);
        sender.handle_committed(NOW, 2, ItemErrors::new());
        sender.handle_shown(NOW, 3);
        assert_eq!(sender.outcomes.of(2, None), None);
    }
}

#[test]
fn temporary_failure_decides_nothing() {
    let mut sender = after_updates(1);
    assert!(!sender.handle_rejected(NOW, 1, &RejectReason::NoQuorum.into()));
    assert_eq!((sender.outcomes.of(1, None), send(&mut sender)), (None, 1));
}

#[test]
fn repeated_call_waits_for_a_lost_record() {
    let mut sender = after_updates(1);
    sender.confirm(NOW, 1);
    assert_eq!(sender.outcomes().of(1, None), Some(Ok(())));
    sender.check_for_loss(0);
    assert_eq!(sender.outcomes().of(1, None), None);
    let sequence = send(&mut sender);
    sender.confirm(NOW, sequence);
    assert_eq!(sender.outcomes().of(1, None), Some(Ok(())));
}

#[test]
fn rejection_ends_the_call_and_is_retried_after_a_minute() {
    let mut sender = after_updates(1);
    assert!(sender.handle_rejected(NOW, 1, &RejectReason::Limit.into()));
    assert_eq!(sender.deadline(), NOW + REJECTED_RESEND);
}
