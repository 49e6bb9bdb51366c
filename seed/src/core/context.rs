//! The state that all modules of the core share: the time, the configuration, the RNG, the metrics and the effects.
//!
//! The seed owns the context and lends it to one module at a time. A context that borrowed from the seed could not
//! coexist with the mutable borrow of a module. Effects accumulate here until the step ends, as messages do in etcd's
//! raft until `Ready` takes them.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::{BALLOT_TIME_MAX, EVIDENCE_AGE_MAX};
use coterie_common::health::warnings::Warning;
use coterie_common::wire::message::{MeshMessage, SeedId};
use coterie_common::{
    Address, ConfirmedDeaths, EventLine, Histogram, Instant, SeededRng, Timestamp, WallClock, Warnings,
};

use crate::core::Counter;
use crate::core::config::Config;
use crate::core::effect::Effect;
use crate::core::entry::{Body, Entry};
use crate::core::exits::Exits;
use crate::core::request::{Actors, RequestId};
use crate::core::round_trips::RoundTrips;

/// The shared state that each module borrows during a step.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    /// The time of the current step, or of the last one between steps. It is constant during a step.
    pub(crate) now: Instant,
    /// The configuration. It never changes.
    pub(crate) config: Config,
    /// The only source of randomness, so that one RNG seed determines a run.
    pub(crate) rng: SeededRng,
    /// Counters, by name. No decision uses them.
    pub(crate) counters: BTreeMap<&'static str, u64>,
    /// Measured durations, by name. No decision uses them.
    pub(crate) measured: BTreeMap<&'static str, Histogram>,
    /// The current health warnings. No decision uses them.
    pub(crate) warnings: Warnings,
    /// When this seed learned of each recent death. Informational only.
    pub(crate) confirmed: ConfirmedDeaths,
    /// The origins of recent requests of operators. Informational only.
    pub(crate) actors: Actors,
    /// The measured round trips, which extend the configured timeouts. Only `routes` changes them.
    pub(crate) round_trips: RoundTrips,
    /// The proved exits, which end the wait for a lease. Only `routes` changes them.
    pub(crate) exits: Exits,
    /// The reported bequests, which end no wait until the log has them.
    pub(crate) bequests: Exits,
    wall_clock: WallClock,
    /// The effects of the current step, in order.
    effects: Vec<Effect>,
}

impl Context {
    /// Creates the context for a seed that has not taken a step.
    pub(crate) fn new(config: Config, seed: [u8; 32]) -> Self {
        Context {
            now: Instant::START,
            wall_clock: WallClock::new(config.started),
            config,
            rng: SeededRng::new(seed),
            counters: BTreeMap::new(),
            measured: BTreeMap::new(),
            warnings: Warnings::default(),
            confirmed: ConfirmedDeaths::default(),
            actors: Actors::default(),
            round_trips: RoundTrips::default(),
            exits: Exits::default(),
            bequests: Exits::default(),
            effects: Vec::new(),
        }
    }

    /// Starts a step at `now`.
    ///
    /// # Panics
    /// If time has gone backwards, or if the effects of the last step were not taken.
    pub(crate) fn begin(&mut self, now: Instant) {
        assert!(now >= self.now, "time went backwards from {:?} to {now:?}", self.now);
        assert!(self.effects.is_empty(), "{} effects of the last step were not taken", self.effects.len());
        self.now = now;
    }

    /// Ends the step and returns its effects. `leads` says whether this seed is the leader.
    ///
    /// # Panics
    /// If a seed that does not lead proposes an entry or a voter change. Only the leader's registry is known to contain
    /// every committed entry.
    pub(crate) fn take_effects(&mut self, leads: bool) -> Vec<Effect> {
        let proposes = |effect: &&Effect| matches!(effect, Effect::Propose(_) | Effect::ChangeVoters(_));
        let proposed = self.effects.iter().find(proposes);
        assert!(leads || proposed.is_none(), "a non-leader emitted {proposed:?}");
        std::mem::take(&mut self.effects)
    }

    /// Returns the duration of a ballot about the member or joiner at `address`.
    pub(crate) fn ballot_time(&self, address: Address) -> Duration {
        self.extended_for(address, BALLOT_TIME_MAX.get())
    }

    /// Returns the age at which a finding about the member at `address` expires.
    pub(crate) fn evidence_age_max(&self, address: Address) -> Duration {
        self.extended_for(address, EVIDENCE_AGE_MAX.get())
    }

    fn extended_for(&self, address: Address, time: Duration) -> Duration {
        let timeouts = self.config.timeouts();
        timeouts.scale(time) + timeouts.extension(self.round_trips.to(address).unwrap_or_default())
    }

    /// Queues an effect.
    pub(crate) fn emit(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Writes a line to the event log.
    pub(crate) fn log(&mut self, line: EventLine) {
        self.emit(Effect::Log(line));
    }

    /// Sends a message to another seed. The message is lost if that seed is not connected, so `forwarding` retries
    /// requests, and both ends of a ballot resend after a reconnect.
    pub(crate) fn send_to_seed(&mut self, to: SeedId, message: MeshMessage) {
        self.emit(Effect::ToSeed { to, message });
    }

    /// Proposes an entry to the Raft log. The outcome arrives later, as a commit or as a failed proposal.
    pub(crate) fn propose(&mut self, body: Body) {
        let exits = self.exits.witnesses_in(&body);
        self.propose_entry(Entry::new(body).with_exits(&exits));
    }

    /// Proposes the entry of an operator's `request`, directly after one that names its origin.
    pub(crate) fn propose_for(&mut self, request: RequestId, body: Body) {
        if let Some(actor) = self.actors.get(request).cloned() {
            self.propose(Body::Actor(Box::new(actor)));
        }
        self.propose(body);
    }

    /// Like [`propose`](Self::propose), for an entry whose version does not follow from its command.
    pub(crate) fn propose_entry(&mut self, entry: Entry) {
        self.emit(Effect::Propose(entry.with_timestamp(self.system_time())));
    }

    /// Raises a health warning with the given detail, or clears it if the detail is `None`. The warning is printed once
    /// it has persisted, and again when it clears.
    pub(crate) fn set_warning(&mut self, warning: impl Into<Warning>, detail: Option<String>) {
        self.warnings.set(self.now, warning, detail);
    }

    /// Emits the health warnings that are due.
    pub(crate) fn emit_warnings(&mut self) {
        for text in self.warnings.poll_messages(self.now) {
            self.emit(Effect::Warn(text));
        }
    }

    /// Increments a counter.
    pub(crate) fn count(&mut self, counter: Counter) {
        *self.counters.entry(counter.name()).or_insert(0) += 1;
    }

    /// Records a duration in a histogram.
    pub(crate) fn measure(&mut self, name: &'static str, took: Duration) {
        self.measured.entry(name).or_default().record(took);
    }

    /// Records that the system clock showed `time` at `at`.
    pub(crate) fn set_system_time(&mut self, at: Instant, time: Timestamp) {
        self.wall_clock.record(at, time);
    }

    /// Returns the current time by the system clock, which may jump. It decides when tokens and bars expire.
    pub(crate) fn system_time(&self) -> Timestamp {
        self.wall_time(self.now)
    }

    /// Converts an instant to the time of the system clock, for records.
    pub(crate) fn wall_time(&self, at: Instant) -> Timestamp {
        self.wall_clock.time_of(at)
    }

    /// Returns a timestamp that orders this seed's reports. It counts from the process start, so it does not go back
    /// when the system clock is set.
    pub(crate) fn report_time(&self) -> Timestamp {
        self.config.started.after(self.now.since(Instant::START))
    }
}
