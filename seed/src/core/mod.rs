//! The seed's core: a deterministic state machine that takes an input with the current time and returns effects.
//!
//! ```text
//! Input --> Seed::step(now) --> [Effect]        Seed::next_deadline() --> the shell sleeps until then
//! ```
//!
//! Eight modules each own one part of the state:
//!
//! ```text
//! registry     the replicated state machine                        reads no other module
//! leadership   the current leader, connected seeds, this seed's ID
//! leader       ballots and requests in progress; reset at each election
//! voter        this seed's checks, probes, votes and lease grants
//! forwarding   requests that wait for the leader or for their entry
//! presence     soft state (sessions and links), never logged
//! monitor      what the list of problems needs; decides nothing
//! sessions     peers and observers, and what each has been sent    may read presence
//! ```
//!
//! Every module may read the registry. Only `routes` changes it, by applying committed entries. The modules return
//! their results, and `routes` passes them on. There is no event queue between modules, because it would hide the order
//! of events, which tests compare. `context` holds the state that all modules share.
//!
//! The core is a replicated state machine (Schneider, *Implementing fault-tolerant services*, 1990) with one addition:
//! the seeds vote on each join and death before the leader proposes it, and the entry contains the votes. Raft's
//! elections and replication are in `seed/src/raft`.
//!
//! The core has no clock, entropy source, sockets or `async`. Time arrives with each input, randomness comes from a
//! seeded RNG, and the core tracks its own deadlines.

pub mod ballot;
pub mod bootstrap;
mod coalesce;
pub mod config;
mod context;
mod counters;
pub mod directories;
mod effect;
pub mod entry;
mod exits;
mod forwarding;
pub mod hello;
mod leader;
mod leadership;
mod lost_services;
mod monitor;
mod presence;
mod progress;
pub mod registry;
mod request;
mod round_trips;
mod routes;
mod sessions;
mod tally;
mod token_readers;
mod voter;

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::limits::SEED_SILENCE_MAX;
use coterie_common::health::warnings::{DISK_STALLED, Warning};
use coterie_common::wire::message::{LogPosition, SeedId};
use coterie_common::{Address, Histogram, Instant, Message, Tally, Timestamp};

pub use config::{Config, Keys};
pub use counters::Counter;
pub use effect::{Commit, Effect, Input, Payload, SessionId};
pub use entry::Entry;
pub use presence::components;
pub use registry::Registry;

use context::Context;
use forwarding::Forwarding;
use leader::Leader;
use leadership::Leadership;
use presence::Presence;
use routes::{Raise, Rejoin, Startup, StateDigests};
use sessions::Sessions;
use voter::Voter;

/// The state machine of a seed.
///
/// The caller passes each input to `step`, performs the returned effects in order, and calls `step` again no later than
/// `next_deadline`.
#[derive(Clone, Debug)]
pub struct Seed {
    /// The state that every module borrows during a call.
    cx: Context,
    /// The replicated state. It changes only when an entry is applied or a snapshot is installed.
    registry: Registry,
    leadership: Leadership,
    /// The leader's work in progress. It has no open ballots or member requests unless this seed leads.
    leader: Leader,
    voter: Voter,
    forwarding: Forwarding,
    sessions: Sessions,
    presence: Presence,
    /// Whether the health check still waits for this seed to catch up and grant leases.
    startup: Startup,
    raise: Raise,
    /// Whether the view is still incomplete after a restore.
    rejoin: Rejoin,
    state_digests: StateDigests,
    lost_services: lost_services::LostServices,
    monitor: monitor::Monitor,
    token_readers: token_readers::TokenReaders,
    /// The position of the last entry on disk. Used only in the status.
    log_end: LogPosition,
    /// Whether a disk write is stalled. The other seeds then commit without this one.
    is_disk_stalled: bool,
    /// Counts of the changes that this seed has applied while catching up. Logged as one line once it has caught up.
    missed: Tally,
    /// When the periodic upkeep runs next.
    upkeep_next: Instant,
    /// When upkeep next scans all sessions and members.
    scan_next: Instant,
    /// When the next grant to a worker ends, or the lapses must be polled for another reason.
    lapses_next: Instant,
    /// The next deadline, computed at the end of the last step.
    deadline: Instant,
}

impl Seed {
    /// Creates a seed whose RNG is seeded with `seed`.
    ///
    /// `registry` comes from the last snapshot on disk, or is empty. Later log entries arrive as committed entries,
    /// like new ones.
    pub fn new(config: Config, registry: Registry, seed: [u8; 32]) -> Self {
        let cx = Context::new(config, seed);
        Seed {
            leadership: Leadership::new(&cx.config, &registry),
            leader: Leader::default(),
            voter: Voter::default(),
            forwarding: Forwarding::starting_after(cx.config.requests_from),
            sessions: Sessions::new(&registry),
            presence: Presence::default(),
            startup: Startup::WithoutQuorum,
            raise: Raise::default(),
            rejoin: Rejoin::Undecided,
            state_digests: StateDigests::default(),
            lost_services: lost_services::LostServices::default(),
            monitor: monitor::Monitor::default(),
            token_readers: token_readers::TokenReaders::default(),
            log_end: LogPosition::default(),
            is_disk_stalled: false,
            missed: Tally::default(),
            upkeep_next: Instant::START,
            scan_next: Instant::START,
            lapses_next: Instant::START,
            deadline: Instant::START,
            registry,
            cx,
        }
    }

    /// Processes one input at `now` and returns the effects to perform, in order.
    ///
    /// # Panics
    /// If time goes backwards or an invariant is violated. Remote input cannot cause either.
    pub fn step(&mut self, now: Instant, input: Input) -> Vec<Effect> {
        // A deadline that had already passed when the last step set it counts from that step.
        let expected_at = self.deadline.max(self.cx.now);
        self.cx.begin(now);
        if let Some(late) = self.voter.handle_wake(&mut self.cx, expected_at) {
            self.sessions.silence().discount_stall(now, late);
            self.leadership.discount_stall(now, late);
            self.leader.deaths.record_stall(now, late);
        }
        // Upkeep runs before the ballots are polled, because it may open some. The deadline is computed last.
        let is_ping =
            matches!(&input, Input::Session { message: Message::Ping { .. } | Message::Pong { .. }, .. });
        self.handle_input(input);
        if is_ping && now < self.deadline {
            // A ping decides nothing. Skip the polling, because there may be thousands of sessions and open ballots.
            return self.cx.take_effects(self.raise.is_elected);
        }
        self.leadership.poll_raft_election(&mut self.cx);
        self.poll_upkeep();
        self.poll_lapses();
        self.poll_registrations();
        self.poll_deaths();
        self.poll_reachability();
        self.poll_admissions();
        self.sessions.poll_push(&mut self.cx, &self.registry, &self.presence);
        let requests_deadline = self.leader.deadline().min(self.forwarding.deadline());
        let own_deadline = self.upkeep_next.min(self.lapses_next).min(self.leadership.election_at());
        self.deadline = requests_deadline.min(self.sessions.push_deadline()).min(own_deadline);
        self.cx.take_effects(self.raise.is_elected)
    }

    /// Returns the time by which [`step`](Self::step) should be called again. A later call is safe: it only delays the
    /// work that is due.
    pub fn next_deadline(&self) -> Instant {
        self.deadline
    }

    /// Checks the invariants of every module. The simulator calls this after every step.
    ///
    /// # Panics
    /// If an invariant is violated.
    pub fn verify(&self) {
        self.registry.verify();
        self.leadership.verify();
        self.leader.verify(&self.registry, self.leadership.leads());
        self.voter.verify(&self.registry);
        self.forwarding.verify(self.registry.applied());
        self.presence.verify();
        self.sessions.verify(&self.registry, self.leadership.cluster());
        let logged = self.registry.cluster();
        let known = self.leadership.cluster();
        assert!(
            logged.is_none() || logged == known,
            "the log's cluster {logged:?} differs from the seed's {known:?}"
        );
    }

    // ---- queries ----

    /// Returns this seed's ID: its rank in the seed list, or the ID that the cluster assigned to it.
    pub fn id(&self) -> SeedId {
        self.leadership.me()
    }

    /// Returns the ID of this seed's data directory.
    pub fn directory_id(&self) -> u64 {
        self.cx.config.directory_id
    }

    /// Returns the replicated state.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// Returns the last known leader, which may have lost leadership since.
    pub fn leader(&self) -> Option<SeedId> {
        self.leadership.leader()
    }

    /// Returns the counters by name. They restart at zero with each run.
    pub fn counters(&self) -> &BTreeMap<&'static str, u64> {
        &self.cx.counters
    }

    /// Stores a histogram that was measured outside the core since the start, replacing its previous value.
    pub fn note_measured(&mut self, name: &'static str, times: Histogram) {
        self.cx.measured.insert(name, times);
    }

    /// Returns the duration histograms by name, measured since the start.
    pub fn measured(&self) -> &BTreeMap<&'static str, Histogram> {
        &self.cx.measured
    }

    /// Returns the number of open death ballots, including those that wait for a retry. Zero on a follower.
    pub fn open_deaths(&self) -> usize {
        self.leader.deaths.len()
    }

    /// Returns whether this seed is ready: it knows of a working quorum, can probe (and so vote), and can write to disk
    /// (and so acknowledge entries).
    pub fn is_ready(&self) -> bool {
        self.leadership.is_ready(self.cx.now, &self.registry)
            && !self.voter.cannot_probe(self.cx.now)
            && !self.is_disk_stalled
    }

    /// Returns the listen address.
    pub fn address(&self) -> Address {
        self.cx.config.address
    }

    /// Returns the time of the last step.
    pub fn now(&self) -> Instant {
        self.cx.now
    }

    /// Records that the system clock showed `time` at `at`. Timestamps and the expiry of tokens and bars follow it.
    pub fn note_system_time(&mut self, at: Instant, time: Timestamp) {
        self.cx.set_system_time(at, time);
    }

    /// Records the position of the last entry on disk, for the status.
    pub fn note_log_end(&mut self, last: LogPosition) {
        self.log_end = last;
    }

    /// Records how long a disk write has been stalled, or `None` if none is stalled.
    pub fn note_disk(&mut self, stalled_for: Option<Duration>) {
        self.is_disk_stalled = stalled_for.is_some();
        self.cx.set_warning(
            &DISK_STALLED,
            stalled_for.map(|time| format!("a write has been stalled for {:.1} s", time.as_secs_f64())),
        );
    }

    /// Records how long no majority has acknowledged this seed's leadership, or `None` if it needs no acknowledgement.
    pub fn note_unacknowledged(&mut self, time: Option<Duration>) {
        let limit = self.cx.config.timeouts().scale(SEED_SILENCE_MAX.get()).max(SEED_SILENCE_MAX.get());
        self.leadership.set_unacknowledged(time.is_some_and(|time| time >= limit));
    }

    /// Returns whether this seed gets the requests and the votes of a quorum. A leader that does not should give way.
    pub fn reaches_quorum(&self) -> bool {
        self.leadership.reaches_quorum(&self.cx, &self.registry)
    }

    /// Records why the log cannot commit, or that it can. A seed whose log cannot commit is not ready.
    pub fn set_commit_stall(&mut self, reason: Option<String>) {
        self.leadership.set_commit_stall(reason);
    }

    /// Raises a health warning on behalf of the shell with the given detail, or clears it if the detail is `None`.
    pub fn set_warning(&mut self, warning: impl Into<Warning>, detail: Option<String>) {
        self.cx.set_warning(warning, detail);
    }

    /// Increments a counter on behalf of the shell. The status lists it with the core's counters.
    pub fn count(&mut self, counter: Counter) {
        self.cx.count(counter);
    }

    /// Adds `amount` to a counter on behalf of the shell.
    pub fn count_many(&mut self, counter: Counter, amount: usize) {
        *self.cx.counters.entry(counter.name()).or_insert(0) += amount as u64;
    }
}
