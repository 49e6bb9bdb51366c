//! Routes that measure the round trips to members, and that warn of a slow link.

use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::JSON_PROBE_EVERY;
use coterie_common::detection::round_trip::NEAR_MAX;
use coterie_common::health::warnings::MEMBER_LINK_SLOW;
use coterie_common::{Address, Instant, Message, Wire};

use crate::core::Seed;
use crate::core::effect::{Effect, SessionId};

/// The shortest time between two pings to a member. With the default timeouts, every third pong to it carries one.
const MEASURE_INTERVAL: Knob<Duration> = Knob::new("MEASURE_INTERVAL", Duration::from_millis(2_500));

/// The time between two pings to a member, per member of a large cluster. It limits a seed to 250 pings per second.
const MEASURE_INTERVAL_PER_MEMBER: Knob<Duration> =
    Knob::new("MEASURE_INTERVAL_PER_MEMBER", Duration::from_millis(4));

/// The round trip above which a seed warns: the supported 400 ms, and a margin. A longer failure timeout scales it.
const SLOW_ROUND_TRIP: Duration = Duration::from_millis(500);

/// The precision of the round trip in the warning. A warning is logged again whenever its text changes.
const WARNING_STEP_MS: u128 = 100;

impl Seed {
    /// Measures the round trip to the member on a session, if that is due.
    pub(super) fn poll_round_trip(&mut self, session: SessionId) {
        let Some(member) = self.sessions.member_on(session).and_then(|id| self.registry.member(id)) else {
            return;
        };
        let members = u32::try_from(self.registry.members().len()).unwrap_or(u32::MAX);
        let least = if member.wire == Wire::Json { JSON_PROBE_EVERY.get() } else { MEASURE_INTERVAL.get() };
        let interval = least.max(MEASURE_INTERVAL_PER_MEMBER.get() * members);
        if !self.cx.round_trips.poll_measurement(self.cx.now, member.id.address, interval) {
            return;
        }
        match member.wire {
            Wire::Native => {
                let message = Message::Ping { nonce: self.cx.now.as_nanos() };
                self.cx.emit(Effect::Send { to: session, message });
            }
            // The JSON protocol promises that a seed does not ping on a session.
            Wire::Json => self.voter.check_liveness(&mut self.cx, &self.registry, member),
        }
    }

    /// Takes a sample from a member's pong, whose nonce is the send time of the ping.
    pub(super) fn handle_pong(&mut self, session: SessionId, nonce: u64) {
        if let Some(member) = self.sessions.member_on(session)
            && (1..=self.cx.now.as_nanos()).contains(&nonce)
        {
            self.add_round_trip(member.address, self.cx.now.since(Instant::from_nanos(nonce)));
            self.poll_round_trip(session);
        }
    }

    /// Takes a sample from the time that a probe's connection took to open.
    pub(super) fn handle_connect_time(&mut self, address: Address, time: Option<Duration>) {
        let is_slow =
            time.is_some_and(|time| self.add_round_trip(address, time) && time > self.slow_round_trip());
        self.cx.round_trips.record_connect(address, is_slow);
    }

    /// Records a sample, unless it is long and this seed's own scheduling delay explains half of it. Returns whether it did.
    fn add_round_trip(&mut self, address: Address, time: Duration) -> bool {
        let counts = time <= NEAR_MAX.get() || time > self.voter.lateness(self.cx.now) * 2;
        if counts {
            self.cx.round_trips.add_sample(self.cx.now, address, time);
        }
        counts
    }

    fn slow_round_trip(&self) -> Duration {
        self.cx.config.timeouts().scale(SLOW_ROUND_TRIP).max(SLOW_ROUND_TRIP)
    }

    /// Probes one member whose link seems slow, and raises or clears the warning.
    pub(super) fn poll_round_trip_warning(&mut self) {
        let limit = self.slow_round_trip();
        let due = self.cx.round_trips.poll_check(self.cx.now, limit, |it| self.registry.at(it).is_some());
        if let Some(member) = due.and_then(|address| self.registry.at(address)) {
            self.voter.check_liveness(&mut self.cx, &self.registry, member);
        }
        let reason = self.cx.round_trips.slow_link().map(|(address, round_trip)| {
            let ms = (round_trip.as_millis() + WARNING_STEP_MS / 2) / WARNING_STEP_MS * WARNING_STEP_MS;
            format!(
                "the round trip to {address} is about {ms} ms; check that link for congestion, or raise \
                 --failure-timeout on all nodes"
            )
        });
        self.cx.set_warning(&MEMBER_LINK_SLOW, reason);
    }
}
