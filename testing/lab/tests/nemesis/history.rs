//! The history: the clients' calls and answers in the order in which they happened, and the checks on it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Mutex;

use coterie_common::clock::Clock;
use coterie_common::message::Roster;
use coterie_common::{Address, Incarnation, Instant, Life, MemberId, Refusal, Why};

use super::checker::Step;
use super::key::Op;

/// A client's request to a seed, or a local action.
#[derive(Clone, Debug)]
pub(crate) enum Call {
    /// Registers a run ID.
    Register { address: Address, life: Life },
    /// Requests a member's leave.
    Leave { id: MemberId, life: Life },
    /// Reads the view.
    Read { is_linearizable: bool },
    /// The peer exits without a request. The seeds may confirm its death from now on.
    End { address: Address, life: Life },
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
    Refused(Refusal),
    /// The request may or may not have taken effect.
    Unknown(String),
}

/// A call, an answer or a note.
#[derive(Clone, Debug)]
enum What {
    Call { call: Call, seed: String },
    Answer(Answer),
    Note(String),
}

#[derive(Clone, Debug)]
struct Event {
    at: Instant,
    number: usize,
    what: What,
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
        events.push(Event { at: self.clock.now(), number, what: What::Call { call, seed: seed.to_owned() } });
        number
    }

    /// Records the answer to call `number`.
    pub(crate) fn answer(&self, number: usize, answer: Answer) {
        let mut events = self.events.lock().unwrap();
        events.push(Event { at: self.clock.now(), number, what: What::Answer(answer) });
    }

    /// Records a note, such as a fault, for the reader of the history.
    pub(crate) fn note(&self, what: impl Into<String>) {
        let mut events = self.events.lock().unwrap();
        let number = events.len();
        events.push(Event { at: self.clock.now(), number, what: What::Note(what.into()) });
    }

    pub(crate) fn tally(&self) -> Tally {
        let mut tally = Tally::default();
        let mut reads = BTreeMap::new();
        for event in self.events.lock().unwrap().iter() {
            match &event.what {
                What::Call { call: Call::Read { is_linearizable }, .. } => {
                    reads.insert(event.number, *is_linearizable);
                }
                What::Call { call: Call::End { .. }, .. } => tally.ended += 1,
                What::Call { .. } | What::Note(_) => {}
                What::Answer(Answer::Admitted { .. }) => tally.admitted += 1,
                What::Answer(Answer::Left) => tally.left += 1,
                What::Answer(Answer::Ended) => tally.told_ended += 1,
                What::Answer(Answer::Members(_)) if reads[&event.number] => tally.linearizable_reads += 1,
                What::Answer(Answer::Members(_)) => tally.local_reads += 1,
                What::Answer(Answer::Refused(_)) => tally.refused += 1,
                What::Answer(Answer::Unknown(_)) => tally.unknown += 1,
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
            .filter_map(|event| match &event.what {
                What::Answer(answer) => Some((event.number, answer)),
                What::Call { .. } | What::Note(_) => None,
            })
            .collect();
        let addresses: BTreeSet<Address> = events
            .iter()
            .filter_map(|event| match &event.what {
                What::Call { call: Call::Register { address, .. }, .. } => Some(*address),
                What::Call { .. } | What::Answer(_) | What::Note(_) => None,
            })
            .collect();
        let history = |key: Address| {
            let steps = events.iter().filter_map(|event| match &event.what {
                What::Call { call, .. } => {
                    let (op, is_answered) =
                        op(key, call, answers.get(&event.number).copied(), &incarnations)?;
                    Some(Step::Call { number: event.number, op, is_answered })
                }
                // These answers do not show when the call took effect, so the call stays open.
                What::Answer(Answer::Unknown(_) | Answer::Ended | Answer::Refused(_)) | What::Note(_) => None,
                What::Answer(_) => Some(Step::Return { number: event.number }),
            });
            (key, steps.collect())
        };
        Ok(addresses.into_iter().map(history).collect())
    }

    /// Checks that only peers that had left or exited got the answer `Ended`.
    pub(crate) fn check_endings(&self) -> Result<(), String> {
        let mut over: BTreeSet<(Address, Life)> = BTreeSet::new();
        let mut about: BTreeMap<usize, (Address, Life)> = BTreeMap::new();
        for event in self.events.lock().unwrap().iter() {
            match &event.what {
                What::Call { call: Call::Register { address, life }, .. } => {
                    about.insert(event.number, (*address, *life));
                }
                What::Call { call: Call::Leave { id, life }, .. } => {
                    about.insert(event.number, (id.address, *life));
                }
                What::Call { call: Call::End { address, life }, .. } => {
                    over.insert((*address, *life));
                }
                What::Answer(Answer::Left) => {
                    over.insert(about[&event.number]);
                }
                What::Answer(Answer::Ended) if !over.contains(&about[&event.number]) => {
                    let (address, life) = about[&event.number];
                    let at = event.at.as_nanos() as f64 / 1e9;
                    let number = event.number;
                    return Err(format!("{at:.6} #{number}: run ID {} at {address} was alive", life.0));
                }
                What::Call { .. } | What::Answer(_) | What::Note(_) => {}
            }
        }
        Ok(())
    }

    /// Checks that each epoch has one view, and that no linearizable read returned an epoch older than one that any
    /// client knew when the read began.
    pub(crate) fn check_epochs(&self) -> Result<(), String> {
        let mut views: BTreeMap<u64, Vec<(MemberId, Life)>> = BTreeMap::new();
        let mut known = 0;
        // For each linearizable read, the highest epoch known when it began.
        let mut known_at: BTreeMap<usize, u64> = BTreeMap::new();
        for event in self.events.lock().unwrap().iter() {
            let number = event.number;
            let at = event.at.as_nanos() as f64 / 1e9;
            let roster = match &event.what {
                What::Call { call: Call::Read { is_linearizable: true }, .. } => {
                    known_at.insert(number, known);
                    continue;
                }
                What::Answer(Answer::Admitted { incarnation, roster }) if incarnation.0 > roster.epoch.0 => {
                    return Err(format!(
                        "{at:.6} #{number}: the admission of {incarnation} came with an older view"
                    ));
                }
                What::Answer(Answer::Admitted { roster, .. } | Answer::Members(roster)) => roster,
                What::Call { .. } | What::Answer(_) | What::Note(_) => continue,
            };
            let epoch = roster.epoch.0;
            if let Some(known) = known_at.get(&number).filter(|known| epoch < **known) {
                return Err(format!(
                    "{at:.6} #{number}: epoch {epoch}, but {known} was known when the read began"
                ));
            }
            known = known.max(epoch);
            let mut members: Vec<(MemberId, Life)> =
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
fn incarnations(events: &[Event]) -> Result<BTreeMap<(Address, Life), Incarnation>, String> {
    let calls: BTreeMap<usize, &Call> = events
        .iter()
        .filter_map(|event| match &event.what {
            What::Call { call, .. } => Some((event.number, call)),
            What::Answer(_) | What::Note(_) => None,
        })
        .collect();
    let mut incarnations = BTreeMap::new();
    let mut learn = |address: Address, life: Life, incarnation: Incarnation| {
        let known = *incarnations.entry((address, life)).or_insert(incarnation);
        if known == incarnation {
            Ok(())
        } else {
            Err(format!("run ID {} at {address} had incarnations {known} and {incarnation}", life.0))
        }
    };
    for event in events {
        let (What::Answer(Answer::Admitted { roster, .. }) | What::Answer(Answer::Members(roster))) =
            &event.what
        else {
            continue;
        };
        for (member, _) in &roster.members {
            learn(member.id.address, member.life, member.id.incarnation)?;
        }
        if let (What::Answer(Answer::Admitted { incarnation, .. }), Call::Register { address, life }) =
            (&event.what, calls[&event.number])
        {
            learn(*address, *life, *incarnation)?;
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
    incarnations: &BTreeMap<(Address, Life), Incarnation>,
) -> Option<(Op, bool)> {
    // A run ID that no client saw as a member needs no operation.
    let known = |address: Address, life: Life| {
        (address == key).then(|| incarnations.get(&(address, life)).copied()).flatten()
    };
    match (call, answer) {
        (Call::Register { .. } | Call::Leave { .. }, Some(Answer::Refused(_))) => None,
        (Call::Register { address, life }, answer) => {
            let is_answered = matches!(answer, Some(Answer::Admitted { .. }));
            Some((Op::Join(*life, known(*address, *life)?), is_answered))
        }
        (Call::Leave { id, life }, answer) => {
            let is_answered = matches!(answer, Some(Answer::Left));
            (id.address == key).then_some((Op::Leave(*life, id.incarnation), is_answered))
        }
        (Call::End { address, life }, _) => Some((Op::Bury(*life, known(*address, *life)?), false)),
        (Call::Read { is_linearizable: true }, Some(Answer::Members(roster))) => {
            let found = roster.members.iter().find(|(member, _)| member.id.address == key);
            Some((Op::Read(found.map(|(member, _)| (member.life, member.id.incarnation))), true))
        }
        (Call::Read { .. }, _) => None,
    }
}

impl Answer {
    /// Converts a rejected registration. After `NoQuorum` the entry may still commit, so the outcome is unknown.
    pub(crate) fn of_refused(refusal: Refusal) -> Self {
        match refusal.why {
            Why::NoQuorum => Answer::Unknown(refusal.to_string()),
            Why::Ended => Answer::Ended,
            _ => Answer::Refused(refusal),
        }
    }
}

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Event { at, number, what } in self.events.lock().unwrap().iter() {
            write!(f, "{:>12.6} #{number} ", at.as_nanos() as f64 / 1e9)?;
            match what {
                What::Call { call, seed } => writeln!(f, "{seed} {call:?}")?,
                What::Answer(Answer::Admitted { incarnation, roster }) => {
                    writeln!(f, "admitted as {incarnation} of epoch {}", roster.epoch)?;
                }
                What::Answer(Answer::Members(roster)) => {
                    let members = roster.members.iter();
                    let members: Vec<String> = members
                        .map(|(m, _)| format!("{}={}/{}", m.id.address, m.life.0, m.id.incarnation))
                        .collect();
                    writeln!(f, "epoch {}: {}", roster.epoch, members.join(" "))?;
                }
                What::Answer(Answer::Left) => writeln!(f, "left")?,
                What::Answer(Answer::Ended) => writeln!(f, "ended")?,
                What::Answer(Answer::Refused(refusal)) => writeln!(f, "rejected: {refusal}")?,
                What::Answer(Answer::Unknown(why)) => writeln!(f, "unknown: {why}")?,
                What::Note(note) => writeln!(f, "---- {note}")?,
            }
        }
        Ok(())
    }
}
