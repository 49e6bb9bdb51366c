//! The history: the clients' calls and answers in the order in which they happened, and the checks on it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Mutex;

use coterie_common::base::clock::Clock;
use coterie_common::wire::message::Roster;
use coterie_common::{Address, Incarnation, Instant, MemberId, RejectReason, Rejection, RunId};

use super::checker::Step;
use super::key::Op;

/// A client's request to a seed, or a local action.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    /// Registers a run ID.
    Register { address: Address, run_id: RunId },
    /// Requests a member's leave.
    Leave { id: MemberId, run_id: RunId },
    /// Reads the view.
    Read { is_linearizable: bool },
    /// The peer exits without a request. The seeds may confirm its death from now on.
    End { address: Address, run_id: RunId },
}

/// The result of a call.
#[derive(Clone, Debug)]
pub(crate) enum Answer {
    /// The peer was admitted, and got this view.
    Admitted { incarnation: Incarnation, roster: Roster },
    /// The leave was committed.
    Left,
    /// The view that a read returned.
    Members(Roster),
    /// The member was removed by something other than this leave.
    Ended,
    /// The request was rejected and had no effect.
    Rejected(Rejection),
    /// The request may or may not have taken effect.
    Unknown(String),
}

/// A call, an answer or a note.
#[derive(Clone, Debug)]
enum EventKind {
    Call { call: Call, seed: String },
    Answer(Answer),
    Note(String),
}

#[derive(Clone, Debug)]
struct Event {
    at: Instant,
    number: usize,
    kind: EventKind,
}

/// The recorded events, shared by all clients.
#[derive(Debug)]
pub(crate) struct History {
    clock: Clock,
    events: Mutex<Vec<Event>>,
}

/// The number of calls with each outcome.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) admitted: usize,
    pub(crate) left: usize,
    pub(crate) told_ended: usize,
    pub(crate) ended: usize,
    pub(crate) linearizable_reads: usize,
    pub(crate) local_reads: usize,
    pub(crate) refused: usize,
    pub(crate) unknown: usize,
}

impl History {
    pub(crate) fn new() -> Self {
        History { clock: Clock::start(), events: Mutex::new(Vec::new()) }
    }

    /// Records a call to `seed` and returns its number. The client must record it before it sends the request.
    pub(crate) fn call(&self, seed: &str, call: Call) -> usize {
        let mut events = self.events.lock().unwrap();
        let number = events.len();
        events.push(Event {
            at: self.clock.now(),
            number,
            kind: EventKind::Call { call, seed: seed.to_owned() },
        });
        number
    }

    /// Records the answer to call `number`.
    pub(crate) fn answer(&self, number: usize, answer: Answer) {
        let mut events = self.events.lock().unwrap();
        events.push(Event { at: self.clock.now(), number, kind: EventKind::Answer(answer) });
    }

    /// Records a note, such as a fault, for the reader of the history.
    pub(crate) fn note(&self, kind: impl Into<String>) {
        let mut events = self.events.lock().unwrap();
        let number = events.len();
        events.push(Event { at: self.clock.now(), number, kind: EventKind::Note(kind.into()) });
    }

    pub(crate) fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        let mut reads = BTreeMap::new();
        for event in self.events.lock().unwrap().iter() {
            match &event.kind {
                EventKind::Call { call: Call::Read { is_linearizable }, .. } => {
                    reads.insert(event.number, *is_linearizable);
                }
                EventKind::Call { call: Call::End { .. }, .. } => tally.ended += 1,
                EventKind::Call { .. } | EventKind::Note(_) => {}
                EventKind::Answer(Answer::Admitted { .. }) => tally.admitted += 1,
                EventKind::Answer(Answer::Left) => tally.left += 1,
                EventKind::Answer(Answer::Ended) => tally.told_ended += 1,
                EventKind::Answer(Answer::Members(_)) if reads[&event.number] => {
                    tally.linearizable_reads += 1;
                }
                EventKind::Answer(Answer::Members(_)) => tally.local_reads += 1,
                EventKind::Answer(Answer::Rejected(_)) => tally.refused += 1,
                EventKind::Answer(Answer::Unknown(_)) => tally.unknown += 1,
            }
        }
        tally
    }

    /// Returns the history of each address.
    pub(crate) fn keys(&self) -> Result<BTreeMap<Address, Vec<Step>>, String> {
        let events = self.events.lock().unwrap();
        let incarnations = incarnations(&events)?;
        let answers: BTreeMap<usize, &Answer> = events
            .iter()
            .filter_map(|event| match &event.kind {
                EventKind::Answer(answer) => Some((event.number, answer)),
                EventKind::Call { .. } | EventKind::Note(_) => None,
            })
            .collect();
        let addresses: BTreeSet<Address> = events
            .iter()
            .filter_map(|event| match &event.kind {
                EventKind::Call { call: Call::Register { address, .. }, .. } => Some(*address),
                EventKind::Call { .. } | EventKind::Answer(_) | EventKind::Note(_) => None,
            })
            .collect();
        let history = |key: Address| {
            let steps = events.iter().filter_map(|event| match &event.kind {
                EventKind::Call { call, .. } => {
                    let (op, is_answered) =
                        op(key, call, answers.get(&event.number).copied(), &incarnations)?;
                    Some(Step::Call { number: event.number, op, is_answered })
                }
                // These answers do not show when the call took effect, so the call stays open.
                EventKind::Answer(Answer::Unknown(_) | Answer::Ended | Answer::Rejected(_))
                | EventKind::Note(_) => None,
                EventKind::Answer(_) => Some(Step::Return { number: event.number }),
            });
            (key, steps.collect())
        };
        Ok(addresses.into_iter().map(history).collect())
    }

    /// Checks that only peers that had left or exited got the answer `Ended`.
    pub(crate) fn check_endings(&self) -> Result<(), String> {
        let mut finished: BTreeSet<(Address, RunId)> = BTreeSet::new();
        let mut about: BTreeMap<usize, (Address, RunId)> = BTreeMap::new();
        for event in self.events.lock().unwrap().iter() {
            match &event.kind {
                EventKind::Call { call: Call::Register { address, run_id }, .. } => {
                    about.insert(event.number, (*address, *run_id));
                }
                EventKind::Call { call: Call::Leave { id, run_id }, .. } => {
                    about.insert(event.number, (id.address, *run_id));
                }
                EventKind::Call { call: Call::End { address, run_id }, .. } => {
                    finished.insert((*address, *run_id));
                }
                EventKind::Answer(Answer::Left) => {
                    finished.insert(about[&event.number]);
                }
                EventKind::Answer(Answer::Ended) if !finished.contains(&about[&event.number]) => {
                    let (address, run_id) = about[&event.number];
                    let at = event.at.as_nanos() as f64 / 1e9;
                    let number = event.number;
                    return Err(format!("{at:.6} #{number}: run ID {} at {address} was alive", run_id.0));
                }
                EventKind::Call { .. } | EventKind::Answer(_) | EventKind::Note(_) => {}
            }
        }
        Ok(())
    }

    /// Checks that each epoch has one view, and that no linearizable read returned an epoch older than one that any
    /// client knew when the read began.
    pub(crate) fn check_epochs(&self) -> Result<(), String> {
        let mut views: BTreeMap<u64, Vec<(MemberId, RunId)>> = BTreeMap::new();
        let mut known = 0;
        // For each linearizable read, the highest epoch known when it began.
        let mut known_at: BTreeMap<usize, u64> = BTreeMap::new();
        for event in self.events.lock().unwrap().iter() {
            let number = event.number;
            let at = event.at.as_nanos() as f64 / 1e9;
            let roster = match &event.kind {
                EventKind::Call { call: Call::Read { is_linearizable: true }, .. } => {
                    known_at.insert(number, known);
                    continue;
                }
                EventKind::Answer(Answer::Admitted { incarnation, roster })
                    if incarnation.0 > roster.epoch.0 =>
                {
                    return Err(format!(
                        "{at:.6} #{number}: the admission of {incarnation} came with an older view"
                    ));
                }
                EventKind::Answer(Answer::Admitted { roster, .. } | Answer::Members(roster)) => roster,
                EventKind::Call { .. } | EventKind::Answer(_) | EventKind::Note(_) => continue,
            };
            let epoch = roster.epoch.0;
            if let Some(known) = known_at.get(&number).filter(|known| epoch < **known) {
                return Err(format!(
                    "{at:.6} #{number}: epoch {epoch}, but {known} was known when the read began"
                ));
            }
            known = known.max(epoch);
            let mut members: Vec<(MemberId, RunId)> =
                roster.members.iter().map(|(member, _)| (member.id, member.life)).collect();
            members.sort_unstable();
            match views.get(&epoch) {
                Some(view) if *view != members => {
                    return Err(format!("{at:.6} #{number}: epoch {epoch} is {members:?}, and was {view:?}"));
                }
                Some(_) => {}
                None => drop(views.insert(epoch, members)),
            }
        }
        Ok(())
    }
}

/// Returns the incarnation of each run ID, or an error if one had two.
fn incarnations(events: &[Event]) -> Result<BTreeMap<(Address, RunId), Incarnation>, String> {
    let calls: BTreeMap<usize, &Call> = events
        .iter()
        .filter_map(|event| match &event.kind {
            EventKind::Call { call, .. } => Some((event.number, call)),
            EventKind::Answer(_) | EventKind::Note(_) => None,
        })
        .collect();
    let mut incarnations = BTreeMap::new();
    let mut learn = |address: Address, run_id: RunId, incarnation: Incarnation| {
        let known = *incarnations.entry((address, run_id)).or_insert(incarnation);
        if known == incarnation {
            Ok(())
        } else {
            Err(format!("run ID {} at {address} had incarnations {known} and {incarnation}", run_id.0))
        }
    };
    for event in events {
        let (EventKind::Answer(Answer::Admitted { roster, .. }) | EventKind::Answer(Answer::Members(roster))) =
            &event.kind
        else {
            continue;
        };
        for (member, _) in &roster.members {
            learn(member.id.address, member.life, member.id.incarnation)?;
        }
        if let (EventKind::Answer(Answer::Admitted { incarnation, .. }), Call::Register { address, run_id }) =
            (&event.kind, calls[&event.number])
        {
            learn(*address, *run_id, *incarnation)?;
        }
    }
    Ok(incarnations)
}

/// Converts a call and its answer to an operation on `key`, and whether it was answered. Returns `None` if the call
/// does not concern that key.
fn op(
    key: Address,
    call: &Call,
    answer: Option<&Answer>,
    incarnations: &BTreeMap<(Address, RunId), Incarnation>,
) -> Option<(Op, bool)> {
    // A run ID that no client saw as a member needs no operation.
    let known = |address: Address, run_id: RunId| {
        (address == key).then(|| incarnations.get(&(address, run_id)).copied()).flatten()
    };
    match (call, answer) {
        (Call::Register { .. } | Call::Leave { .. }, Some(Answer::Rejected(_))) => None,
        (Call::Register { address, run_id }, answer) => {
            let is_answered = matches!(answer, Some(Answer::Admitted { .. }));
            Some((Op::Join(*run_id, known(*address, *run_id)?), is_answered))
        }
        (Call::Leave { id, run_id }, answer) => {
            let is_answered = matches!(answer, Some(Answer::Left));
            (id.address == key).then_some((Op::Leave(*run_id, id.incarnation), is_answered))
        }
        (Call::End { address, run_id }, _) => {
            Some((Op::ConfirmDead(*run_id, known(*address, *run_id)?), false))
        }
        (Call::Read { is_linearizable: true }, Some(Answer::Members(roster))) => {
            let found = roster.members.iter().find(|(member, _)| member.id.address == key);
            Some((Op::Read(found.map(|(member, _)| (member.life, member.id.incarnation))), true))
        }
        (Call::Read { .. }, _) => None,
    }
}

impl Answer {
    /// Converts a rejected registration. After `NoQuorum` the entry may still commit, so the outcome is unknown.
    pub(crate) fn from_rejection(rejection: Rejection) -> Self {
        match rejection.reason {
            RejectReason::NoQuorum => Answer::Unknown(rejection.to_string()),
            RejectReason::Ended => Answer::Ended,
            _ => Answer::Rejected(rejection),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Event { at, number, kind } in self.events.lock().unwrap().iter() {
            write!(f, "{:>12.6} #{number} ", at.as_nanos() as f64 / 1e9)?;
            match kind {
                EventKind::Call { call, seed } => writeln!(f, "{seed} {call:?}")?,
                EventKind::Answer(Answer::Admitted { incarnation, roster }) => {
                    writeln!(f, "admitted as {incarnation} of epoch {}", roster.epoch)?;
                }
                EventKind::Answer(Answer::Members(roster)) => {
                    let members = roster.members.iter();
                    let members: Vec<String> = members
                        .map(|(m, _)| format!("{}={}/{}", m.id.address, m.life.0, m.id.incarnation))
                        .collect();
                    writeln!(f, "epoch {}: {}", roster.epoch, members.join(" "))?;
                }
                EventKind::Answer(Answer::Left) => writeln!(f, "left")?,
                EventKind::Answer(Answer::Ended) => writeln!(f, "ended")?,
                EventKind::Answer(Answer::Rejected(rejection)) => writeln!(f, "rejected: {rejection}")?,
                EventKind::Answer(Answer::Unknown(reason)) => writeln!(f, "unknown: {reason}")?,
                EventKind::Note(note) => writeln!(f, "---- {note}")?,
            }
        }
        Ok(())
    }
}
