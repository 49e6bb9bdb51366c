//! The candidates' reports, and the check that they show one leader at a time with rising tokens.

use std::collections::BTreeSet;

use coterie_common::Timestamp;
use serde::{Deserialize, Serialize};

/// One line that a candidate prints. All candidates append to one file, so its lines are in the order of the events.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) enum Report {
    /// The candidate is connected and starts to campaign.
    Ready { candidate: usize },
    /// The candidate's code runs as the leader.
    Started(Term),
    /// The candidate has stopped its work, because it was told to resign or has lost the leadership.
    Stopped { candidate: usize, is_lost: bool },
}

/// One candidate's time as the leader.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Term {
    pub(super) candidate: usize,
    pub(super) token: u64,
    pub(super) start: Timestamp,
}

/// The state of an election according to the reports so far.
#[derive(Debug, Default)]
pub(super) struct Terms {
    /// The candidates that have become ready since the benchmark last removed them from this set.
    pub(super) ready: BTreeSet<usize>,
    /// The term whose leader is at work.
    pub(super) current: Option<Term>,
    /// The number of leaderships that were lost without a fault, as when a busy machine lets a lease lapse.
    pub(super) losses: usize,
    last_token: u64,
    /// The time of the last fault. The leader was at work until then.
    last_fault: Timestamp,
}

impl Terms {
    /// Records that the leader was killed or paused at `time`, which it cannot report itself.
    pub(super) fn record_fault(&mut self, time: Timestamp) {
        self.last_fault = time;
        self.current = None;
    }

    /// Applies a report. Fails if it shows a second leader or a token that does not rise.
    pub(super) fn apply(&mut self, report: Report) -> Result<(), String> {
        match report {
            Report::Ready { candidate } => drop(self.ready.insert(candidate)),
            Report::Stopped { candidate, is_lost } => {
                self.current.take_if(|term| term.candidate == candidate);
                if is_lost {
                    self.losses += 1;
                    // The work ended before the fault, if there was one.
                    self.last_fault = Timestamp::default();
                }
            }
            Report::Started(term @ Term { candidate, token, start }) => {
                if self.current.is_some() || start < self.last_fault {
                    return Err(format!(
                        "two leaders: candidate {candidate} started while another was at work"
                    ));
                }
                if token <= self.last_token {
                    let last = self.last_token;
                    return Err(format!(
                        "the token did not rise: candidate {candidate} got {token} after {last}"
                    ));
                }
                self.last_token = token;
                self.current = Some(term);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn started(candidate: usize, token: u64, micros: u64) -> Report {
        Report::Started(Term { candidate, token, start: Timestamp::from_micros(micros) })
    }

    #[test]
    fn second_leader_fails_the_benchmark() {
        let mut terms = Terms::default();
        terms.apply(started(0, 5, 10)).unwrap();
        terms.apply(Report::Stopped { candidate: 2, is_lost: false }).unwrap();
        assert!(terms.apply(started(1, 6, 20)).unwrap_err().starts_with("two leaders"));
        terms.record_fault(Timestamp::from_micros(30));
        assert!(terms.apply(started(1, 6, 20)).unwrap_err().starts_with("two leaders"));
        terms.apply(started(1, 6, 40)).unwrap();
    }

    #[test]
    fn token_that_does_not_rise_fails_the_benchmark() {
        let mut terms = Terms::default();
        terms.apply(started(0, 5, 10)).unwrap();
        terms.apply(Report::Stopped { candidate: 0, is_lost: false }).unwrap();
        assert!(terms.apply(started(1, 5, 20)).unwrap_err().starts_with("the token did not rise"));
        terms.apply(started(1, 6, 20)).unwrap();
    }
}
