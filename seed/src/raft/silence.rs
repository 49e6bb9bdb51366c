//! A follower's rule for when its leader counts as silent.

use std::time::Duration;

use coterie_common::Instant;
use coterie_common::message::SeedId;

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
pub(super) struct Heard {
    pub(super) term: u64,
    pub(super) leader: SeedId,
    pub(super) at: Instant,
}

/// The times at which this process has heard from leaders.
#[derive(Debug, Default)]
pub(super) struct Silence {
    /// The leader of the highest term.
    pub(super) latest: Option<Heard>,
    /// The leader before it, if that was replaced for its silence and has not been heard since.
    replaced: Option<Heard>,
    /// When a replaced leader last turned out to be only slow, and the resulting factor on the allowed silence.
    backoff: Option<(Instant, u32)>,
}

impl Silence {
    /// Records a leader's message. Returns whether it begins a term or ends a silence.
    pub(super) fn record(&mut self, options: &Options, heard: Heard) -> bool {
        let was_silent = |before: &Heard| heard.at.since(before.at) >= options.election.1;
        match self.latest {
            Some(latest) if heard.term < latest.term => {
                let replaced = self.replaced.take_if(|replaced| replaced.term == heard.term);
                // A longer silence was an outage, and the election was right.
                if replaced.is_some_and(|replaced| heard.at.since(replaced.at) < options.lease()) {
                    let is_repeat = self.backoff.is_some_and(|(at, _)| heard.at.since(at) < REPEAT_WITHIN);
                    let factor = self.factor(heard.at) << u32::from(is_repeat);
                    self.backoff = Some((heard.at, factor.min(FACTOR_MAX)));
                }
                false
            }
            Some(latest) if (heard.term, heard.leader) == (latest.term, latest.leader) => {
                self.latest = Some(Heard { at: heard.at.max(latest.at), ..heard });
                was_silent(&latest)
            }
            Some(_) | None => {
                self.replaced = self.latest.replace(heard).filter(was_silent);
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

    /// Returns the time from which the leader is silent. A process that has heard no leader counts from its start.
    pub(super) fn begins_at(&self, options: &Options, round_trip: Duration) -> Instant {
        let heard_at = self.latest.map_or(Instant::START, |latest| latest.at);
        // TCP needs up to two round trips to repair a lost heartbeat, and holds back the later ones.
        heard_at + options.election.1 * self.factor(heard_at) + 2 * round_trip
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

    fn hear(silence: &mut Silence, term: u64, ms: u64) -> bool {
        silence.record(&Options::default(), Heard { term, leader: SeedId(term % 2), at: at(ms) })
    }

    /// Replaces a leader every 10 s, after `elected_ms`. It is heard again after `late_ms`. Returns the allowed silences.
    fn replace_leaders(silence: &mut Silence, elected_ms: u64, late_ms: u64) -> [u128; 5] {
        [1, 2, 3, 4, 5].map(|term| {
            let start = term * 10_000;
            hear(silence, term, start);
            hear(silence, term + 1, start + elected_ms);
            hear(silence, term, start + late_ms);
            hear(silence, term, start + late_ms);
            silence.begins_at(&Options::default(), Duration::ZERO).since(at(start + elected_ms)).as_millis()
        })
    }

    #[test]
    fn slow_leaders_lengthen_the_allowed_silence_for_a_while() {
        let mut silence = Silence::default();
        assert_eq!(replace_leaders(&mut silence, 500, 900), [275, 550, 1_100, 2_200, 2_200]);
        hear(&mut silence, 6, 651_000);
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
        assert_eq!([0, 100, 400].map(|ms| hear(&mut silence, 1, ms)), [true, false, true]);
        assert_eq!(silence.begins_at(&options, Duration::from_millis(400)), at(1_475));
        silence.record_progress(at(500), SeedId(0));
        assert_eq!(silence.begins_at(&options, Duration::ZERO), at(675));
        silence.record_progress(at(500), SeedId(1));
        assert_eq!(silence.begins_at(&options, Duration::ZERO), at(1_775));
    }
}
