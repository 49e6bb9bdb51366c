//! The table of known seeds: their names, their slots and the order of preference.

use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::{PINGS_PER_LEASE, SEEDS_MAX};
use coterie_common::{EventLine, Instant};
use rand::seq::SliceRandom;
use rand::{Rng, RngExt};

use super::session::{SessionState, Slot};
use crate::core::Counter;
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
    session_timeout: Duration,
    /// When to move a session to a preferred seed. `None` if no such move is pending.
    rebalance_at: Option<Instant>,
}

/// The minimum ping interval, whatever timeout a seed announces.
const PING_INTERVAL_MIN: Knob<Duration> = Knob::new("PING_INTERVAL_MIN", Duration::from_millis(50));

/// The maximum ping interval that a seed can request. It is far above what a seed at capacity requests.
const PING_INTERVAL_MAX: Knob<Duration> = Knob::new("PING_INTERVAL_MAX", Duration::from_secs(10));

/// The range of the random delay before a peer moves a session back to a preferred seed. Without the move, a restarted
/// seed would get almost no sessions. The delay keeps the peers from moving together.
const REBALANCE_DELAY: Knob<(Duration, Duration)> =
    Knob::new("REBALANCE_DELAY", (Duration::from_secs(30), Duration::from_secs(90)));

/// How long a peer avoids a seed at capacity, if other seeds know this member. Half of it is jitter.
const FULL_SEED_DELAY: Knob<Duration> = Knob::new("FULL_SEED_DELAY", Duration::from_secs(60));

/// The size of the seed table: a full list, plus as many former seeds, which may know a newer list.
const NAMES_MAX: usize = 2 * SEEDS_MAX;

/// The action that is due on a session.
#[derive(Clone, Copy, Debug)]
pub(super) enum Overdue {
    /// The seed has been silent for too long, so close the session.
    Timeout,
    /// Ping the seed, to show that this peer is alive.
    Ping,
}

/// The slots that a new seed list affects.
#[derive(Debug, Default)]
pub(super) struct ListChange {
    /// The slots of removed seeds whose sessions must close.
    pub(super) to_close: Vec<SeedSlot>,
    /// The slots that now belong to another seed.
    pub(super) reused: Vec<SeedSlot>,
}

impl SeedSlots {
    /// Creates the table of the configured seeds in a random order of preference.
    pub(super) fn new(config: &Config, timeout: Duration, rng: &mut impl Rng) -> Self {
        let names = config.seeds.clone();
        let mut order: Vec<SeedSlot> = (0..names.len()).map(SeedSlot).collect();
        order.shuffle(rng);
        let listed = names.len();
        let slots = vec![Slot::new(); names.len()];
        SeedSlots { names, listed, since: 0, slots, order, session_timeout: timeout, rebalance_at: None }
    }

    /// Records a seed's session timeout. Warns once per seed if it differs from this peer's.
    pub(super) fn set_session_timeout(&mut self, cx: &mut Context, seed: SeedSlot, limit: Duration) {
        self.get_mut(seed).session_timeout = limit;
        if limit != self.session_timeout
            && !std::mem::replace(&mut self.get_mut(seed).warned_of_mismatch, true)
        {
            let name = &self.names[seed.0];
            let own = self.session_timeout;
            cx.warn(format!(
                "seed {name} has a session timeout of {limit:?}, but this peer has {own:?}; \
                 start all nodes with the same --network and --failure-timeout"
            ));
        }
    }

    /// Records the minimum ping interval that a seed requested.
    pub(super) fn set_ping_interval(&mut self, seed: SeedSlot, every: Duration) {
        self.get_mut(seed).session.min_ping_interval = every.min(PING_INTERVAL_MAX.get());
    }

    /// Returns a seed's session timeout. It covers three ping intervals, because an idle seed only answers pings.
    fn session_timeout(&self, slot: &Slot) -> Duration {
        self.session_timeout.max(3 * slot.session.min_ping_interval)
    }

    /// Returns the longest timeout of the open sessions, or this peer's own if none is open.
    pub(super) fn longest_timeout(&self) -> Duration {
        let up = self.slots.iter().filter(|slot| slot.is_up());
        up.map(|slot| self.session_timeout(slot)).max().unwrap_or(self.session_timeout)
    }

    /// Returns the time between pings to a seed. Lease renewal overrides the interval that a busy seed requested.
    fn effective_ping_interval(&self, slot: &Slot) -> Duration {
        let usual = self.ping_interval(slot);
        if slot.session.lease.is_zero() { usual } else { usual.min(slot.session.lease / PINGS_PER_LEASE) }
    }

    /// Returns the shortest lease that a current seed announced on its latest session, even if that session has ended.
    pub(super) fn lease(&self) -> Option<Duration> {
        self.slots
            .iter()
            .filter(|slot| slot.is_in_use && !slot.session.lease.is_zero())
            .map(|slot| slot.session.lease)
            .min()
    }

    /// Returns the keep-alive interval for a seed. Three pings fit into the shorter of the two ends' timeouts.
    fn ping_interval(&self, slot: &Slot) -> Duration {
        let interval = self.session_timeout.min(slot.session_timeout) / 3;
        interval.max(PING_INTERVAL_MIN.get()).max(slot.session.min_ping_interval)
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
    pub(super) fn in_use(&self) -> impl Iterator<Item = SeedSlot> + Clone {
        (0..self.slots.len()).map(SeedSlot).filter(|seed| self.get(*seed).is_in_use)
    }

    /// Returns the current and the former seeds.
    pub(super) fn all(&self) -> impl Iterator<Item = SeedSlot> + Clone {
        (0..self.slots.len()).map(SeedSlot)
    }

    /// Returns the seeds of the initial list.
    pub(super) fn listed(&self) -> impl Iterator<Item = SeedSlot> + Clone {
        (0..self.listed).map(SeedSlot)
    }

    /// Returns whether no seed of this peer's cluster has sent its list yet.
    pub(super) fn has_initial_list(&self) -> bool {
        self.since == 0
    }

    /// Makes the initial list current again, because the later list came from another Raft log.
    pub(super) fn reset_to_initial_list(&mut self) {
        self.since = 0;
        for (index, slot) in self.slots.iter_mut().enumerate() {
            slot.is_in_use = index < self.listed;
        }
    }

    /// Returns the seeds whose session state matches, in order of preference.
    pub(super) fn in_state(
        &self,
        predicate: fn(SessionState) -> bool,
    ) -> impl Iterator<Item = SeedSlot> + '_ {
        self.order.iter().copied().filter(move |seed| predicate(self.get(*seed).state))
    }

    /// Extends all session timeouts by a stall of this peer.
    pub(super) fn handle_stall(&mut self, now: Instant, time: Duration) {
        self.slots.iter_mut().for_each(|slot| slot.handle_stall(now, time));
    }

    /// Returns whether a seed that knows this member sent a frame within two ping intervals.
    pub(super) fn has_recent_frame(&self, now: Instant) -> bool {
        let is_recent = |slot: &Slot| match slot.state {
            SessionState::Up { last_frame_at, introduced: true, .. } => {
                now < last_frame_at + 2 * self.ping_interval(slot)
            }
            SessionState::Up { .. } | SessionState::Opening | SessionState::Down => false,
        };
        self.slots.iter().any(is_recent)
    }

    /// Adopts the seed list committed at log index `since`, and returns the affected slots. Returns `None` if the
    /// list is invalid or not newer, because a lagging seed may send an old one.
    pub(super) fn apply_seed_list(
        &mut self,
        cx: &mut Context,
        since: u64,
        seeds: &[String],
    ) -> Option<ListChange> {
        if seeds.is_empty() || seeds.len() > SEEDS_MAX {
            cx.count(Counter::SessionFramesOutOfPlace);
            return None;
        }
        if since <= self.since {
            return None;
        }
        // Known names keep their slots and sessions.
        self.since = since;
        cx.count(Counter::SeedsChanged);
        let before: Vec<SeedSlot> = self.in_use().collect();
        let mut change = ListChange::default();
        for name in seeds {
            if !self.names.contains(name) {
                change.reused.extend(self.add(name, seeds, &mut cx.rng));
            }
        }
        for (index, slot) in self.slots.iter_mut().enumerate() {
            slot.is_in_use = seeds.contains(&self.names[index]);
            if !slot.is_in_use && !slot.is_down() {
                change.to_close.push(SeedSlot(index));
            }
        }
        // The first list usually equals the initial one, and then needs no log line.
        if self.in_use().collect::<Vec<_>>() != before {
            cx.log(EventLine::new("SEEDS").with("seeds", seeds.join(",")));
        }
        Some(change)
    }

    /// Adds a seed at a random position in the order of preference, so that not all peers try it last. If the table
    /// is full, reuses the slot of a former seed instead, and returns that slot.
    fn add(&mut self, name: &str, seeds: &[String], rng: &mut impl Rng) -> Option<SeedSlot> {
        let is_former = |index: &usize| !seeds.contains(&self.names[*index]) && self.slots[*index].is_down();
        let is_full = self.slots.len() >= NAMES_MAX;
        if let Some(index) = (self.listed..self.slots.len()).find(|index| is_full && is_former(index)) {
            self.names[index] = name.to_owned();
            self.slots[index] = Slot::new();
            return Some(SeedSlot(index));
        }
        let slot = SeedSlot(self.slots.len());
        self.names.push(name.to_owned());
        self.slots.push(Slot::new());
        self.order.insert(rng.random_range(0..=self.order.len()), slot);
        None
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
    fn needs_session(&self, now: Instant, slot: &Slot, wanted: usize) -> bool {
        let counts = |other: &&Slot| {
            !other.is_down() && !other.is_without_cluster(now) && (other.is_in_use || !slot.is_in_use)
        };
        self.slots.iter().filter(counts).count() < wanted
    }

    /// Returns whether every current seed has failed or has no cluster. The peer then tries former seeds too, because its
    /// list may be stale and no listed seed may be left to correct it.
    fn all_unanswered(&self, now: Instant) -> bool {
        self.in_use()
            .map(|seed| self.get(seed))
            .all(|slot| slot.is_unanswered || slot.is_without_cluster(now))
    }

    /// Returns the former seeds whose sessions are no longer needed, because a current seed answers.
    pub(super) fn former_to_close(&self, now: Instant) -> Vec<SeedSlot> {
        if self.all_unanswered(now) {
            Vec::new()
        } else {
            let former = (0..self.slots.len()).map(SeedSlot).filter(|seed| !self.get(*seed).is_in_use);
            former.filter(|seed| self.get(*seed).is_up()).collect()
        }
    }

    /// Returns whether a seed is eligible for a new session.
    fn may_open(&self, now: Instant, slot: &Slot) -> bool {
        slot.is_down() && (slot.is_in_use || self.all_unanswered(now))
    }

    /// Marks the missing sessions as opening, in order of preference, and returns their seeds. Opening sessions count
    /// towards `wanted`, so one slow seed does not make the peer dial all others.
    pub(super) fn open_missing(&mut self, now: Instant, wanted: usize) -> Vec<SeedSlot> {
        let mut opened = Vec::new();
        // Current seeds go first.
        for is_in_use in [true, false] {
            for index in 0..self.order.len() {
                let seed = self.order[index];
                let slot = self.get(seed);
                let is_due = slot.is_in_use == is_in_use && now >= slot.not_before;
                if is_due && self.may_open(now, slot) && self.needs_session(now, slot, wanted) {
                    self.get_mut(seed).state = SessionState::Opening;
                    opened.push(seed);
                }
            }
        }
        opened
    }

    /// Delays the next dial of a seed at capacity. `jitter` is between 0 and 1.
    pub(super) fn handle_full(&mut self, now: Instant, seed: SeedSlot, jitter: f64) {
        self.get_mut(seed).not_before = now + FULL_SEED_DELAY.get().mul_f64(0.5 + jitter / 2.0);
    }

    // ---- rebalancing ----

    /// Returns the seeds that know this member and have named their cluster, in order of preference.
    fn usable(&self) -> impl Iterator<Item = SeedSlot> + '_ {
        let is_known = |state| matches!(state, SessionState::Up { introduced: true, identified: true, .. });
        self.in_state(is_known)
    }

    /// Returns an unconnected seed that this peer prefers to its least preferred session.
    fn preferred(&self, wanted: usize) -> Option<SeedSlot> {
        let (_, last) = self.usable().enumerate().last().filter(|(index, _)| index + 1 >= wanted)?;
        let better = self.order.iter().take_while(|seed| **seed != last);
        better.copied().find(|seed| self.get(*seed).is_in_use && self.get(*seed).is_down())
    }

    /// Returns a preferred seed to connect to if rebalancing is due, and marks its session as opening.
    #[must_use]
    pub(super) fn poll_rebalance(
        &mut self,
        now: Instant,
        wanted: usize,
        rng: &mut impl Rng,
    ) -> Option<SeedSlot> {
        let Some(preferred) = self.preferred(wanted) else {
            self.rebalance_at = None;
            return None;
        };
        let (least, most) = REBALANCE_DELAY.get();
        let sample = || now + least + (most - least).mul_f64(rng.random());
        let at = *self.rebalance_at.get_or_insert_with(sample);
        if now < at || now < self.get(preferred).not_before {
            return None;
        }
        self.rebalance_at = None;
        self.get_mut(preferred).state = SessionState::Opening;
        Some(preferred)
    }

    /// Returns the least preferred sessions beyond `wanted`.
    pub(super) fn surplus(&self, wanted: usize) -> Vec<SeedSlot> {
        // `former_to_close` handles the former seeds.
        let introduced = self.usable().filter(|seed| self.get(*seed).is_in_use);
        introduced.skip(wanted).collect()
    }

    /// Returns the sessions that timed out or need a ping, and records those pings as sent.
    pub(super) fn poll_overdue(&mut self, now: Instant) -> Vec<(SeedSlot, Overdue)> {
        let mut overdue = Vec::new();
        for index in 0..self.slots.len() {
            let slot = &self.slots[index];
            let (timeout, transfer_until) = (self.session_timeout(slot), slot.session.transfer_until);
            let ping_interval = self.effective_ping_interval(slot);
            if let SessionState::Up { last_frame_at, pinged, .. } = &mut self.slots[index].state {
                if now >= transfer_until.max(*last_frame_at + timeout) {
                    overdue.push((SeedSlot(index), Overdue::Timeout));
                } else if pinged.is_none_or(|at| now >= at + ping_interval) {
                    *pinged = Some(now);
                    overdue.push((SeedSlot(index), Overdue::Ping));
                }
            }
        }
        overdue
    }

    /// Returns when a session must next be opened, pinged or closed.
    pub(super) fn deadline(&self, now: Instant, wanted: usize) -> Instant {
        let of_slot = |slot: &Slot| match slot.state {
            SessionState::Down if self.needs_session(now, slot, wanted) && self.may_open(now, slot) => {
                slot.not_before
            }
            SessionState::Down | SessionState::Opening => Instant::NEVER,
            SessionState::Up { last_frame_at, pinged, .. } => {
                let ping = pinged.map_or(Instant::START, |at| at + self.effective_ping_interval(slot));
                slot.session
                    .transfer_until
                    .max(last_frame_at + self.session_timeout(slot))
                    .min(ping)
                    .min(slot.cluster_id_deadline(now))
            }
        };
        let moves =
            self.rebalance_at.zip(self.preferred(wanted)).map(|(at, to)| at.max(self.get(to).not_before));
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
