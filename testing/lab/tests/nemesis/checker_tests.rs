//! Tests of the checker: constructed histories with known violations, and random histories whose verdict comes from
//! trying every order.

use std::collections::BTreeSet;
use std::sync::Arc;

use coterie_common::wire::message::Roster;
use coterie_common::{Address, Epoch, Incarnation, Member, MemberId, RejectReason, RunId, Tags, Wire};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::checker::{Problem, Step, check};
use super::history::{Answer, Call, History};
use super::key::{Key, Op};

const A: RunId = RunId(1);
const B: RunId = RunId(2);

fn join(run_id: RunId, incarnation: u64) -> Op {
    Op::Join(run_id, Incarnation(incarnation))
}

fn leave(run_id: RunId, incarnation: u64) -> Op {
    Op::Leave(run_id, Incarnation(incarnation))
}

fn confirm_dead(run_id: RunId, incarnation: u64) -> Op {
    Op::ConfirmDead(run_id, Incarnation(incarnation))
}

fn sees(run_id: RunId, incarnation: u64) -> Op {
    Op::Read(Some((run_id, Incarnation(incarnation))))
}

const SEES_NONE: Op = Op::Read(None);

/// Returns a history in which each operation is answered before the next begins. A removal is never answered.
fn in_sequence(ops: &[Op]) -> Vec<Step> {
    let steps = ops.iter().enumerate().flat_map(|(number, op)| {
        let is_answered = !matches!(op, Op::ConfirmDead(..));
        let call = Step::Call { number, op: op.clone(), is_answered };
        [call].into_iter().chain(is_answered.then_some(Step::Return { number }))
    });
    steps.collect()
}

/// Returns the number of the operation that the checker finds impossible, if any.
fn found(history: &[Step]) -> Option<usize> {
    match check(history) {
        Ok(()) => None,
        Err(Problem::Impossible { number, .. }) => Some(number),
        Err(Problem::Undecided { at, reason }) => panic!("undecided at {at}: {reason}"),
    }
}

#[test]
fn valid_histories_pass() {
    let lifecycle =
        [SEES_NONE, join(A, 5), sees(A, 5), join(A, 5), leave(A, 5), SEES_NONE, join(B, 9), sees(B, 9)];
    assert_eq!(check(&in_sequence(&lifecycle)), Ok(()));
    let death = [join(A, 5), confirm_dead(A, 5), sees(A, 5), SEES_NONE, join(B, 9), sees(B, 9)];
    assert_eq!(check(&in_sequence(&death)), Ok(()));
    let replaced = [join(A, 5), confirm_dead(A, 5), join(B, 9), sees(B, 9)];
    assert_eq!(check(&in_sequence(&replaced)), Ok(()));
}

#[test]
fn lost_join_is_detected() {
    assert_eq!(found(&in_sequence(&[join(A, 5), SEES_NONE])), Some(1));
}

#[test]
fn undone_leave_is_detected() {
    assert_eq!(found(&in_sequence(&[join(A, 5), leave(A, 5), sees(A, 5)])), Some(2));
}

#[test]
fn stale_read_is_detected() {
    assert_eq!(found(&in_sequence(&[join(A, 5), join(B, 9), sees(B, 9), sees(A, 5)])), Some(3));
}

#[test]
fn removal_of_live_member_is_detected() {
    // The member is back later, so nothing was lost. But one read missed a running member.
    assert_eq!(found(&in_sequence(&[join(A, 5), sees(A, 5), SEES_NONE, sees(A, 5)])), Some(2));
}

#[test]
fn resurrected_member_is_detected() {
    let back = [join(A, 5), confirm_dead(A, 5), SEES_NONE, sees(A, 5)];
    assert_eq!(found(&in_sequence(&back)), Some(3));
    let admitted_again = [join(A, 5), leave(A, 5), join(A, 5)];
    assert_eq!(found(&in_sequence(&admitted_again)), Some(2));
}

#[test]
fn decreasing_incarnation_is_detected() {
    assert_eq!(found(&in_sequence(&[join(A, 9), join(B, 5)])), Some(1));
}

#[test]
fn reads_during_join_must_be_monotonic() {
    let call = |number, op| Step::Call { number, op, is_answered: true };
    let during = |first: Op, second: Op| {
        vec![
            call(0, join(A, 5)),
            call(1, first),
            Step::Return { number: 1 },
            call(2, second),
            Step::Return { number: 2 },
            Step::Return { number: 0 },
        ]
    };
    assert_eq!(found(&during(SEES_NONE, sees(A, 5))), None);
    assert_eq!(found(&during(sees(A, 5), SEES_NONE)), Some(2));
}

#[test]
fn unanswered_call_may_apply_late_or_never() {
    let unanswered = |number, op| Step::Call { number, op, is_answered: false };
    let read = |number, op| [Step::Call { number, op, is_answered: true }, Step::Return { number }];
    let check_reads = |reads: &[Op]| {
        let mut history = vec![unanswered(0, join(A, 5))];
        history.extend(reads.iter().enumerate().flat_map(|(i, op)| read(i + 1, op.clone())));
        found(&history)
    };
    assert_eq!(check_reads(&[SEES_NONE, SEES_NONE]), None);
    assert_eq!(check_reads(&[SEES_NONE, sees(A, 5)]), None);
    assert_eq!(check_reads(&[sees(A, 5), SEES_NONE]), Some(2));
}

#[test]
fn too_many_open_operations_are_undecided() {
    let open = (0..200).map(|number| Step::Call {
        number,
        op: confirm_dead(A, 1_000 + number as u64),
        is_answered: false,
    });
    std::assert_matches!(check(&open.collect::<Vec<_>>()), Err(Problem::Undecided { .. }));
}

/// Returns the view at `epoch` with the given members, each as port, run ID and incarnation.
fn roster(epoch: u64, members: &[(u16, RunId, u64)]) -> Roster {
    let member = |(port, run_id, incarnation): &(u16, RunId, u64)| {
        let id = MemberId { address: address(*port), incarnation: Incarnation(*incarnation) };
        (
            Arc::new(Member {
                id,
                life: *run_id,
                wire: Wire::Native,
                tags: Tags::new(),
                updated: Epoch(id.incarnation.0),
            }),
            0,
        )
    };
    Roster { epoch: Epoch(epoch), members: members.iter().map(member).collect() }
}

fn address(port: u16) -> Address {
    Address::new([127, 0, 0, 1].into(), port)
}

/// Records a linearizable read that returned `found`.
fn linearizable_read(history: &History, found: Roster) {
    let number = history.call("seed", Call::Read { is_linearizable: true });
    history.answer(number, Answer::Members(found));
}

/// Records a local read that returned `found`.
fn local_read(history: &History, found: Roster) {
    let number = history.call("seed", Call::Read { is_linearizable: false });
    history.answer(number, Answer::Members(found));
}

#[test]
fn stale_linearizable_read_is_detected() {
    let history = History::new();
    linearizable_read(&history, roster(7, &[(1, A, 7)]));
    local_read(&history, roster(5, &[]));
    assert_eq!(history.check_epochs(), Ok(()), "a local read may return an older view");
    linearizable_read(&history, roster(5, &[]));
    assert!(history.check_epochs().unwrap_err().contains("epoch 5, but 7 was known"));
}

#[test]
fn conflicting_views_of_epoch_are_detected() {
    let history = History::new();
    local_read(&history, roster(7, &[(1, A, 7)]));
    local_read(&history, roster(7, &[(1, A, 7)]));
    assert_eq!(history.check_epochs(), Ok(()));
    local_read(&history, roster(7, &[(1, A, 7), (2, B, 6)]));
    assert!(history.check_epochs().unwrap_err().contains("epoch 7 is"));
}

#[test]
fn false_ended_answer_is_detected() {
    let history = History::new();
    let address = address(1);
    let run_id = A;
    let registering = history.call("seed", Call::Register { address, run_id });
    history.call("", Call::End { address, run_id });
    history.answer(registering, Answer::Ended);
    assert_eq!(history.check_endings(), Ok(()), "the process had ended by then");
    let history = History::new();
    let leave = Call::Leave { id: MemberId { address, incarnation: Incarnation(5) }, run_id };
    let leaving = history.call("seed", leave);
    history.answer(leaving, Answer::Ended);
    assert!(history.check_endings().unwrap_err().contains("run ID 1 at 127.0.0.1:1 was alive"));
}

#[test]
fn run_id_with_two_incarnations_is_detected() {
    let history = History::new();
    local_read(&history, roster(7, &[(1, A, 7)]));
    local_read(&history, roster(9, &[(1, A, 9)]));
    assert!(history.keys().unwrap_err().contains("had incarnations 7 and 9"));
}

#[test]
fn history_keeps_unanswered_and_drops_rejected_calls() {
    let history = History::new();
    let key = address(1);
    let run_id = A;
    let open = history.call("seed", Call::Register { address: key, run_id });
    history.answer(open, Answer::Unknown("no answer".to_owned()));
    let rejected = history.call("seed", Call::Register { address: key, run_id });
    history.answer(rejected, Answer::Rejected(RejectReason::NotAnswering.into()));
    linearizable_read(&history, roster(7, &[(1, A, 7)]));
    let steps = &history.keys().unwrap()[&key];
    let join = Step::Call { number: open, op: join(A, 7), is_answered: false };
    assert_eq!((steps.len(), &steps[0]), (3, &join), "one open call, one read");
    assert_eq!(check(steps), Ok(()));
}

/// Returns whether some order of the operations explains the history, by trying all orders.
fn brute_force(history: &[Step]) -> bool {
    struct Call<'a> {
        at: usize,
        end: usize,
        op: &'a Op,
        is_answered: bool,
    }
    let mut calls: Vec<Call<'_>> = Vec::new();
    for (at, step) in history.iter().enumerate() {
        match step {
            Step::Call { op, is_answered, .. } => {
                calls.push(Call { at, end: usize::MAX, op, is_answered: *is_answered });
            }
            // Operations are numbered in the order of their calls.
            Step::Return { number } => calls[*number].end = at,
        }
    }
    fn search(calls: &[Call<'_>], placed: u32, key: &Key, seen: &mut BTreeSet<(u32, Key)>) -> bool {
        let left = |i: &usize| placed & (1 << i) == 0;
        if (0..calls.len()).filter(left).all(|i| !calls[i].is_answered) {
            return true;
        }
        if !seen.insert((placed, key.clone())) {
            return false;
        }
        let soonest_end = (0..calls.len()).filter(left).map(|i| calls[i].end).min().unwrap_or(usize::MAX);
        (0..calls.len())
            .filter(left)
            .filter(|i| calls[*i].at < soonest_end)
            .any(|i| key.apply(calls[i].op).is_some_and(|next| search(calls, placed | 1 << i, &next, seen)))
    }
    search(&calls, 0, &Key::default(), &mut BTreeSet::new())
}

/// Generates a valid history of one key, and in half of the cases changes one operation afterwards.
fn random_history(rng: &mut StdRng) -> Vec<Step> {
    let count = rng.random_range(2..9);
    // The times of each operation's call, linearization point and answer.
    let spans: Vec<[u32; 3]> = (0..count)
        .map(|_| {
            let mut span = [0; 3].map(|_: u32| rng.random_range(0..1_000_000));
            span.sort_unstable();
            span
        })
        .collect();
    let mut by_moment: Vec<usize> = (0..count).collect();
    by_moment.sort_by_key(|i| spans[*i][1]);
    let mut key = Key::default();
    let mut ops = vec![SEES_NONE; count];
    let mut answered = vec![true; count];
    for (step, i) in by_moment.into_iter().enumerate() {
        let run_id = RunId(rng.random_range(1..5));
        let fresh = join(RunId(10 + step as u64), 1 + step as u64);
        let op = match (rng.random_range(0..10), key.present) {
            (0..4, Some(run_id)) => sees(run_id, key.newest.0),
            (4, Some(run_id)) => join(run_id, key.newest.0),
            (5..7, Some(run_id)) => leave(run_id, key.newest.0),
            (7, Some(run_id)) => confirm_dead(run_id, key.newest.0),
            (0..5, None) => SEES_NONE,
            (9, _) => join(run_id, 1 + step as u64),
            _ => fresh,
        };
        match key.apply(&op) {
            Some(next) => key = next,
            None => answered[i] = false,
        }
        answered[i] &= !matches!(op, Op::ConfirmDead(..)) && rng.random_range(0..6) > 0;
        ops[i] = op;
    }
    if rng.random_range(0..2) == 0 {
        let changed = rng.random_range(0..count);
        let other = ops[rng.random_range(0..count)].clone();
        ops[changed] = match rng.random_range(0..3) {
            0 => SEES_NONE,
            1 => sees(RunId(10), 1),
            _ => other,
        };
    }
    let mut places: Vec<(u32, usize, bool)> = Vec::new();
    for (i, [call, _, end]) in spans.iter().enumerate() {
        places.push((*call, i, true));
        if answered[i] {
            places.push((*end, i, false));
        }
    }
    places.sort_unstable_by_key(|(at, i, is_call)| (*at, *i, !is_call));
    let mut numbers = vec![0; count];
    let mut next = 0;
    let steps = places.into_iter().map(|(_, i, is_call)| {
        if !is_call {
            return Step::Return { number: numbers[i] };
        }
        numbers[i] = next;
        next += 1;
        Step::Call { number: numbers[i], op: ops[i].clone(), is_answered: answered[i] }
    });
    steps.collect()
}

#[test]
fn checker_agrees_with_brute_force() {
    let mut verdicts = [0; 2];
    for number in 0..20_000 {
        let history = random_history(&mut StdRng::seed_from_u64(number));
        let expected = brute_force(&history);
        let is_linearizable = found(&history).is_none();
        assert_eq!(is_linearizable, expected, "history {number}: {history:#?}");
        verdicts[usize::from(expected)] += 1;
    }
    assert!(verdicts.iter().all(|count| *count > 2_000), "both verdicts must be common: {verdicts:?}");
}
