//! What the logs and a canary tell after a fault.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_bench::logs;
use coterie_common::{Address, Timestamp};
use coterie_local_cluster::LogEvent;

use crate::canary::CanaryWish;

/// What the canary wishes is known to all within some milliseconds; what takes longer was held up.
const HELD_UP: Duration = Duration::from_millis(100);

/// What a node logs when something is wrong with it, or seems to be with the others.
const TROUBLES: [&str; 7] =
    ["SUSPICION", "LINK_DOWN", "INACTIVE", "DECLARED_DEAD", "SEED_LOST", "QUORUM_LOST", "SHUTTING_DOWN"];

/// All times are counted from the fault.
pub(super) struct Aftermath {
    began: Timestamp,
    victim: usize,
    address: Address,
    /// Each epoch that each other node has told of.
    epochs: BTreeMap<usize, Vec<(u64, Duration)>>,
    wishes: Vec<CanaryWish>,
    /// When each other node knew that the victim is no member any more.
    removals: BTreeMap<usize, Duration>,
    /// Each trouble that the victim told of, when it did first.
    knew: Vec<(String, Duration)>,
}

impl Aftermath {
    /// Of what happens to `victim` from `began` on, one of so many hosts.
    pub(super) fn new(began: Timestamp, (victim, address): (usize, Address), hosts: usize) -> Self {
        let epochs = (0..hosts).filter(|index| *index != victim).map(|index| (index, Vec::new())).collect();
        let wishes = Vec::new();
        let removals = BTreeMap::new();
        let knew = Vec::new();
        Aftermath { began, victim, address, epochs, wishes, removals, knew }
    }

    /// How long after the fault that was.
    pub(super) fn time(&self, moment: Timestamp) -> Duration {
        moment.since(self.began)
    }

    pub(super) fn wished(&mut self, wishes: Vec<CanaryWish>) {
        self.wishes.extend(wishes);
    }

    /// An event that a node has logged.
    pub(super) fn take(&mut self, index: usize, event: &LogEvent) {
        let when = event.after(self.began);
        if index == self.victim {
            let is_news = !when.is_zero() && self.knew.iter().all(|(name, _)| *name != event.event);
            if is_news && TROUBLES.contains(&event.event.as_str()) {
                self.knew.push((event.event.clone(), when));
            }
            return;
        }
        if let (Some(epochs), Some(epoch)) = (self.epochs.get_mut(&index), event.number("epoch")) {
            epochs.push((epoch, when));
        }
        if logs::confirms(event, self.address) {
            self.removals.insert(index, when);
        }
    }

    /// When all others knew of it.
    fn known_after(&self, wish: &CanaryWish) -> Option<Duration> {
        let known = |epochs: &Vec<(u64, Duration)>| {
            epochs.iter().find(|(epoch, _)| *epoch >= wish.epoch.0).map(|(_, when)| *when)
        };
        self.epochs.values().map(known).try_fold(Duration::ZERO, |last, when| Some(last.max(when?)))
    }

    /// Whether what was wished so long after the fault is known to all, and so all that was wished before.
    pub(super) fn covers(&self, time: Duration) -> bool {
        self.wishes
            .iter()
            .any(|wish| wish.asked.since(self.began) >= time && self.known_after(wish).is_some())
    }

    /// Since when nothing was held up any more that was wished. Where nothing was, how long the slowest took.
    pub(super) fn works_after(&self) -> Duration {
        let mut held_until = Duration::ZERO;
        let mut slowest = Duration::ZERO;
        for wish in &self.wishes {
            let asked = wish.asked.since(self.began);
            let Some(known) = self.known_after(wish) else { continue };
            let time = known.saturating_sub(asked);
            // What is held up much later is another matter.
            if time > HELD_UP && asked <= held_until + HELD_UP {
                held_until = known;
            }
            slowest = slowest.max(time);
        }
        held_until.max(slowest)
    }

    /// When the last of the others knew that the victim is no member any more; none, if it still is one.
    pub(super) fn removed_after(&self) -> Option<Duration> {
        self.removals.values().max().copied()
    }

    /// What the victim knew, and when.
    pub(super) fn knew(&self) -> &[(String, Duration)] {
        &self.knew
    }
}
