//! Measures a scenario: which peers were removed, in how many views, and how quickly.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::{Address, Epoch, Event, Instant};

use crate::check::observed::Observed;
use crate::model::host::Host;

/// A measurement in progress. It starts when the fault is injected.
#[derive(Debug)]
pub(crate) struct Measurement {
    from: Instant,
    faulty: BTreeSet<Address>,
    faulty_removed: BTreeSet<Address>,
    removals: usize,
    healthy_removed: usize,
    epochs: BTreeSet<Epoch>,
    sizes: BTreeSet<usize>,
    last_confirmation: Option<Instant>,
    deliveries: BTreeMap<(Address, Bytes), usize>,
}

/// The results of a scenario.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ScenarioResult {
    /// The number of peers that the fault affected.
    pub faulty: usize,
    /// The number of faulty peers that were removed.
    pub faulty_removed: usize,
    /// The number of removals of faulty peers. A peer that rejoins can be removed again.
    pub removals: usize,
    /// The number of removals of healthy peers.
    pub healthy_removed: usize,
    /// The number of distinct views that healthy peers saw.
    pub views: usize,
    /// The number of distinct cluster sizes that healthy peers saw.
    pub sizes: usize,
    /// The time from the fault to the last `DEAD_CONFIRMED` at a healthy peer.
    pub last_confirmation: Option<Duration>,
    /// The time from the fault until the overlay of the running peers was connected again.
    pub reconnected: Option<Duration>,
    /// The share of survivors that a message reached, on average.
    pub reached: Option<f64>,
}

impl Measurement {
    /// Starts a measurement at `from` for a fault that affects the peers in `faulty`.
    pub(crate) fn new(from: Instant, faulty: BTreeSet<Address>) -> Self {
        Measurement {
            from,
            faulty,
            faulty_removed: BTreeSet::new(),
            removals: 0,
            healthy_removed: 0,
            epochs: BTreeSet::new(),
            sizes: BTreeSet::new(),
            last_confirmation: None,
            deliveries: BTreeMap::new(),
        }
    }

    pub(crate) fn observe(&mut self, now: Instant, observed: &Observed<'_>) {
        match observed {
            Observed::Committed { outcome: Some(outcome), .. } => {
                for change in &outcome.changes {
                    let Event::Died(id, _) = &change.event else { continue };
                    if self.faulty.contains(&id.address) {
                        self.removals += 1;
                        self.faulty_removed.insert(id.address);
                    } else {
                        self.healthy_removed += 1;
                    }
                }
            }
            Observed::ViewChanged { peer, view, .. } if !self.faulty.contains(peer) => {
                self.epochs.insert(view.epoch);
                self.sizes.insert(view.len());
            }
            Observed::Logged { by: by @ Host::Peer(_), line }
                if line.event() == "DEAD_CONFIRMED" && !self.faulty.contains(&by.address()) =>
            {
                self.last_confirmation = Some(now);
            }
            Observed::Delivered { origin, content, .. } => {
                *self.deliveries.entry((*origin, (*content).clone())).or_insert(0) += 1;
            }
            _ => {}
        }
    }

    /// Returns the mean share of the `others` peers that each message reached.
    fn reached(&self, sent: &[(Address, Bytes)], others: usize) -> Option<f64> {
        let share = |message: &(Address, Bytes)| {
            self.deliveries.get(message).copied().unwrap_or(0) as f64 / others.max(1) as f64
        };
        (!sent.is_empty()).then(|| sent.iter().map(share).sum::<f64>() / sent.len() as f64)
    }

    /// Returns the results. `sent` lists the broadcasts of the `survivors` healthy peers, and `reconnected` is the time
    /// at which the overlay was connected again.
    pub(crate) fn finish(
        &self,
        sent: &[(Address, Bytes)],
        survivors: usize,
        reconnected: Option<Instant>,
    ) -> ScenarioResult {
        let since = |at: Instant| at.since(self.from);
        ScenarioResult {
            faulty: self.faulty.len(),
            faulty_removed: self.faulty_removed.len(),
            removals: self.removals,
            healthy_removed: self.healthy_removed,
            views: self.epochs.len(),
            sizes: self.sizes.len(),
            last_confirmation: self.last_confirmation.map(since),
            reconnected: reconnected.map(since),
            reached: self.reached(sent, survivors.saturating_sub(1)),
        }
    }
}
