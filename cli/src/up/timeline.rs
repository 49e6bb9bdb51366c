//! The timeline of a death that the user caused, built from the event logs. Times count from the kill or pause.

use std::collections::BTreeSet;

use coterie_common::{Address, Timestamp};

use coterie_local_cluster::LogEvent;

/// The failure that was injected into a peer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The process was killed with SIGKILL.
    Kill,
    /// The process was paused with SIGSTOP, so its sockets stay open.
    Stop,
}

/// The steps of one death.
#[derive(Debug)]
pub(super) struct Timeline {
    fault: Fault,
    killed_at_micros: u64,
    dead: String,
    leader: Option<String>,
    rows: Vec<Row>,
    not_confirmed: BTreeSet<String>,
    /// The names of the events about this death that were seen so far.
    kinds: BTreeSet<String>,
}

/// One step: the microseconds since the fault, the node's address, the description and the kind.
type Row = (u64, String, String, Step);

/// The kind of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Fault,
    LinkBroken,
    Suspicion,
    JurorVote,
    Report,
    Ballot,
    DeadVote,
    OtherVote,
    /// The leader's confirmation.
    Commit,
    Confirmation,
    ViewUpdate,
}

const DAY_MICROS: u64 = 86_400_000_000;

/// Selects the steps that a formatted timeline shows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Detail {
    /// The first step of each kind, and every seed's vote for the death, to show that no seed decides alone.
    Short,
    Full,
}

impl Timeline {
    /// Starts a timeline. It is complete when all `survivors` have confirmed the death.
    pub(super) fn new(
        fault: Fault,
        killed: Timestamp,
        dead: Address,
        pid: u32,
        survivors: Vec<String>,
        leader: Option<String>,
    ) -> Self {
        let done = match fault {
            Fault::Kill => "kill -9",
            Fault::Stop => "SIGSTOP",
        };
        let rows = vec![(0, dead.to_string(), format!("{done} (pid {pid})"), Step::Fault)];
        Timeline {
            fault,
            killed_at_micros: killed.as_micros() % DAY_MICROS,
            dead: dead.to_string(),
            leader,
            rows,
            not_confirmed: survivors.into_iter().collect(),
            kinds: BTreeSet::new(),
        }
    }

    /// Records `event` if it concerns this death. Returns whether an event of the same kind was seen before.
    pub(super) fn handle_event(&mut self, event: &LogEvent) -> bool {
        self.record_step(event);
        self.is_about_victim(event) && !self.kinds.insert(event.event.clone())
    }

    fn is_about_victim(&self, event: &LogEvent) -> bool {
        ["dead", "suspect", "peer"].iter().any(|key| event.get(key) == self.dead)
    }

    fn record_step(&mut self, event: &LogEvent) {
        let is_purge = event.event == "VIEW" && event.number("died").is_some_and(|died| died > 0);
        let Some((step, text)) = self.describe(event).filter(|_| is_purge || self.is_about_victim(event))
        else {
            return;
        };
        let Some(micros) = event.micros_of_day() else { return };
        let after = (micros + DAY_MICROS - self.killed_at_micros) % DAY_MICROS;
        if after > DAY_MICROS / 2 {
            // The event happened before the kill.
            return;
        }
        self.rows.push((after, event.node.clone(), text, step));
        if event.event == "DEAD_CONFIRMED" {
            self.not_confirmed.remove(&event.node);
        }
    }

    fn describe(&mut self, event: &LogEvent) -> Option<(Step, String)> {
        if event.event == "DEAD_PROPOSAL" && event.get("proposer") == event.node {
            // The leader may have changed since the kill.
            self.leader = Some(event.node.clone());
        }
        let from_leader = self.leader.as_deref() == Some(event.node.as_str());
        Some(match event.event.as_str() {
            "LINK_DOWN" if event.get("cause") == "connection_lost" => {
                (Step::LinkBroken, "link broken".to_owned())
            }
            "SUSPICION" => (Step::Suspicion, format!("suspicion: {}", event.get("cause"))),
            "SUSPECT_RESPONSE" => {
                let answer = if event.get("alive") == "true" { "alive" } else { "dead" };
                let votes = event.get("dead_votes");
                let jury = event.get("jury");
                (
                    Step::JurorVote,
                    format!("juror {} votes {answer} (dead votes: {votes} of {jury})", event.get("from")),
                )
            }
            "DEAD_REPORT" if event.get("reporter") == event.node => {
                (Step::Report, format!("reports the death with {} votes", event.get("votes")))
            }
            "DEAD_PROPOSAL" if from_leader => (Step::Ballot, format!("opens ballot {}", event.get("ballot"))),
            "DEAD_VOTE" if from_leader => {
                let (step, vote) = if event.get("vote") == "yes" {
                    (Step::DeadVote, "dead")
                } else {
                    (Step::OtherVote, "not dead")
                };
                // A vote without a probe has a `reason` instead.
                let found = [event.get("probe"), event.get("reason")].join("");
                (step, format!("vote of seed {}: {vote} ({found})", event.get("voter")))
            }
            "DEAD_CONFIRMED" if from_leader => {
                (Step::Commit, format!("committed and confirmed, epoch {}", event.get("epoch")))
            }
            "DEAD_CONFIRMED" => (Step::Confirmation, format!("confirmed, epoch {}", event.get("epoch"))),
            "VIEW" => (Step::ViewUpdate, format!("view updated: {} members remain", event.get("members"))),
            _ => return None,
        })
    }

    /// Returns the victim's address.
    pub(super) fn dead(&self) -> &str {
        &self.dead
    }

    /// Whether any node has confirmed the death.
    pub(super) fn is_confirmed(&self) -> bool {
        self.kinds.contains("DEAD_CONFIRMED")
    }

    /// Whether every survivor has confirmed the death and removed the member from its view.
    pub(super) fn is_complete(&self) -> bool {
        let view_updates = || self.rows.iter().filter(|(.., step)| *step == Step::ViewUpdate);
        let updated = view_updates().count();
        let with_both =
            self.confirmations().filter(|(_, node, ..)| view_updates().any(|(_, other, ..)| other == node));
        self.not_confirmed.is_empty()
            && self.confirmations().count() > 0
            && (updated == 0 || with_both.count() == updated)
    }

    /// Returns the rows in which a node confirms the death.
    fn confirmations(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(|(.., step)| matches!(step, Step::Commit | Step::Confirmation))
    }

    /// Formats the timeline as a table that ends with a summary line.
    pub(super) fn lines(&mut self, detail: Detail) -> Vec<String> {
        self.rows.sort();
        let (mut kinds, mut dead_votes) =
            (BTreeSet::from([Step::JurorVote, Step::ViewUpdate]), BTreeSet::new());
        let mut is_wanted = |text: &str, step: Step| {
            let is_first =
                if step == Step::DeadVote { dead_votes.insert(text.to_owned()) } else { kinds.insert(step) };
            detail == Detail::Full || is_first
        };
        let mut lines = vec![
            format!("timeline of the death of {}:", self.dead),
            "      ms  node                   event".to_owned(),
        ];
        for (after, node, text, _) in self.rows.iter().filter(|(.., text, step)| is_wanted(text, *step)) {
            lines.push(format!("{:>8.3}  {node:<21}  {text}", *after as f64 / 1000.0));
        }
        let confirmed = self.confirmations().map(|(after, ..)| *after).max();
        lines.push(match (confirmed, self.not_confirmed.is_empty()) {
            (Some(last), true) => {
                let fault = if self.fault == Fault::Kill { "the kill" } else { "the pause" };
                format!("confirmed everywhere {:.3} ms after {fault}", last as f64 / 1000.0)
            }
            _ => format!(
                "not confirmed by {}",
                self.not_confirmed.iter().cloned().collect::<Vec<_>>().join(", ")
            ),
        });
        lines
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_timeline_keeps_every_dead_vote() {
        let dead = "10.0.0.9:6000";
        let leader = "10.0.0.1:5000";
        let at = Timestamp::from_micros(0);
        let mut timeline =
            Timeline::new(Fault::Stop, at, dead.parse().unwrap(), 1, Vec::new(), Some(leader.to_owned()));
        for vote in ["vote=no reason=promised", "vote=yes probe=silent"] {
            for voter in 1..=3 {
                let line = format!(
                    "2026-01-01T00:00:01.000000Z seed {leader} DEAD_VOTE dead={dead} voter={voter} {vote}"
                );
                timeline.handle_event(&LogEvent::parse(&line).unwrap());
            }
        }
        let output = timeline.lines(Detail::Short).join("\n");
        assert_eq!(
            ["(promised)", "(silent)"].map(|reason| output.matches(reason).count()),
            [1, 3],
            "{output}"
        );
    }
}
