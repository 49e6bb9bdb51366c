//! The table of known seeds: their names, their slots and the order of preference.

use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::{PINGS_PER_LEASE, SEEDS_MAX};
use coterie_common::{Instant, Line};
use rand::seq::SliceRandom;
use rand::{Rng, RngExt};

use super::session::{SessionState, Slot};
use crate::core::config::Config;
use crate::core::context::Context;
use crate::core::effect::SeedSlot;

/// The seeds of the initial list and those added since.
#[derive(Clone, Debug)]
pub(super) struct SeedSlots {
    /// The seeds' names as listed. Seeds added later follow the initial ones.
    pub(super) names: Vec<String>,
    /// The length of the initial list, which is a prefix of `names`.
    listed: usize,
    /// The log index of the current seed list, or 0 for the initial list. It only increases within a cluster.
    since: u64,
    /// One slot per name, at the same index. At [`NAMES_MAX`], a new seed reuses the slot of a removed one.
    slots: Vec<Slot>,
    /// The order of preference. It is random, so that the peers spread over the seeds.
    ///
    /// Invariant: it lists each slot once.
    order: Vec<SeedSlot>,
    /// This peer's own session timeout.
    silence: Duration,
    /// When to move a session to a preferred seed. `None` if no such move is pending.
    moves_at: Option<Instant>,
}

/// The minimum ping interval, whatever timeout a seed announces.
const PING_INTERVAL_MIN: Knob<Duration> = Knob::new("PING_INTERVAL_MIN", Duration::from_millis(50));

/// The maximum ping interval that a seed can request. It is far above what a seed at capacity requests.
const PING_INTERVAL_MAX: Knob<Duration> = Knob::new("PING_INTERVAL_MAX", Duration::from_secs(10));

/// The range of the random delay before a peer moves a session back to a preferred seed. Without the move, a restarted
/// seed would get almost no sessions. The delay keeps the peers from moving together.
const MOVES_AFTER: Knob<(Duration, Duration)> =
    Knob::new("MOVES_AFTER", (Duration::from_secs(30), Duration::from_secs(90)));

/// How long a peer avoids a seed at capacity, if other seeds know this member. Half of it is jitter.
const FULL_FOR: Knob<Duration> = Knob::new("FULL_FOR", Duration::from_secs(60));

/// The size of the seed table: a full list, plus as many former seeds, which may know a newer list.
const NAMES_MAX: usize = 2 * SEEDS_MAX;

/// The action that is due on a session.
#[derive(Clone, Copy, Debug)]
pub(super) enum Overdue {
    /// The seed has been silent for too long, so close the session.
    Seed,
    /// Ping the seed, to show that this peer is alive.
    Peer,
}

impl SeedSlots {
    /// Creates the table of the configured seeds in a random order of preference.
    pub(super) fn new(config: &Config, silence: Duration, rng: &mut impl Rng) -> Self {
        let names = config.seeds.clone();
        let mut order: Vec<SeedSlot> = (0..names.len()).map(SeedSlot).collect();
        order.shuffle(rng);
        let listed = names.len();
        let slots = vec![Slot::new(); names.len()];
        SeedSlots { names, listed, since: 0, slots, order, silence, moves_at: None }
    }

    /// Records a seed's session timeout. Warns once per seed if it differs from this peer's.
    pub(super) fn bears(&mut self, cx: &mut Context, seed: SeedSlot, limit: Duration) {
        self.get_mut(seed).bears = limit;
        if limit != self.silence && !std::mem::replace(&mut self.get_mut(seed).has_differed, true) {
            let name = &self.names[seed.0];
            let own = self.silence;
            cx.warn(format!(
                "seed {name} has a session timeout of {limit:?}, but this peer has {own:?}; \
                 start all nodes with the same --network and --failure-timeout"
            ));
        }
    }

    /// Records the minimum ping interval that a seed requested.
    pub(super) fn wants_pings(&mut self, seed: SeedSlot, every: Duration) {
        self.get_mut(seed).ping_every = every.min(PING_INTERVAL_MAX.get());
    }

    /// Returns a seed's session timeout. It covers three ping intervals, because an idle seed only answers pings.
    fn silence(&self, slot: &Slot) -> Duration {
        self.silence.max(3 * slot.ping_every)
    }

    /// Returns the longest timeout of the open sessions, or this peer's own if none is open.
    pub(super) fn longest_silence(&self) -> Duration {
        let up = self.slots.iter().filter(|slot| matches!(slot.state, SessionState::Up { .. }));
        up.map(|slot| self.silence(slot)).max().unwrap_or(self.silence)
    }

    /// Returns the time between pings to a seed. Lease renewal overrides the interval that a busy seed requested.
    fn pings_every(&self, slot: &Slot) -> Duration {
        let usual = self.ping_interval(slot);
        if slot.lease.is_zero() { usual } else { usual.min(slot.lease / PINGS_PER_LEASE) }
    }

    /// Returns the number of connected seeds that grant leases.
    pub(super) fn leasing(&self) -> usize {
        let is_leasing =
            |slot: &&Slot| matches!(slot.state, SessionState::Up { .. }) && !slot.lease.is_zero();
        self.slots.iter().filter(is_leasing).count()
    }

    /// Returns the keep-alive interval for a seed. Three pings fit into the shorter of the two ends' timeouts.
    fn ping_interval(&self, slot: &Slot) -> Duration {
        let borne = self.silence.min(slot.bears) / 3;
        borne.max(PING_INTERVAL_MIN.get()).max(slot.ping_every)
    }

    /// Returns a seed's slot.
    pub(super) fn get(&self, seed: SeedSlot) -> &Slot {
        &self.slots[seed.0]
    }

    /// Returns a seed's slot mutably.
    pub(super) fn get_mut(&mut self, seed: SeedSlot) -> &mut Slot {
        &mut self.slots[seed.0]
    }

    /// Returns all slots mutably.
    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Slot> {
        self.slots.iter_mut()
    }

    /// Returns the current seeds.
    pub(super) fn in_use(&self) -> impl Iterator<Item = SeedSlot> + '_ {
        (0..self.slots.len()).map(SeedSlot).filter(|seed| self.get(*seed).is_in_use)
    }

    /// Returns the seeds of the initial list.
    pub(super) fn listed(&self) -> Vec<SeedSlot> {
        (0..self.listed).map(SeedSlot).collect()
    }

    /// Makes the initial list current again, because the later list came from another Raft log.
    pub(super) fn begin_anew(&mut self) {
        self.since = 0;
        for (place, slot) in self.slots.iter_mut().enumerate() {
            slot.is_in_use = place < self.listed;
        }
    }

    /// Returns the seeds whose session state matches, in order of preference.
    pub(super) fn that_are(&self, is: fn(SessionState) -> bool) -> impl Iterator<Item = SeedSlot> + '_ {
        self.order.iter().copied().filter(move |seed| is(self.get(*seed).state))
    }

    /// Extends all session timeouts by a stall of this peer.
    pub(super) fn stood_still(&mut self, now: Instant, time: Duration) {
        self.slots.iter_mut().for_each(|slot| slot.stood_still(now, time));
    }

    /// Returns whether a seed that knows this member sent a frame within two ping intervals.
    pub(super) fn is_any_heard(&self, now: Instant) -> bool {
        let is_heard = |slot: &Slot| match slot.state {
            SessionState::Up { heard, introduced: true, .. } => now < heard + 2 * self.ping_interval(slot),
            SessionState::Up { .. } | SessionState::Opening | SessionState::Down => false,
        };
        self.slots.iter().any(is_heard)
    }

    /// Adopts the seed list committed at log index `since`, and returns the sessions to close. Returns `None` if the
    /// list is invalid or not newer, because a lagging seed may send an old one.
    pub(super) fn follow(&mut self, cx: &mut Context, since: u64, seeds: &[String]) -> Option<Vec<SeedSlot>> {
        if seeds.is_empty() || seeds.len() > SEEDS_MAX {
            cx.count("session_frames_out_of_place");
            return None;
        }
        if since <= self.since {
            return None;
        }
        // Known names keep their slots and sessions.
        self.since = since;
        cx.count("seeds_changed");
        let before: Vec<SeedSlot> = self.in_use().collect();
        for name in seeds {
            if !self.names.contains(name) {
                self.add(name, seeds, &mut cx.rng);
            }
        }
        let mut left = Vec::new();
        for (place, slot) in self.slots.iter_mut().enumerate() {
            slot.is_in_use = seeds.contains(&self.names[place]);
            if !slot.is_in_use && !slot.is_down() {
                left.push(SeedSlot(place));
            }
        }
        // The first list usually equals the initial one, and then needs no log line.
        if self.in_use().collect::<Vec<_>>() != before {
            cx.log(Line::new("SEEDS").with("seeds", seeds.join(",")));
        }
        Some(left)
    }

    /// Adds a seed at a random position in the order of preference, so that not all peers try it last.
    fn add(&mut self, name: &str, seeds: &[String], rng: &mut impl Rng) {
        let is_former = |place: &usize| !seeds.contains(&self.names[*place]) && self.slots[*place].is_down();
        let is_full = self.slots.len() >= NAMES_MAX;
        if let Some(place) = (self.listed..self.slots.len()).find(|place| is_full && is_former(place)) {
            self.names[place] = name.to_owned();
            self.slots[place] = Slot::new();
            return;
        }
        let slot = SeedSlot(self.slots.len());
        self.names.push(name.to_owned());
        self.slots.push(Slot::new());
        self.order.insert(rng.random_range(0..=self.order.len()), slot);
    }

    /// Moves `seed` to the end of the order of preference. Open sessions stay open.
    pub(super) fn prefer_others(&mut self, seed: SeedSlot) {
        self.order.retain(|other| *other != seed);
        self.order.push(seed);
    }

    /// Returns whether a session with `slot` would still count towards `wanted`.
    ///
    /// Sessions with former seeds do not displace those with current seeds. Sessions with seeds that name no cluster do
    /// not count, because those seeds cannot serve a peer yet.
    fn has_room(&self, now: Instant, slot: &Slot, wanted: usize) -> bool {
        let counts = |other: &&Slot| {
            !other.is_down() && !other.is_without_cluster(now) && (other.is_in_use || !slot.is_in_use)
        };
        self.slots.iter().filter(counts).count() < wanted
    }

    /// Returns whether every current seed has failed. The peer then tries former seeds too, because its list may be
    /// stale and no listed seed may be left to correct it.
    pub(super) fn nobody_answers(&self) -> bool {
        self.in_use().all(|seed| self.get(seed).is_unanswered)
    }

    /// Returns the former seeds whose sessions are no longer needed, because a current seed answers.
    pub(super) fn former_to_leave(&self) -> Vec<SeedSlot> {
        let is_up = |seed: &SeedSlot| matches!(self.get(*seed).state, SessionState::Up { .. });
        if self.nobody_answers() {
            Vec::new()
        } else {
            let former = (0..self.slots.len()).map(SeedSlot).filter(|seed| !self.get(*seed).is_in_use);
            former.filter(is_up).collect()
        }
    }

    /// Returns whether a seed is eligible for a new session.
    fn may_open(&self, slot: &Slot) -> bool {
        slot.is_down() && (slot.is_in_use || self.nobody_answers())
    }

    /// Marks the missing sessions as opening, in order of preference, and returns their seeds. Opening sessions count
    /// towards `wanted`, so one slow seed does not make the peer dial all others.
    pub(super) fn open_missing(&mut self, now: Instant, wanted: usize) -> Vec<SeedSlot> {
        let mut opened = Vec::new();
        // Usually none is missing, so avoid the sort.
        if !self.slots.iter().any(|slot| self.may_open(slot) && self.has_room(now, slot, wanted)) {
            return opened;
        }
        // Current seeds go first. The sort is stable, so it keeps the order of preference.
        let mut order = self.order.clone();
        order.sort_by_key(|seed| !self.get(*seed).is_in_use);
        for seed in order {
            let slot = self.get(seed);
            if self.has_room(now, slot, wanted) && self.may_open(slot) && now >= slot.not_before {
                self.get_mut(seed).state = SessionState::Opening;
                opened.push(seed);
            }
        }
        opened
    }

    /// Delays the next dial of a seed at capacity. `jitter` is between 0 and 1.
    pub(super) fn is_full(&mut self, now: Instant, seed: SeedSlot, chance: f64) {
        self.get_mut(seed).not_before = now + FULL_FOR.get().mul_f64(0.5 + chance / 2.0);
    }

    // ---- rebalancing ----

    /// Returns the seeds that know this member and have named their cluster, in order of preference.
    fn of_use(&self) -> impl Iterator<Item = SeedSlot> + '_ {
        let is_known = |state| matches!(state, SessionState::Up { introduced: true, greeted: true, .. });
        self.that_are(is_known)
    }

    /// Returns an unconnected seed that this peer prefers to its least preferred session.
    fn preferred(&self, wanted: usize) -> Option<SeedSlot> {
        let (_, last) = self.of_use().enumerate().last().filter(|(place, _)| place + 1 >= wanted)?;
        let better = self.order.iter().take_while(|seed| **seed != last);
        better.copied().find(|seed| self.get(*seed).is_in_use && self.get(*seed).is_down())
    }

    /// Returns a preferred seed to connect to if rebalancing is due, and marks its session as opening.
    #[must_use]
    pub(super) fn move_due(&mut self, now: Instant, wanted: usize, rng: &mut impl Rng) -> Option<SeedSlot> {
        let Some(preferred) = self.preferred(wanted) else {
            self.moves_at = None;
            return None;
        };
        let (least, most) = MOVES_AFTER.get();
        let drawn = || now + least + (most - least).mul_f64(rng.random());
        let at = *self.moves_at.get_or_insert_with(drawn);
        if now < at || now < self.get(preferred).not_before {
            return None;
        }
        self.moves_at = None;
        self.get_mut(preferred).state = SessionState::Opening;
        Some(preferred)
    }

    /// Returns the least preferred sessions beyond `wanted`.
    pub(super) fn surplus(&self, wanted: usize) -> Vec<SeedSlot> {
        // `former_to_close` handles the former seeds.
        let introduced = self.of_use().filter(|seed| self.get(*seed).is_in_use);
        introduced.skip(wanted).collect()
    }

    /// Returns the sessions that timed out or need a ping, and records those pings as sent.
    pub(super) fn overdue(&mut self, now: Instant) -> Vec<(SeedSlot, Overdue)> {
        let mut overdue = Vec::new();
        for place in 0..self.slots.len() {
            let slot = &self.slots[place];
            let silence = self.silence(slot);
            let ping_interval = self.pings_every(slot);
            if let SessionState::Up { heard, pinged, .. } = &mut self.slots[place].state {
                if now >= *heard + silence {
                    overdue.push((SeedSlot(place), Overdue::Seed));
                } else if pinged.is_none_or(|at| now >= at + ping_interval) {
                    *pinged = Some(now);
                    overdue.push((SeedSlot(place), Overdue::Peer));
                }
            }
        }
        overdue
    }

    /// Returns when a session must next be opened, pinged or closed.
    pub(super) fn deadline(&self, now: Instant, wanted: usize) -> Instant {
        let of_slot = |slot: &Slot| match slot.state {
            SessionState::Down if self.has_room(now, slot, wanted) && self.may_open(slot) => slot.not_before,
            SessionState::Down | SessionState::Opening => Instant::NEVER,
            SessionState::Up { heard, pinged, .. } => {
                let ping = pinged.map_or(Instant::START, |at| at + self.pings_every(slot));
                (heard + self.silence(slot)).min(ping).min(slot.greets_until(now))
            }
        };
        let moves = self.moves_at.zip(self.preferred(wanted)).map(|(at, to)| at.max(self.get(to).not_before));
        self.slots.iter().map(of_slot).chain(moves).min().unwrap_or(Instant::NEVER)
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(super) fn verify(&self) {
        assert_eq!(self.names.len(), self.slots.len(), "each name must have a slot");
        assert!(
            self.names.len() <= NAMES_MAX + self.listed,
            "the seed table has grown to {} names",
            self.names.len()
        );
        let mut order = self.order.clone();
        order.sort_unstable();
        let all: Vec<SeedSlot> = (0..self.slots.len()).map(SeedSlot).collect();
        assert_eq!(order, all, "the order must list each slot once");
        assert!(self.in_use().next().is_some(), "there is no current seed: {:?}", self.names);
    }
}
