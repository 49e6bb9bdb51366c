//! A follower's rule for when its leader counts as silent.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::wire::message::SeedId;

use super::options::Options;

/// The further time that a leader gets while a long request arrives. Its heartbeats wait behind that request. The value
/// covers one retransmission.
const TRANSFER_GRACE: Duration = Duration::from_secs(1);

/// If two slow leaders are replaced within this time, the allowed silence doubles.
const REPEAT_WITHIN: Duration = Duration::from_secs(60);

/// The time after the last such replacement at which the allowed silence returns to normal.
const RESET_AFTER: Duration = Duration::from_secs(600);

/// The highest factor on the allowed silence.
const FACTOR_MAX: u32 = 8;

/// The last message from a leader.
#[derive(Clone, Copy, Debug)]
pub(super) struct Contact {
    pub(super) term: u64,
    pub(super) leader: SeedId,
    pub(super) at: Instant,
}

/// The arrival times of the leaders' messages.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// The leader of the highest term.
    pub(super) latest: Option<Contact>,
    /// The leader before it, if that was replaced for its silence and has sent nothing since.
    replaced: Option<Contact>,
    /// When a replaced leader last turned out to be only slow, and the resulting factor on the allowed silence.
    backoff: Option<(Instant, u32)>,
}

impl Silence {
    /// Records a leader's message. Returns whether it begins a term or ends a silence.
    pub(super) fn record(&mut self, options: &Options, contact: Contact) -> bool {
        let was_silent = |before: &Contact| contact.at.since(before.at) >= options.election.1;
        match self.latest {
            Some(latest) if contact.term < latest.term => {
                let replaced = self.replaced.take_if(|replaced| replaced.term == contact.term);
                // A longer silence was an outage, and the election was right.
                if replaced.is_some_and(|replaced| contact.at.since(replaced.at) < options.lease()) {
                    let is_repeat = self.backoff.is_some_and(|(at, _)| contact.at.since(at) < REPEAT_WITHIN);
                    let factor = self.factor(contact.at) << u32::from(is_repeat);
                    self.backoff = Some((contact.at, factor.min(FACTOR_MAX)));
                }
                false
            }
            Some(latest) if (contact.term, contact.leader) == (latest.term, latest.leader) => {
                self.latest = Some(Contact { at: contact.at.max(latest.at), ..contact });
                was_silent(&latest)
            }
            Some(_) | None => {
                self.replaced = self.latest.replace(contact).filter(was_silent);
                true
            }
        }
    }

    /// Records that a part of a long request from `seed` has arrived.
    pub(super) fn record_progress(&mut self, now: Instant, seed: SeedId) {
        if let Some(latest) = self.latest.as_mut().filter(|latest| latest.leader == seed) {
            latest.at = now + TRANSFER_GRACE;
        }
    }

    /// Returns the time from which the leader is silent. Before any leader's message, a process counts from its start.
    pub(super) fn begins_at(&self, options: &Options, round_trip: Duration) -> Instant {
        let received_at = self.latest.map_or(Instant::START, |latest| latest.at);
        // TCP needs up to two round trips to repair a lost heartbeat, and holds back the later ones.
        received_at + options.election.1 * self.factor(received_at) + 2 * round_trip
    }

    fn factor(&self, now: Instant) -> u32 {
        self.backoff.filter(|(at, _)| now.since(*at) < RESET_AFTER).map_or(1, |(_, factor)| factor)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Instant {
        Instant::START + Duration::from_millis(ms)
    }

    fn receive(silence: &mut Silence, term: u64, ms: u64) -> bool {
        silence.record(&Options::default(), Contact { term, leader: SeedId(term % 2), at: at(ms) })
    }

    /// Replaces a leader every 10 s, after `elected_ms`. Its next message comes after `late_ms`. Returns the allowed silences.
    fn replace_leaders(silence: &mut Silence, elected_ms: u64, late_ms: u64) -> [u128; 5] {
        [1, 2, 3, 4, 5].map(|term| {
            let start = term * 10_000;
            receive(silence, term, start);
            receive(silence, term + 1, start + elected_ms);
            receive(silence, term, start + late_ms);
            receive(silence, term, start + late_ms);
            silence.begins_at(&Options::default(), Duration::ZERO).since(at(start + elected_ms)).as_millis()
        })
    }

    #[test]
    fn slow_leaders_lengthen_the_allowed_silence_for_a_while() {
        let mut silence = Silence::default();
        assert_eq!(replace_leaders(&mut silence, 500, 900), [275, 550, 1_100, 2_200, 2_200]);
        receive(&mut silence, 6, 651_000);
        assert_eq!(silence.begins_at(&Options::default(), Duration::ZERO), at(651_275));
    }

    #[test]
    fn outages_and_transfers_keep_the_allowed_silence() {
        assert_eq!(replace_leaders(&mut Silence::default(), 500, 5_000), [275; 5]);
        assert_eq!(replace_leaders(&mut Silence::default(), 50, 60), [275; 5]);
    }

    #[test]
    fn distance_and_the_leaders_progress_delay_the_silence() {
        let (mut silence, options) = (Silence::default(), Options::default());
        assert_eq!([0, 100, 400].map(|ms| receive(&mut silence, 1, ms)), [true, false, true]);
        assert_eq!(silence.begins_at(&options, Duration::from_millis(400)), at(1_475));
        silence.record_progress(at(500), SeedId(0));
        assert_eq!(silence.begins_at(&options, Duration::ZERO), at(675));
        silence.record_progress(at(500), SeedId(1));
        assert_eq!(silence.begins_at(&options, Duration::ZERO), at(1_775));
    }
}
