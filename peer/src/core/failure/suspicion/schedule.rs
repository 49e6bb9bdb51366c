//! Decides when a peer sends vote requests about a suspect, and when it repeats its report.
//!
//! All neighbours of a dead peer notice at once, and parallel juries slow each other down. On two cores they took
//! longer than the rest of the removal. So a peer whose connection broke probes first. If it receives another
//! reporter's vote request before it sends its own, it defers to that reporter.

use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::{Backoff, Instant};
use rand::{Rng, RngExt};

/// How long a peer probes alone after its connection to the suspect broke. It also limits a deferral once the peer has
/// found the suspect dead. A guess: both take a few milliseconds if the process is gone.
const OWN_PROBE_FIRST: Knob<Duration> = Knob::new("OWN_PROBE_FIRST", Duration::from_millis(20));

/// How long only neighbours serve as jurors, because other jurors need a new connection. A guess: longer than a refused
/// probe takes, and short compared with a timeout.
const NEIGHBOURS_FIRST: Knob<Duration> = Knob::new("NEIGHBOURS_FIRST", Duration::from_millis(20));

/// The timing of one peer's vote requests about one suspect.
#[derive(Clone, Debug)]
pub(super) struct JurySchedule {
    noticed: Instant,
    /// When the vote requests began. The seeds get their hint at the same time.
    since: Option<Instant>,
    /// The start and end of the deferral to another reporter. It is set once, so that repeated requests cannot postpone
    /// this peer's jury forever.
    deferred: Option<(Instant, Instant)>,
}

impl JurySchedule {
    /// Creates the schedule for a suspicion raised or escalated at `noticed`.
    pub(super) fn new(noticed: Instant) -> Self {
        JurySchedule { noticed, since: None, deferred: None }
    }

    /// Records that vote requests have begun. Returns whether this is the first call.
    pub(super) fn begin(&mut self, now: Instant) -> bool {
        assert!(
            now >= self.noticed,
            "vote requests begin at {now:?}, before the suspicion at {:?}",
            self.noticed
        );
        let begins = self.since.is_none();
        self.since.get_or_insert(now);
        begins
    }

    pub(super) fn has_begun(&self) -> bool {
        self.since.is_some()
    }

    /// Returns when non-neighbours may become jurors, or [`Instant::NEVER`] before the first vote request.
    pub(super) fn non_neighbours_from(&self) -> Instant {
        self.since.map_or(Instant::NEVER, |since| since + NEIGHBOURS_FIRST.get())
    }

    /// Defers to another reporter, which has until `until` to reach a result.
    pub(super) fn defer(&mut self, now: Instant, until: Instant) {
        assert!(until > now, "the deferral has no duration");
        self.deferred.get_or_insert((now, until));
    }

    /// Returns until when this peer waits for its own probe before it sends vote requests.
    pub(super) fn own_probe_deadline(&self) -> Instant {
        if self.has_begun() { Instant::START } else { self.noticed + OWN_PROBE_FIRST.get() }
    }

    /// Returns the end of the deferral. It ends soon after this peer `found` the suspect dead behind a broken
    /// connection, because the other reporter may be dead, cut off from the seeds or lying.
    pub(super) fn deferred_until(&self, found: Option<Instant>) -> Instant {
        match (self.deferred, found) {
            (Some((from, until)), Some(found)) => until.min(from.max(found) + OWN_PROBE_FIRST.get()),
            (Some((_, until)), None) => until,
            (None, _) => Instant::START,
        }
    }
}

/// The retry state of an unanswered report. A report can be lost with its session or with the leader.
#[derive(Clone, Debug)]
pub(super) struct ReportRetry {
    next: Instant,
    backoff: Backoff,
    sent: usize,
}

impl ReportRetry {
    /// Creates a schedule whose first report is due at `now`.
    pub(super) fn new(now: Instant) -> Self {
        // The first retry leaves the seeds time for a ballot on a healthy network (a guess).
        let backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(10));
        ReportRetry { next: now, backoff, sent: 0 }
    }

    /// Returns whether a report is due, and if so counts it and schedules the next. The delay has jitter, because many
    /// peers report the same death.
    pub(super) fn poll(&mut self, now: Instant, rng: &mut impl Rng) -> bool {
        let due = now >= self.next;
        if due {
            self.next = now + self.backoff.next_delay_with_jitter(rng.random());
            self.sent += 1;
            assert!(self.next > now, "the report backoff is zero");
        }
        due
    }

    /// Makes the next report due by `at`, and resets the backoff.
    pub(super) fn retry_by(&mut self, at: Instant) {
        self.next = self.next.min(at);
        self.backoff.reset();
    }

    /// Returns when the next report is due.
    pub(super) fn next(&self) -> Instant {
        self.next
    }

    /// Returns the number of reports sent.
    pub(super) fn sent(&self) -> usize {
        self.sent
    }
}
