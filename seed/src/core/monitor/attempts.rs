//! Finds the elections and shards whose work keeps failing, from the changes of their holders.
//!
//! An *attempt* is one leadership, or one ownership of a shard. The rule judges the work and not its holder, because a job that
//! restarts may have a new address each time.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::FAILURE_WINDOW;
use coterie_common::history::{
    EventCause, EventKind, HistoryEvent, MemberEvent, Moment, ShardsChange, UpdateKind,
};
use coterie_common::state::pinned::ClaimKind;
use coterie_common::{Epoch, MemberId, Timestamp};

/// The number of failures in a row from which the work keeps failing. It also applies to plain releases.
const FAILURES_MIN: u32 = 3;

/// A reported failure of an attempt of this length counts twice, unless it starts the series. Waiting for a third would hide
/// the outage for more than 30 s. An HTTP client that closes its stream makes such attempts, because its peer reports the failure
/// only when the last renewal has run out.
const SLOW_ATTEMPT_MIN: Duration = Duration::from_secs(10);

/// An attempt that lasts this long ends the series, unless it ends with a reported failure within [`FAILURE_WINDOW`].
const ATTEMPT_MAX: Duration = Duration::from_secs(65);

/// The shortest time of work that shows a recovery.
const RECOVERY_MIN: Duration = Duration::from_secs(10);

/// How long the last failure explains work that has no holder. The seeds list such work for as long.
const VACANT_FOR: Duration = Duration::from_secs(3_600);

/// The elections or the shard groups with a recent failure or release. An election has only the shard 0.
#[derive(Clone, Debug, Default)]
pub(crate) struct Attempts(BTreeMap<String, Work>);

/// One election or group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Work {
    shards: BTreeMap<u32, Series>,
    /// The member of the last failure, and that event without its shards.
    pub(crate) last_failure: Option<(MemberId, EventCause, Option<String>)>,
}

/// The recent attempts at one election or shard.
#[derive(Clone, Copy, Debug, Default)]
struct Series {
    failures: u32,
    /// The entry of the first failure.
    first: Epoch,
    /// The length of the longest failed attempt.
    length: Duration,
    /// Whether the last attempt has ended with a reported failure.
    is_reported: bool,
    /// The length of the attempts since the last failure.
    worked: Duration,
    /// The number of plain releases in a row by one member.
    releases: u32,
    /// The last holders whose leases have lapsed.
    lapsed: [Option<MemberId>; FAILURES_MIN as usize],
    holder: Option<MemberId>,
    changed_at: Timestamp,
}

/// How an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum End {
    Failure,
    /// The member has died.
    Death(MemberId),
    /// The member's lease has ended. It may have died.
    Lapse(MemberId),
    /// The member has released a shard without a request, and without a stated failure.
    Release(MemberId),
    OnPurpose,
}

impl End {
    /// Returns the end that `event` shows, and the member of its cause.
    fn of(event: &HistoryEvent) -> (End, Option<MemberId>) {
        use MemberEvent::{Died, NoLease, Replaced};
        use UpdateKind::{Failed, Released};
        let claim = event.claim.as_deref().and_then(ClaimKind::of);
        let is_stated = claim == Some(ClaimKind::WorkFailed);
        // A released shard stays without an owner only if the member declines it, which it does after failures.
        let is_declined = matches!(event.kind, EventKind::Shards { change: ShardsChange::Unowned, .. });
        match event.cause {
            // In a new cluster, each candidate may be named once before its first lease arrives.
            _ if claim == Some(ClaimKind::NoLeaseYet) => (End::OnPurpose, None),
            EventCause::Member(member, Died(..) | Replaced) => (End::Death(member), Some(member)),
            EventCause::Member(member, NoLease) => (End::Lapse(member), Some(member)),
            EventCause::Update(member, Failed) => (End::Failure, Some(member)),
            EventCause::Update(member, Released) if is_stated || is_declined => (End::Failure, Some(member)),
            EventCause::Update(member, Released) => (End::Release(member), Some(member)),
            _ => (End::OnPurpose, None),
        }
    }
}

impl Series {
    /// Returns the length of an attempt that ends the series.
    fn window(&self) -> Duration {
        if self.is_reported { FAILURE_WINDOW } else { ATTEMPT_MAX }
    }

    /// Ends the present attempt. The first one of a series has an unknown length.
    fn end(&mut self, end: End, moment: Moment) {
        let length = self.holder.map_or(Duration::ZERO, |_| moment.at.since(self.changed_at));
        let is_failure = matches!(end, End::Failure | End::Death(_) | End::Lapse(_));
        self.worked = if is_failure { Duration::ZERO } else { self.worked.saturating_add(length) };
        self.is_reported = end == End::Failure;
        if length >= self.window() || self.worked >= RECOVERY_MIN || matches!(end, End::Release(_)) {
            self.failures = 0;
        }
        self.releases = match end {
            End::Release(member) if self.holder == Some(member) && length < ATTEMPT_MAX => {
                self.releases.saturating_add(1)
            }
            End::Release(_) => 1,
            End::Failure | End::Death(_) | End::Lapse(_) | End::OnPurpose => 0,
        };
        // A rolling update kills one holder after the other, but none that it has started itself.
        let is_old = matches!(end, End::Death(it) | End::Lapse(it) if it.incarnation.0 < self.first.0);
        // The lease of a killed holder ends before its removal, but only once.
        let is_old = is_old && !matches!(end, End::Lapse(member) if self.lapsed.contains(&Some(member)));
        if let End::Lapse(member) = end {
            self.lapsed.rotate_right(1);
            self.lapsed[0] = Some(member);
        }
        if is_failure && self.failures == 0 {
            (self.failures, self.first, self.length) = (1, moment.epoch, length);
        } else if is_failure && !is_old {
            let weight = if end == End::Failure && length >= SLOW_ATTEMPT_MIN { 2 } else { 1 };
            (self.failures, self.length) = (self.failures.saturating_add(weight), length.max(self.length));
        }
    }

    /// Returns the holder while its attempt has not lasted twice as long as the longest failed one.
    fn failing_holder(&self, now: Timestamp) -> Option<MemberId> {
        let has_recovered =
            now.since(self.changed_at) >= (2 * self.length).clamp(RECOVERY_MIN, self.window());
        self.holder.filter(|_| self.failures >= FAILURES_MIN && !has_recovered)
    }
}

impl Attempts {
    /// Records that `shards` of the election or group `name` now have this `holder`.
    pub(crate) fn record(
        &mut self,
        name: &str,
        shards: &[u32],
        holder: Option<MemberId>,
        moment: Moment,
        event: &HistoryEvent,
    ) {
        let (end, member) = End::of(event);
        let work = match self.0.get_mut(name) {
            Some(work) => work,
            None if end == End::OnPurpose => return,
            None => self.0.entry(name.to_owned()).or_default(),
        };
        for shard in shards {
            let series = match work.shards.get_mut(shard) {
                Some(series) => series,
                None if end == End::OnPurpose => continue,
                None => work.shards.entry(*shard).or_default(),
            };
            // The planner also moves other shards in the entry of a failure. Their events have the same cause.
            let is_own = series.changed_at == Timestamp::default()
                || series.holder.is_some() && series.holder == member;
            series.end(if is_own { end } else { End::OnPurpose }, moment);
            (series.holder, series.changed_at) = (holder, moment.at);
        }
        if let (End::Failure | End::Death(_) | End::Lapse(_), Some(member)) = (end, member) {
            work.last_failure = Some((member, event.cause, event.claim.clone()));
        }
    }

    /// Forgets the work whose attempt has lasted or that has long been vacant, and that which no longer `exists`.
    pub(crate) fn expire(&mut self, now: Timestamp, exists: impl Fn(&str) -> bool) {
        self.0.retain(|name, work| {
            let kept_for = |it: &Series| if it.holder.is_some() { it.window() } else { VACANT_FOR };
            work.shards.retain(|_, it| now.since(it.changed_at) < kept_for(it));
            !work.shards.is_empty() && exists(name)
        });
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Work> {
        self.0.get(name)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&String, &Work)> {
        self.0.iter()
    }
}

impl Work {
    /// Returns the shards that have a holder and keep failing, each with that holder.
    pub(crate) fn failing(&self, now: Timestamp) -> impl Iterator<Item = (u32, MemberId)> {
        self.shards.iter().filter_map(move |(shard, it)| Some((*shard, it.failing_holder(now)?)))
    }

    /// Returns the shards that their owner keeps releasing, each with that owner.
    pub(crate) fn released(&self) -> impl Iterator<Item = (u32, MemberId)> {
        let released = self.shards.iter().filter(|(_, it)| it.releases >= FAILURES_MIN);
        released.filter_map(|(shard, it)| Some((*shard, it.holder?)))
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::history::Claims;
    use coterie_common::{Address, Incarnation};

    use super::*;

    /// The attempts at one shard. An epoch lasts a second.
    #[derive(Default)]
    struct Run {
        attempts: Attempts,
        second: u64,
        /// One letter for each second: `f` while the work keeps failing, `r` while it keeps being released.
        states: String,
    }

    fn member(joined: u64) -> MemberId {
        MemberId { address: Address::new([10, 0, 0, 1].into(), 1), incarnation: Incarnation(joined) }
    }

    fn failed(member: MemberId) -> EventCause {
        EventCause::Update(member, UpdateKind::Failed)
    }

    fn killed(member: MemberId) -> EventCause {
        EventCause::Member(member, MemberEvent::Replaced)
    }

    fn released(member: MemberId) -> EventCause {
        EventCause::Update(member, UpdateKind::Released)
    }

    impl Run {
        fn moment(&self) -> Moment {
            Moment {
                epoch: Epoch(self.second),
                at: Timestamp::default().after(Duration::from_secs(1 + self.second)),
            }
        }

        fn wait(&mut self, seconds: u64) -> &mut Self {
            for _ in 0..seconds {
                let now = self.moment().at;
                self.attempts.expire(now, |_| true);
                let work = self.attempts.get("jobs").cloned().unwrap_or_default();
                let is_failing = work.failing(now).count() > 0;
                self.states.push(if is_failing {
                    'f'
                } else if work.released().count() > 0 {
                    'r'
                } else {
                    '.'
                });
                self.second += 1;
            }
            self
        }

        fn pass(&mut self, cause: EventCause, claim: Option<&str>, next: MemberId) -> &mut Self {
            let kind = EventKind::Shards {
                group: "jobs".to_owned(),
                change: ShardsChange::Granted(next),
                shards: vec![7],
            };
            let event =
                HistoryEvent { kind, cause, claim: claim.map(str::to_owned), actor: None, program: None };
            self.attempts.record("jobs", &[7], Some(next), self.moment(), &event);
            self
        }

        /// Returns the first second with `state`, and the number of those seconds, which must follow each other.
        fn span(&mut self, state: char) -> Option<(usize, usize)> {
            self.wait(305);
            assert!(self.attempts.0.is_empty());
            let (first, last) = (self.states.find(state)?, self.states.rfind(state)?);
            assert_eq!(self.states.matches(state).count(), last + 1 - first, "{}", self.states);
            Some((first, last + 1 - first))
        }
    }

    fn ten_times(seconds: u64, cause: EventCause, claim: Option<&str>) -> Run {
        let mut run = Run::default();
        (0..10).for_each(|_| _ = run.wait(seconds).pass(cause, claim, member(0)));
        run
    }

    #[test]
    fn work_that_always_fails_is_one_steady_period() {
        for (seconds, expected) in [
            (1, Some((3, 17))),
            (6, Some((18, 54))),
            (60, Some((120, 600))),
            (127, Some((254, 1_270))),
            (300, None),
        ] {
            assert_eq!(ten_times(seconds, failed(member(0)), None).span('f'), expected, "{seconds} s");
            let mut stated = ten_times(seconds, released(member(0)), Some(Claims::WORK_FAILED));
            assert_eq!(stated.span('f'), expected, "{seconds} s");
        }
    }

    /// The work stops at second 0. Each later holder fails after 6 s, and keeps the work for another renewal of up to 10 s.
    #[test]
    fn slow_failures_are_an_outage_within_30_seconds() {
        for first in [failed(member(0)), killed(member(0))] {
            for seconds in 6..=16 {
                let mut run = Run::default();
                run.wait(11).pass(first, None, member(1));
                (0..5).for_each(|_| _ = run.wait(seconds).pass(failed(member(1)), None, member(1)));
                let (start, _) = run.span('f').unwrap();
                assert!(start < 30, "attempts of {seconds} s after {first:?} are listed at {start} s");
            }
        }
    }

    #[test]
    fn attempts_of_different_lengths_are_one_steady_period() {
        let mut run = Run::default();
        for seconds in [15, 15, 6].repeat(3) {
            run.wait(seconds).pass(failed(member(0)), None, member(0));
        }
        assert_eq!(run.span('f'), Some((30, 108)));
    }

    #[test]
    fn candidates_without_their_first_lease_have_not_failed() {
        assert_eq!(ten_times(1, failed(member(0)), Some(Claims::NO_LEASE_YET)).span('f'), None);
        assert!(ten_times(1, failed(member(0)), Some(Claims::LEASE_LAPSED)).span('f').is_some());
    }

    #[test]
    fn plain_releases_are_no_failure() {
        assert_eq!(ten_times(6, released(member(0)), None).span('f'), None);
        assert_eq!(ten_times(6, released(member(0)), None).span('r'), Some((18, 107)));
        assert_eq!(ten_times(65, released(member(0)), None).span('r'), None);
    }

    #[test]
    fn rare_failures_between_short_attempts_are_no_series() {
        for finished in [released(member(0)), EventCause::Update(member(0), UpdateKind::Ended)] {
            let mut run = Run::default();
            for round in 0..50 {
                run.wait(3).pass(if round % 5 == 0 { failed(member(0)) } else { finished }, None, member(0));
            }
            assert_eq!(run.span('f'), None, "{finished:?}");
        }
    }

    #[test]
    fn repeated_lapses_fail_and_those_of_a_rolling_update_do_not() {
        let lapsed = |joined| EventCause::Member(member(joined), MemberEvent::NoLease);
        let (mut flapping, mut update) = (Run::default(), Run::default());
        for round in 0..5 {
            flapping.wait(10).pass(lapsed(round % 2), None, member((round + 1) % 2));
            update.wait(10).pass(lapsed(round), None, member(round + 1));
        }
        assert_eq!((flapping.span('f'), update.span('f')), (Some((40, 30)), None));
    }

    #[test]
    fn crash_loop_fails_and_rolling_update_does_not() {
        let (mut crashes, mut update) = (Run::default(), Run::default());
        for round in 0..5 {
            crashes.wait(10).pass(killed(member(10 * round)), None, member(10 * round + 10));
            update.wait(10).pass(killed(member(round)), None, member(round + 1));
        }
        assert_eq!((crashes.span('f'), update.span('f')), (Some((30, 40)), None));
    }

    #[test]
    fn broken_worker_beside_a_healthy_one_causes_no_lasting_outage() {
        let (broken, healthy, mut run) = (member(0), member(1), Run::default());
        for _ in 0..10 {
            run.wait(6).pass(failed(broken), None, healthy);
            run.wait(60).pass(
                EventCause::Update(healthy, UpdateKind::ReleasedOnRequest(Epoch(0))),
                None,
                broken,
            );
        }
        assert_eq!(run.span('f'), None);
    }
}
