//! The leader's record of members that have no session with any seed.
//!
//! Absence reveals a death when no neighbour is left to report it. One closed session proves little, because its seed
//! may have stopped or the peer may be switching seeds. A member therefore counts as absent only after it has had no
//! session anywhere for some time.
//!
//! Members do not heartbeat through the Raft log, because the seeds would then write continuously.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::ABSENCE_GRACE;
use coterie_common::wire::message::SeedId;
use coterie_common::{Backoff, Instant, MemberId};

/// The minimum and maximum backoff before a rejected ballot on an absent member is retried. The backoff stops live
/// members from keeping the seeds busy. The maximum bounds the time to detect a later death that no peer reports.
/// Neither value is measured.
const ABSENCE_BACKOFF: Knob<(Duration, Duration)> =
    Knob::new("ABSENCE_BACKOFF", (Duration::from_secs(1), Duration::from_secs(15)));

/// The members that have sessions at each seed, and those that have none.
#[derive(Clone, Debug, Default)]
pub(super) struct Absences {
    /// The members that each seed has sessions with. A member may appear under several seeds.
    held_by: BTreeMap<SeedId, BTreeSet<MemberId>>,
    absent: BTreeMap<MemberId, Absence>,
    /// The end of the grace period after an election, in which peers reopen their sessions. Absences are timed during
    /// it, so that a death is found as soon as it ends.
    grace_until: Instant,
}

#[derive(Clone, Debug)]
struct Absence {
    since: Instant,
    /// The time of the next ballot, after one was rejected.
    retry_at: Option<Instant>,
    /// The backoff between ballots. It resets when the member has a session again.
    backoff: Backoff,
}

impl Absences {
    /// Forgets all reports and absences. The seeds report again, and absences are timed from the start.
    pub(super) fn clear(&mut self) {
        self.held_by.clear();
        self.absent.clear();
    }

    /// Starts the grace period that follows an election.
    pub(super) fn start_grace_period(&mut self, now: Instant) {
        self.grace_until = now + ABSENCE_GRACE.get();
    }

    /// Applies a seed's report of the members that have gained (`held`) and `lost` a session with it.
    pub(super) fn apply_report(&mut self, from: SeedId, held: Vec<MemberId>, lost: Vec<MemberId>) {
        let held_by = self.held_by.entry(from).or_default();
        held_by.extend(held);
        for member in lost {
            held_by.remove(&member);
        }
    }

    /// Returns the seeds that have a session with `member`.
    pub(super) fn holders(&self, member: MemberId) -> impl Iterator<Item = SeedId> {
        self.held_by.iter().filter(move |(_, held)| held.contains(&member)).map(|(seed, _)| *seed)
    }

    /// Forgets the sessions of a seed that has disconnected, or whose next report is complete.
    pub(super) fn forget_seed(&mut self, seed: SeedId) {
        self.held_by.remove(&seed);
    }

    /// Forgets the sessions of removed seeds, which will never retract their last report.
    pub(super) fn forget_removed_seeds(&mut self, is_gone: impl Fn(SeedId) -> bool) {
        self.held_by.retain(|seed, _| !is_gone(*seed));
    }

    /// Forgets the absence of a removed member. The seeds report the end of its sessions themselves.
    pub(super) fn forget(&mut self, member: MemberId) {
        self.absent.remove(&member);
    }

    /// Updates the absences, counting only seeds that are available. Returns the members that have had no session for
    /// `time` and are not in backoff. Call it regularly, because it also clears the absences that have ended.
    pub(super) fn poll_overdue(
        &mut self,
        now: Instant,
        members: impl Iterator<Item = MemberId>,
        time: Duration,
        is_available: impl Fn(SeedId) -> bool,
    ) -> Vec<MemberId> {
        let mut overdue = Vec::new();
        let available = self.held_by.iter().filter(|(seed, _)| is_available(**seed));
        let held: Vec<&BTreeSet<MemberId>> = available.map(|(_, held)| held).collect();
        for member in members {
            if held.iter().any(|held| held.contains(&member)) {
                self.absent.remove(&member);
                continue;
            }
            let absence = self.absent.entry(member).or_insert_with(|| Absence {
                since: now,
                retry_at: None,
                backoff: Backoff::new(ABSENCE_BACKOFF.get().0, ABSENCE_BACKOFF.get().1),
            });
            if now >= absence.retry_at.unwrap_or(absence.since + time) {
                overdue.push(member);
            }
        }
        // The loop runs during the grace period too, so that `since` is correct when it ends.
        if now < self.grace_until { Vec::new() } else { overdue }
    }

    /// Whether `member` had no session at the last poll.
    pub(super) fn is_absent(&self, member: MemberId) -> bool {
        self.absent.contains_key(&member)
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub(super) fn verify(&self) {
        let early =
            self.absent.iter().find(|(_, absence)| absence.retry_at.is_some_and(|at| at < absence.since));
        assert!(early.is_none(), "a ballot is scheduled before its absence began: {early:?}");
    }

    /// Schedules a retry after a rejected ballot. Does nothing if the member is not absent, because the ballot then
    /// came from a report. `jitter`, between 0 and 1, spreads out the retries of members that are absent together.
    pub(super) fn schedule_retry(&mut self, now: Instant, member: MemberId, jitter: f64) {
        if let Some(absence) = self.absent.get_mut(&member) {
            absence.retry_at = Some(now + absence.backoff.next_delay_with_jitter(jitter));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::{Address, Incarnation};

    #[test]
    fn absence_is_reported_with_backoff() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let at = |ms| Instant::START + Duration::from_millis(ms);
        let mut absences = Absences::default();
        let time = Duration::from_secs(2);
        absences.apply_report(SeedId(1), vec![id], vec![]);
        let overdue =
            |absences: &mut Absences, ms| absences.poll_overdue(at(ms), [id].into_iter(), time, |_| true);
        assert_eq!(overdue(&mut absences, 0), []);
        absences.forget_seed(SeedId(1));
        assert_eq!(overdue(&mut absences, 1000), []);
        assert_eq!(overdue(&mut absences, 3000), [id]);
        absences.schedule_retry(at(3000), id, 1.0);
        assert_eq!(overdue(&mut absences, 3999), []);
        assert_eq!(overdue(&mut absences, 4000), [id]);
        absences.schedule_retry(at(4000), id, 1.0);
        assert_eq!(overdue(&mut absences, 5999), []);
    }

    #[test]
    #[should_panic(expected = "scheduled before its absence began")]
    fn verify_panics_if_ballot_retry_predates_absence() {
        let id = MemberId { address: Address::new([127, 0, 0, 1].into(), 1), incarnation: Incarnation(1) };
        let mut absences = Absences::default();
        let at = Instant::START + Duration::from_secs(5);
        let time = Duration::from_secs(2);
        absences.poll_overdue(at, [id].into_iter(), time, |_| true);
        absences.verify();
        absences.schedule_retry(Instant::START, id, 1.0);
        absences.verify();
    }
}
