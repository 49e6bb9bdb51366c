//! Detects a seed that runs on a stale copy of its data directory.
//!
//! Raft needs voters to keep what they acknowledged. A seed restored from an older copy may vote twice in one term, or
//! lack entries that a majority relied on. openraft does not notice: it relearns the follower's position and continues.
//! Each seed therefore persists the state that every other seed has reported, and compares it with that seed's next
//! hello.
//!
//! Only the last committed entry is remembered, because later entries may be truncated. After a restart a seed may know
//! of fewer commits, so the check uses its last entry, which is never before the last committed one.
//!
//! A starting seed does not wait for seeds that know its state. If none of them is running, a copy goes unnoticed.
//! Waiting would cost the quorum whenever two seeds are down.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use coterie_common::wire::message::{DirectoryState, LogPosition};
use serde::{Deserialize, Serialize};

/// The most advanced state that each data directory has reported, by directory ID.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct KnownDirectories {
    directories: BTreeMap<u64, DirectoryState>,
}

/// The entries that a follower has acknowledged to the leader.
#[derive(Clone, Copy, Debug)]
pub struct Acknowledged {
    /// The leader's term.
    pub term: u64,
    /// The last entry that the follower has acknowledged.
    pub last: LogPosition,
    /// The last of those entries that is committed.
    pub committed: LogPosition,
}

/// The evidence that a data directory is a stale copy. Each variant describes what the directory reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StaleReason {
    /// It lacks an entry that it had acknowledged.
    ForgotEntries {
        /// Its last entry now.
        has: LogPosition,
        /// The entry that it is known to have had.
        had: LogPosition,
    },
    /// Its term is lower than one in which it has voted.
    ForgotVotes {
        /// Its term now.
        has: u64,
        /// The term of its known vote.
        had: u64,
    },
    /// Its start count is lower than a known one.
    EarlierRun {
        /// Its start count now.
        has: u64,
        /// The known start count.
        had: u64,
    },
    /// Another process has reported the same start count.
    Twin,
}

impl fmt::Display for StaleReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            StaleReason::ForgotEntries { has, had } => {
                write!(
                    f,
                    "its log ends at {has} but had reached {had}, so it may have lost acknowledged entries"
                )
            }
            StaleReason::ForgotVotes { has, had } => {
                write!(f, "it is in term {has} but had voted in term {had}, so it has lost that vote")
            }
            StaleReason::EarlierRun { has, had } => {
                write!(f, "it was started {has} times, but another copy was started {had} times")
            }
            StaleReason::Twin => f.write_str("another process has run on a different copy of it"),
        }
    }
}

impl KnownDirectories {
    /// Checks that `state` comes from the original directory and not from a copy. A leader also passes the entries that
    /// the seed has acknowledged, which it knows before the seed reports them.
    pub fn check(
        &self,
        directory_id: u64,
        state: &DirectoryState,
        acknowledged: Option<&Acknowledged>,
    ) -> Result<(), StaleReason> {
        let Some(known) = self.directories.get(&directory_id) else { return Ok(()) };
        // A running process forgets nothing, but its messages on different connections can be reordered.
        if state.process == known.process {
            return Ok(());
        }
        let has = state.last;
        // A follower truncates nothing that it acknowledged in this term until it has seen a newer term.
        let to_leader = acknowledged.filter(|it| state.term <= it.term).map(|it| it.last);
        let committed = acknowledged.map_or(known.committed, |it| it.committed.max(known.committed));
        let had = to_leader.map_or(committed, |last| last.max(committed));
        // Compare terms too, because a longer log of an older term does not contain the entry.
        if has.index < had.index || has.term < had.term {
            return Err(StaleReason::ForgotEntries { has, had });
        }
        if state.term < known.term {
            return Err(StaleReason::ForgotVotes { has: state.term, had: known.term });
        }
        match state.run.cmp(&known.run) {
            Ordering::Less => Err(StaleReason::EarlierRun { has: state.run, had: known.run }),
            Ordering::Equal => Err(StaleReason::Twin),
            Ordering::Greater => Ok(()),
        }
    }

    /// Records the state of a directory that has passed the check, and returns whether the record has changed. This
    /// seed may know of more commits than the other one. Two logs that end in the same term agree up to the end of the
    /// shorter one.
    pub fn record(&mut self, directory_id: u64, state: DirectoryState, committed_here: LogPosition) -> bool {
        let known = self.directories.entry(directory_id).or_default();
        let before = *known;
        let is_one_log = state.last.term == committed_here.term;
        let shared = if is_one_log { state.last.min(committed_here) } else { LogPosition::default() };
        *known = DirectoryState {
            run: state.run.max(known.run),
            process: if state.run >= known.run { state.process } else { known.process },
            term: state.term.max(known.term),
            committed: state.committed.max(shared).max(known.committed),
            // Uncommitted entries may be truncated, so they are not remembered.
            last: LogPosition::default(),
        };
        *known != before
    }

    /// Forgets every directory that is not in `recorded`. A directory that has lost its record never gets it back.
    pub fn retain(&mut self, recorded: &BTreeSet<u64>) {
        assert!(!recorded.contains(&0), "directory ID 0 is reserved");
        self.directories.retain(|directory_id, _| recorded.contains(directory_id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(run: u64, term: u64, committed: (u64, u64), last: (u64, u64)) -> DirectoryState {
        let position = |(term, index)| LogPosition { term, index };
        DirectoryState { run, process: run, term, committed: position(committed), last: position(last) }
    }

    fn known_with(state: DirectoryState) -> KnownDirectories {
        let mut known = KnownDirectories::default();
        assert!(known.record(1, state, LogPosition::default()));
        known
    }

    #[test]
    fn intact_directory_is_accepted() {
        let known = known_with(state(3, 5, (5, 40), (5, 44)));
        assert_eq!(known.check(1, &state(3, 5, (5, 40), (5, 44)), None), Ok(()));
        let checked = |directory_id, state| known.check(directory_id, &state, None);
        assert_eq!(
            checked(1, state(3, 5, (5, 38), (5, 38))),
            Ok(()),
            "a reordered message from the same process"
        );
        assert_eq!(
            checked(1, state(4, 5, (5, 38), (5, 40))),
            Ok(()),
            "a restart may forget the commit index"
        );
        assert_eq!(checked(1, state(4, 9, (5, 40), (9, 41))), Ok(()), "uncommitted entries may be truncated");
        assert_eq!(checked(2, state(1, 0, (0, 0), (0, 0))), Ok(()), "an unknown directory");
    }

    #[test]
    fn regressed_directory_is_reported_as_stale() {
        let known = known_with(state(3, 6, (5, 40), (5, 44)));
        let reason = |state| known.check(1, &state, None).err();
        let forgot = |has: (u64, u64)| {
            let has = LogPosition { term: has.0, index: has.1 };
            Some(StaleReason::ForgotEntries { has, had: LogPosition { term: 5, index: 40 } })
        };
        assert_eq!(reason(state(4, 6, (5, 39), (5, 39))), forgot((5, 39)));
        assert_eq!(reason(state(4, 6, (4, 30), (4, 44))), forgot((4, 44)), "a longer log of an older term");
        assert_eq!(reason(state(4, 5, (5, 40), (5, 44))), Some(StaleReason::ForgotVotes { has: 5, had: 6 }));
        assert_eq!(reason(state(2, 6, (5, 40), (5, 44))), Some(StaleReason::EarlierRun { has: 2, had: 3 }));
        let twin = DirectoryState { process: 9, ..state(3, 6, (5, 40), (5, 44)) };
        assert_eq!(reason(twin), Some(StaleReason::Twin));
    }

    /// A follower may truncate acknowledged entries only after it has seen a newer term.
    #[test]
    fn leader_enforces_acknowledged_entries() {
        let known = known_with(state(1, 5, (5, 40), (5, 40)));
        let position = |index| LogPosition { term: 5, index };
        let acknowledged = Acknowledged { term: 5, last: position(44), committed: position(42) };
        let reason = |state| known.check(1, &state, Some(&acknowledged)).err();
        let forgot = |has, had| Some(StaleReason::ForgotEntries { has: position(has), had: position(had) });
        assert_eq!(reason(state(2, 5, (5, 40), (5, 43))), forgot(43, 44));
        assert_eq!(reason(state(2, 5, (5, 40), (5, 44))), None);
        assert_eq!(reason(state(2, 6, (5, 40), (5, 42))), None, "a newer leader truncated the log");
        assert_eq!(reason(state(2, 6, (5, 40), (5, 41))), forgot(41, 42), "committed entries must remain");
    }

    #[test]
    fn record_reports_only_durable_changes() {
        let mut known = known_with(state(1, 1, (1, 4), (1, 4)));
        let here = |index| LogPosition { term: 1, index };
        assert!(!known.record(1, state(1, 1, (1, 4), (1, 7)), here(4)), "the new entries are uncommitted");
        assert!(known.record(1, state(1, 1, (1, 4), (1, 7)), here(6)), "some of them are committed here");
        assert!(known.record(1, state(1, 1, (1, 4), (1, 7)), here(9)));
        assert!(!known.record(1, state(1, 1, (1, 7), (1, 7)), here(9)), "the commit was already known");
        assert!(
            known.record(1, state(1, 2, (1, 7), (2, 8)), LogPosition { term: 3, index: 9 }),
            "the term has advanced"
        );
        assert_eq!(known.directories[&1].committed, here(7), "logs that end in different terms may differ");
        assert!(!known.record(1, state(1, 1, (1, 5), (1, 7)), here(5)), "a reordered older state");
        known.retain(&BTreeSet::from([2]));
        assert_eq!(known, KnownDirectories::default());
    }
}
