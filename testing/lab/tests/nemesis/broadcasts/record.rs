//! The journals of all processes, and the checks of the promise for broadcasts.
//!
//! A line of a journal has a time in nanoseconds on the shared boot-time clock, and one of these events:
//!
//! | Event | Meaning |
//! |---|---|
//! | `subscribed` | The process has opened its stream of messages. |
//! | `accepted NUMBER` | A broadcast succeeded. The time is the start of the call. |
//! | `delivered SENDER NUMBER` | The stream yielded an intact message. |
//! | `missed` | The stream yielded a notice. |

use std::collections::BTreeMap;
use std::ops::Range;

/// The state of a process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum State {
    #[default]
    Running,
    /// The process left gracefully, so the promise covers its messages.
    Left,
    /// The process was killed, so its last messages may never have been sent.
    Killed,
}

/// The times of one process's events.
#[derive(Debug, Default)]
struct Process {
    state: State,
    subscribed: Option<u64>,
    /// By number.
    accepted: BTreeMap<u64, u64>,
    /// By sender and number.
    delivered: BTreeMap<String, BTreeMap<u64, Vec<u64>>>,
    notices: Vec<u64>,
}

impl Process {
    fn has_delivered(&self, sender: &str, number: u64) -> bool {
        self.delivered.get(sender).is_some_and(|numbers| numbers.contains_key(&number))
    }
}

/// The history of a trial.
#[derive(Debug, Default)]
pub(super) struct Record {
    /// The processes by name. A restarted member has a new name.
    processes: BTreeMap<String, Process>,
    /// The time from the start of each restore until the cluster had healed.
    pub(super) restores: Vec<Range<u64>>,
}

impl Record {
    pub(super) fn set_state(&mut self, name: &str, state: State) {
        self.processes.entry(name.to_owned()).or_default().state = state;
    }

    /// Adds a line from the journal of the process `name`.
    pub(super) fn add(&mut self, name: &str, line: &str) {
        let process = self.processes.entry(name.to_owned()).or_default();
        let words: Vec<&str> = line.split_whitespace().collect();
        let time = words[0].parse().unwrap();
        match words[1..] {
            ["subscribed"] => process.subscribed = Some(time),
            ["accepted", number] => drop(process.accepted.insert(number.parse().unwrap(), time)),
            ["delivered", sender, number] => {
                let numbers = process.delivered.entry(sender.to_owned()).or_default();
                numbers.entry(number.parse().unwrap()).or_default().push(time);
            }
            ["missed"] => process.notices.push(time),
            _ => panic!("invalid line in the journal of {name}: {line}"),
        }
    }

    /// Returns each running receiver with each other process.
    fn pairs(&self) -> impl Iterator<Item = [(&String, &Process); 2]> {
        let receivers = self.processes.iter().filter(|(_, process)| process.state == State::Running);
        receivers.flat_map(|receiver| {
            self.processes
                .iter()
                .filter(move |sender| sender.0 != receiver.0)
                .map(move |sender| [receiver, sender])
        })
    }

    /// Checks that no process has delivered a message twice, except once more per restore.
    pub(super) fn check_duplicates(&self) -> Result<(), String> {
        for (name, process) in &self.processes {
            for (sender, numbers) in &process.delivered {
                for (number, times) in numbers {
                    let mut unused = self.restores.iter();
                    if !times.windows(2).all(|pair| unused.any(|it| pair[0] < it.end && it.start < pair[1])) {
                        return Err(format!("{name} delivered message {number} of {sender} at {times:?}"));
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks the messages that were accepted after a running receiver had subscribed and before `until`. The receiver
    /// must have each of them or a later notice, unless the sender was killed.
    pub(super) fn check_losses(&self, until: u64) -> Result<(), String> {
        for [(name, receiver), (origin, sender)] in self.pairs() {
            let subscribed = receiver.subscribed.ok_or_else(|| format!("{name} has not subscribed"))?;
            let owed = receiver.notices.last().copied().unwrap_or(subscribed)..until;
            let numbers =
                sender.accepted.iter().filter(|(_, time)| owed.contains(time)).map(|(number, _)| *number);
            let lost: Vec<u64> = numbers.filter(|number| !receiver.has_delivered(origin, *number)).collect();
            if sender.state != State::Killed && !lost.is_empty() {
                return Err(format!("{name} lacks messages {lost:?} of {origin}, and has no later notice"));
            }
        }
        Ok(())
    }

    /// Checks that each running process has delivered `count` consecutive messages that each other one accepted after
    /// `since`. Notices alone therefore cannot pass a trial.
    pub(super) fn check_progress(&self, since: u64, count: usize) -> Result<(), String> {
        for [(name, receiver), (origin, sender)] in self.pairs() {
            let recent = sender.accepted.iter().filter(|(_, time)| **time > since);
            let delivered: Vec<bool> =
                recent.map(|(number, _)| receiver.has_delivered(origin, *number)).collect();
            if sender.state == State::Running && delivered.windows(count).all(|run| run.contains(&false)) {
                return Err(format!("{name} has not delivered {count} consecutive new messages of {origin}"));
            }
        }
        Ok(())
    }

    pub(super) fn notice_count(&self) -> usize {
        self.processes.values().map(|process| process.notices.len()).sum()
    }

    pub(super) fn summary(&self) -> String {
        let accepted: usize = self.processes.values().map(|process| process.accepted.len()).sum();
        let senders = self.processes.values().flat_map(|process| process.delivered.values());
        let delivered: usize = senders.map(BTreeMap::len).sum();
        format!("{accepted} messages, {delivered} deliveries, {} notices", self.notice_count())
    }
}
