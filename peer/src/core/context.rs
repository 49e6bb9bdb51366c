//! The state that every module of the peer needs during a step.
//!
//! The peer owns one `Context` and lends it to each module in turn. Modules never store it. Effects accumulate in the
//! context until the step ends, as messages do in etcd's raft before `Ready` takes them. This avoids an effects
//! parameter in every signature.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::GUARANTEED_CANDIDATES;
use coterie_common::health::warnings::Warning;
use coterie_common::wire::message::CloseReason;
use coterie_common::{
    Address, ConfirmedDeaths, EventLine, Histogram, Instant, MemberId, Message, SecretKey, SeededRng,
    Timestamp, Version, WallClock, Warnings,
};
use rand::RngExt;

use crate::core::Counter;
use crate::core::config::Config;
use crate::core::effect::{ConnectionId, Effect};

/// The time, configuration, RNG, metrics and pending effects of a step.
#[derive(Clone, Debug)]
pub(crate) struct Context {
    /// The time of the current step or, between steps, of the last one.
    pub(crate) now: Instant,
    /// This peer's listening address.
    pub(crate) me: Address,
    /// The configuration. It never changes.
    pub(crate) config: Config,
    /// The highest cluster version that a connected seed has stated, as far as this peer supports it.
    pub(crate) cluster_version: Option<Version>,
    /// The only source of randomness, so one RNG seed determines a run.
    pub(crate) rng: SeededRng,
    /// Event counters, ordered by name for stable output.
    pub(crate) counters: BTreeMap<&'static str, u64>,
    /// Latency histograms by name. No decision depends on them.
    pub(crate) histograms: BTreeMap<&'static str, Histogram>,
    /// The health warnings. No decision depends on them.
    pub(crate) warnings: Warnings,
    /// The times at which this peer learned of recent deaths, for diagnostics.
    pub(crate) confirmed_deaths: ConfirmedDeaths,
    /// The system clock, for timestamps. No decision depends on it.
    pub(crate) wall_clock: WallClock,
    /// The pending effects, in order.
    effects: Vec<Effect>,
}

impl Context {
    /// Creates the context of a peer that has not started.
    pub(crate) fn new(me: Address, config: Config, rng_seed: [u8; 32]) -> Self {
        Context {
            now: Instant::START,
            me,
            wall_clock: WallClock::new(config.started),
            config,
            cluster_version: None,
            rng: SeededRng::new(rng_seed),
            counters: BTreeMap::new(),
            histograms: BTreeMap::new(),
            warnings: Warnings::default(),
            confirmed_deaths: ConfirmedDeaths::default(),
            effects: Vec::new(),
        }
    }

    /// Returns whether the cluster is known to be at version 9 or later.
    pub(crate) fn is_ninth(&self) -> bool {
        self.cluster_version >= Some(Version::NINTH)
    }

    /// Returns how many campaigns or candidacies an update may list, if version 9 allows `most`.
    pub(crate) fn listed_candidates(&self, most: usize) -> usize {
        if self.is_ninth() { most } else { GUARANTEED_CANDIDATES }
    }

    /// Returns how many the application may start. Before a seed has stated the version, that is `most`.
    pub(crate) fn accepted_candidates(&self, most: usize) -> usize {
        self.cluster_version.map_or(most, |_| self.listed_candidates(most))
    }

    /// Starts a step at `now`.
    ///
    /// # Panics
    /// Panics if time went backwards or the previous step's effects were not taken. Both are bugs in the caller.
    pub(crate) fn begin_step(&mut self, now: Instant) {
        assert!(now >= self.now, "time went backwards from {:?} to {now:?}", self.now);
        assert!(self.effects.is_empty(), "{} effects of the last step were not taken", self.effects.len());
        self.now = now;
    }

    /// Removes and returns the effects of this step.
    pub(crate) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Queues an effect. The shell performs effects in order after the step.
    pub(crate) fn emit(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Writes a line to the event log.
    pub(crate) fn log(&mut self, line: EventLine) {
        self.emit(Effect::Log(line));
    }

    /// Sends a message on a connection, without a delivery guarantee. If the connection fails, the shell reports its
    /// end.
    pub(crate) fn send(&mut self, to: ConnectionId, message: Message) {
        self.emit(Effect::Send { to, message });
    }

    /// Sends `reason` and closes the connection. Without the reason, the other end would suspect this peer.
    pub(crate) fn close(&mut self, connection: ConnectionId, reason: CloseReason) {
        self.send(connection, Message::Close(reason));
        self.emit(Effect::Close(connection));
    }

    /// Warns the operator of something that they should know or can fix. Use a counter for routine events.
    pub(crate) fn warn(&mut self, text: String) {
        self.emit(Effect::Warn(text));
    }

    /// Sets or clears a health warning. The operator is warned once it persists, and again when it clears.
    pub(crate) fn set_warning(&mut self, warning: impl Into<Warning>, detail: Option<String>) {
        self.warnings.set(self.now, warning, detail);
    }

    /// Emits the health warnings that are due.
    pub(crate) fn emit_warnings(&mut self) {
        for text in self.warnings.poll_messages(self.now) {
            self.warn(text);
        }
    }

    /// Records the time at which this peer learned of a death.
    pub(crate) fn record_death(&mut self, dead: MemberId) {
        self.confirmed_deaths.record(dead, self.wall_time(self.now));
    }

    /// Increments a counter.
    pub(crate) fn count(&mut self, counter: Counter) {
        self.count_many(counter, 1);
    }

    /// Adds `amount` to a counter.
    pub(crate) fn count_many(&mut self, counter: Counter, amount: u64) {
        let count = self.counters.entry(counter.name()).or_insert(0);
        *count = count.saturating_add(amount);
    }

    /// Records a duration in a histogram.
    pub(crate) fn measure(&mut self, name: &'static str, took: Duration) {
        self.histograms.entry(name).or_default().record(took);
    }

    /// Generates the key for a new run ID.
    pub(crate) fn generate_key(&mut self) -> SecretKey {
        SecretKey::derive(self.rng.random())
    }

    /// Converts `at` to wall-clock time, for display.
    pub(crate) fn wall_time(&self, at: Instant) -> Timestamp {
        self.wall_clock.time_of(at)
    }
}
