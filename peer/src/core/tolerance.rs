//! This peer's pause tolerance: its statement to the seeds, and the advice after a removal that it did not prevent.

use std::time::Duration;

use coterie_common::base::limits::PAUSE_TOLERANCE_MAX;
use coterie_common::state::record::{Record, Refusals};
use coterie_common::wire::message::OwnAction;
use coterie_common::{Instant, MemberId, Rejection};

use crate::core::record_sender::{Contents, Header, RecordSender};

/// The time after a pause within which a peer reconnects and learns of its removal.
const REMOVAL_KNOWN_WITHIN: Duration = Duration::from_secs(10);

/// The statement of the tolerance. A member that accepts the seeds' default makes none.
///
/// Its value never changes, so every update has the member's incarnation as its sequence number. A repeat then costs
/// no log entry, and an answer to any update of this member ID decides the last one.
#[derive(Clone, Debug)]
pub(crate) struct Tolerance {
    pub(crate) sender: RecordSender<Option<Duration>>,
}

impl Tolerance {
    pub(crate) fn new(tolerance: Option<Duration>) -> Self {
        let mut sender = RecordSender::default();
        sender.set(tolerance);
        Tolerance { sender }
    }

    /// Returns the tolerance if the seeds have accepted it, and otherwise zero.
    pub(crate) fn accepted(&self) -> Duration {
        let is_accepted = self.sender.outcomes().of(self.sender.revision(), None) == Some(Ok(()));
        self.sender.desired().filter(|_| is_accepted).unwrap_or_default()
    }

    pub(crate) fn handle_answer(&mut self, now: Instant, sequence: u64, result: Result<Refusals, Rejection>) {
        if self.sender.sent_as().is_some_and(|member| member.incarnation.0 == sequence) {
            let last = self.sender.next_sequence() - 1;
            match result {
                Ok(_) => self.sender.confirm(now, last),
                Err(rejection) => self.sender.handle_rejected(now, last, &rejection),
            };
        }
    }

    /// Returns the attempt number and the update of `me`, if one is due.
    #[must_use]
    pub(crate) fn poll_update(&mut self, now: Instant, me: MemberId) -> Option<(usize, OwnAction)> {
        self.sender.poll_update(now, me, |tolerance, header| {
            let record = Record::PauseTolerance(
                u32::try_from(tolerance.unwrap_or_default().as_millis()).unwrap_or(u32::MAX),
            );
            (Header { sequence: me.incarnation.0, ..header }.with(record), Contents::default())
        })
    }
}

/// The longest recent time in which this peer did not run.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OwnPause {
    ended_at: Instant,
    /// The pause began between the last step and the deadline of the next one.
    at_least: Duration,
    at_most: Duration,
}

impl OwnPause {
    /// Records a step at `now` that is `late`, after one at `last_step`.
    pub(crate) fn record(&mut self, now: Instant, last_step: Instant, late: Duration) {
        if late > self.at_least || now.since(self.ended_at) > REMOVAL_KNOWN_WITHIN {
            *self = OwnPause { ended_at: now, at_least: late, at_most: now.since(last_step) };
        }
    }

    /// Returns the warning for a removal that this peer learns of at `now`, if the pause explains it. A pause of at most
    /// `harmless` does not.
    pub(crate) fn explain_removal(self, now: Instant, harmless: Duration) -> Option<String> {
        if self.at_most <= harmless || now.since(self.ended_at) > REMOVAL_KNOWN_WITHIN {
            return None;
        }
        let tolerance = Duration::from_secs(self.at_most.as_secs() + 1);
        let remedy = if tolerance > PAUSE_TOLERANCE_MAX {
            format!("--pause-tolerance covers at most {PAUSE_TOLERANCE_MAX:?}")
        } else {
            format!("--pause-tolerance {tolerance:?} covers such a pause (`Join::pause_tolerance` in Rust)")
        };
        let length = (self.at_least + self.at_most).as_secs_f64() / 2.0;
        Some(format!("this member was removed while it was paused for about {length:.1} s; {remedy}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_recent_long_pause_explains_a_removal() {
        let time = Duration::from_millis;
        let explain = |gap, after| {
            let (mut pause, end) = (OwnPause::default(), Instant::START + time(gap));
            pause.record(end, Instant::START, time(gap - 200));
            pause.record(end + time(150), end, time(120));
            pause.explain_removal(end + time(after), time(650)).unwrap_or_default()
        };
        assert!(explain(2_200, 200).contains("about 2.1 s; --pause-tolerance 3s covers"));
        assert!(explain(61_000, 200).ends_with("covers at most 60s"));
        assert_eq!(explain(600, 200), "");
        assert_eq!(explain(2_200, 10_001), "");
    }
}
