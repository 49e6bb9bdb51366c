//! Decides when a silent member's pause tolerance has passed.
//!
//! Each seed counts on its own clock, from the member's mark or from its last contact. A restarted seed starts
//! again, so a failure of seeds can only lengthen the wait.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::ABSENCE_GRACE;
use coterie_common::wire::message::{Cause, DeathProposal};
use coterie_common::{Epoch, Finding, Instant, MemberId};

use super::probes::ProbeResult;
use crate::core::registry::Marks;

/// The percentage of a member's pause tolerance for which a seed withholds its vote. Accuracy requires 100. It is a knob
/// so that a simulation can show the failure without it.
const TOLERATED_PERCENT: Knob<u32> = Knob::new("TOLERATED_PERCENT", 100).at_least(100);

/// The shortest time between two probes that a marked member's messages trigger. It grows with the age of its first one.
const RETURN_INTERVAL_MIN: Knob<Duration> = Knob::new("RETURN_INTERVAL_MIN", Duration::from_millis(250));

/// What this seed has observed of the members with a pause tolerance.
#[derive(Clone, Debug, Default)]
pub(crate) struct SilentMembers {
    marked: BTreeMap<MemberId, Silence>,
    /// When each member's host last closed a session that the member had not ended.
    hang_ups: BTreeMap<MemberId, Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Silence {
    /// The index of the entry with the mark.
    marked_at: Epoch,
    since: Instant,
    /// The first and the last message that has triggered a probe.
    returns: Option<(Instant, Instant)>,
}

impl SilentMembers {
    /// Starts the time of each new mark, and forgets what has ended.
    pub(crate) fn follow_marks(&mut self, now: Instant, marks: &Marks) {
        self.marked.retain(|member, silence| marks.marked_at(*member) == Some(silence.marked_at));
        for member in marks.unreachable() {
            let silence = || Silence { marked_at: marks.changed_at(member), since: now, returns: None };
            self.marked.entry(member).or_insert_with(silence);
        }
        // A hang-up explains only the absence that follows it, which a new leader notices after its grace period.
        self.hang_ups.retain(|_, at| now.since(*at) < ABSENCE_GRACE.get() * 2);
    }

    /// Restarts the tolerance of a member that was alive at `at`.
    pub(super) fn record_alive(&mut self, at: Instant, member: MemberId) {
        if let Some(silence) = self.marked.get_mut(&member) {
            silence.since = silence.since.max(at);
        }
    }

    /// Records that the host of `member` has closed a session, as it does for a process that has exited.
    ///
    /// A marked member was silent before that. It may have timed the session out, and a slow path can lose its `Close`.
    pub(crate) fn record_hang_up(&mut self, now: Instant, member: MemberId) {
        if !self.marked.contains_key(&member) {
            self.hang_ups.insert(member, now);
        }
    }

    /// Records a message from `member`. Returns whether the member is marked and the message may trigger a probe.
    #[must_use]
    pub(crate) fn record_message(&mut self, now: Instant, member: MemberId) -> bool {
        self.hang_ups.remove(&member);
        let Some(Silence { returns, .. }) = self.marked.get_mut(&member) else { return false };
        let is_due = returns
            .is_none_or(|(first, last)| now.since(last) >= last.since(first).max(RETURN_INTERVAL_MIN.get()));
        if is_due {
            *returns = Some((returns.map_or(now, |(first, _)| first), now));
        }
        is_due
    }

    /// Returns how long the suspect had been silent when the probe ended, which is zero without a mark. Returns `None`
    /// if a pause cannot explain what the probe has `found`.
    pub(super) fn silent_for(&self, proposal: &DeathProposal, found: ProbeResult) -> Option<Duration> {
        let DeathProposal { dead, cause, .. } = proposal;
        // A paused process closes nothing, and neither does a failed network. A killed container closes its connections,
        // and then has no address that could refuse new ones.
        let has_closed = match cause {
            Cause::Absent => self.hang_ups.get(dead).is_some_and(|at| *at <= found.began),
            _ => cause.is_break() && found.follows_a_break,
        };
        let has_crashed = has_closed && !found.has_connected;
        let time = self.marked.get(dead).map_or(Duration::ZERO, |silence| found.ended.since(silence.since));
        (found.finding == Finding::Silent && !has_crashed).then_some(time)
    }
}

/// Returns whether `tolerance` covers a silence of the length `time`.
pub(crate) fn is_tolerated(time: Duration, tolerance: Duration) -> bool {
    time < tolerance * TOLERATED_PERCENT.get() / 100
}

#[cfg(test)]
mod tests {
    use coterie_common::Incarnation;
    use coterie_common::wire::message::BallotId;

    use super::*;

    fn at(millis: u64) -> Instant {
        Instant::START + Duration::from_millis(millis)
    }

    fn member() -> MemberId {
        MemberId { address: "10.0.0.1:1".parse().unwrap(), incarnation: Incarnation(3) }
    }

    fn marked() -> SilentMembers {
        let silence = Silence { marked_at: Epoch(9), since: at(1_000), returns: None };
        SilentMembers { marked: [(member(), silence)].into(), ..SilentMembers::default() }
    }

    fn silent(millis: u64) -> ProbeResult {
        ProbeResult { finding: Finding::Silent, ..ProbeResult::unprobed(at(millis)) }
    }

    fn tolerates(members: &SilentMembers, cause: Cause, found: ProbeResult) -> bool {
        let proposal =
            DeathProposal { ballot: BallotId { term: 1, number: 1 }, dead: member(), commit: 0, cause };
        members.silent_for(&proposal, found).is_some_and(|time| is_tolerated(time, Duration::from_secs(6)))
    }

    #[test]
    fn tolerance_counts_from_the_mark_or_the_last_contact() {
        assert!(tolerates(&SilentMembers::default(), Cause::PingsMissed, silent(90_000)));
        let mut members = marked();
        assert!(tolerates(&members, Cause::PingsMissed, silent(6_999)));
        assert!(!tolerates(&members, Cause::PingsMissed, silent(7_000)));
        members.record_alive(at(2_000), member());
        assert!(tolerates(&members, Cause::PingsMissed, silent(7_999)));
    }

    #[test]
    fn break_ends_the_tolerance_only_if_no_later_connection_opens() {
        let after_break = ProbeResult { follows_a_break: true, ..silent(2_000) };
        assert!(!tolerates(&marked(), Cause::ConnectionLost, after_break));
        assert!(tolerates(
            &marked(),
            Cause::ConnectionLost,
            ProbeResult { has_connected: true, ..after_break }
        ));
        assert!(tolerates(&marked(), Cause::ConnectionLost, silent(2_000)));
        assert!(tolerates(&marked(), Cause::PingsMissed, after_break));
    }

    #[test]
    fn closed_session_explains_an_absence_until_the_next_message() {
        let mut members = SilentMembers::default();
        members.record_hang_up(at(0), member());
        assert!(!tolerates(&members, Cause::Absent, silent(2_000)));
        members.marked = marked().marked;
        assert!(!tolerates(&members, Cause::Absent, silent(2_000)));
        let _ = members.record_message(at(100), member());
        assert!(tolerates(&members, Cause::Absent, silent(2_000)));
    }

    #[test]
    fn session_that_closes_after_the_mark_does_not_end_the_tolerance() {
        let mut members = marked();
        members.record_hang_up(at(1_500), member());
        assert!(tolerates(&members, Cause::Absent, silent(2_000)));
    }

    #[test]
    fn messages_trigger_probes_at_doubling_intervals() {
        let mut members = marked();
        let triggers: Vec<u64> =
            (0..5_000).filter(|millis| members.record_message(at(*millis), member())).collect();
        assert_eq!(triggers, [0, 250, 500, 1_000, 2_000, 4_000]);
    }
}
