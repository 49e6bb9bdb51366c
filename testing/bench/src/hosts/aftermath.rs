//! Measures the effects of one fault from the nodes' event logs and the tag updates of the canary, a member that keeps
//! changing its tags.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::logs;
use coterie_common::{Address, Timestamp};
use coterie_local_cluster::LogEvent;

use super::canary::CanaryUpdate;

/// The latency above which a tag update counts as delayed. It normally reaches every node within a few milliseconds.
const DELAY_THRESHOLD: Duration = Duration::from_millis(100);

/// The events by which a node shows that it has noticed a problem.
const PROBLEM_EVENTS: [&str; 7] =
    ["SUSPICION", "LINK_DOWN", "INACTIVE", "DECLARED_DEAD", "SEED_LOST", "QUORUM_LOST", "SHUTTING_DOWN"];

/// The observations after one fault. All durations are measured from the fault.
pub(super) struct Aftermath {
    began: Timestamp,
    victim: usize,
    address: Address,
    /// For each node but the victim, the epochs that it logged and when.
    epochs: BTreeMap<usize, Vec<(u64, Duration)>>,
    updates: Vec<CanaryUpdate>,
    /// For each node but the victim, when it logged the victim's removal.
    removals: BTreeMap<usize, Duration>,
    /// The first occurrence of each problem event in the victim's log.
    victim_events: Vec<(String, Duration)>,
}

impl Aftermath {
    /// Starts observing a fault that hit `victim`, one of `hosts` hosts, at `began`.
    pub(super) fn new(began: Timestamp, victim: usize, address: Address, hosts: usize) -> Self {
        let epochs = (0..hosts).filter(|index| *index != victim).map(|index| (index, Vec::new())).collect();
        let updates = Vec::new();
        let removals = BTreeMap::new();
        let victim_events = Vec::new();
        Aftermath { began, victim, address, epochs, updates, removals, victim_events }
    }

    /// Returns the time from the fault to `moment`.
    pub(super) fn since_fault(&self, moment: Timestamp) -> Duration {
        moment.since(self.began)
    }

    pub(super) fn record_updates(&mut self, updates: Vec<CanaryUpdate>) {
        self.updates.extend(updates);
    }

    /// Records an event that node `index` logged.
    pub(super) fn record_event(&mut self, index: usize, event: &LogEvent) {
        let when = event.after(self.began);
        if index == self.victim {
            let is_first = !when.is_zero() && self.victim_events.iter().all(|(name, _)| *name != event.event);
            if is_first && PROBLEM_EVENTS.contains(&event.event.as_str()) {
                self.victim_events.push((event.event.clone(), when));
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

    /// Returns when the last node but the victim applied the update, or `None` if one has not yet.
    fn known_after(&self, update: &CanaryUpdate) -> Option<Duration> {
        let known = |epochs: &Vec<(u64, Duration)>| {
            epochs.iter().find(|(epoch, _)| *epoch >= update.epoch.0).map(|(_, when)| *when)
        };
        self.epochs.values().map(known).try_fold(Duration::ZERO, |last, when| Some(last.max(when?)))
    }

    /// Returns whether an update requested at least `time` after the fault has reached every node but the victim. All
    /// earlier updates then have too.
    pub(super) fn covers(&self, time: Duration) -> bool {
        self.updates
            .iter()
            .any(|update| update.requested.since(self.began) >= time && self.known_after(update).is_some())
    }

    /// Returns when the fault stopped delaying updates. If it delayed none, returns the latency of the slowest.
    pub(super) fn recovery_time(&self) -> Duration {
        let mut delayed_until = Duration::ZERO;
        let mut slowest = Duration::ZERO;
        for update in &self.updates {
            let requested = update.requested.since(self.began);
            let Some(known) = self.known_after(update) else { continue };
            let time = known.saturating_sub(requested);
            // A delay that starts much later is not caused by the fault.
            if time > DELAY_THRESHOLD && requested <= delayed_until + DELAY_THRESHOLD {
                delayed_until = known;
            }
            slowest = slowest.max(time);
        }
        delayed_until.max(slowest)
    }

    /// Returns when the last node logged the victim's removal, or `None` if none did.
    pub(super) fn removed_after(&self) -> Option<Duration> {
        self.removals.values().max().copied()
    }

    /// Returns the problem events that the victim logged, with their times.
    pub(super) fn victim_events(&self) -> &[(String, Duration)] {
        &self.victim_events
    }
}
