//! A view's epoch is the index of the entry that produced it. A node may skip epochs but never goes back.
//!
//! An incarnation is the index of the entry that admitted the member, so incarnations rise and are never reused.
//!
//! A recovered cluster starts above every index that was committed before, even in an earlier successor.

use std::collections::BTreeMap;

use coterie_common::wire::message::SeedId;
use coterie_common::{Address, Epoch, Event, Incarnation, Instant};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Epochs {
    peers: BTreeMap<(Address, u64), Epoch>,
    seeds: BTreeMap<(SeedId, u64), (u64, Epoch)>,
    last: Incarnation,
    /// The highest index that was committed since the last restore of all seeds.
    highest: u64,
}

impl Invariant for Epochs {
    fn name(&self) -> &'static str {
        "epochs"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        if let Observed::Committed { index, .. } = observed {
            self.highest = self.highest.max(*index);
        }
        match observed {
            Observed::ViewChanged { peer, start, view, .. } => {
                let before = self.peers.insert((*peer, *start), view.epoch).unwrap_or_default();
                if before > view.epoch {
                    Err(format!("{peer} went back from epoch {before} to {}", view.epoch))
                } else {
                    Ok(())
                }
            }
            Observed::Applied { seed, start, registry } => {
                let reached = (registry.applied(), registry.epoch());
                let before = self.seeds.insert((*seed, *start), reached).unwrap_or_default();
                if before.0 > reached.0 || before.1 > reached.1 {
                    Err(format!("seed {seed} went back from {before:?} to {reached:?}"))
                } else {
                    Ok(())
                }
            }
            Observed::Committed { index, outcome: Some(outcome), .. } => {
                for change in &outcome.changes {
                    if change.epoch != Epoch(*index) {
                        return Err(format!("entry {index} produced a change with epoch {}", change.epoch));
                    }
                    let (Event::Joined(new) | Event::Replaced { new, .. }) = &change.event else { continue };
                    let given = new.id.incarnation;
                    if given != Incarnation(*index) || given <= self.last {
                        return Err(format!(
                            "entry {index} assigned incarnation {given} after incarnation {}",
                            self.last
                        ));
                    }
                    self.last = given;
                }
                Ok(())
            }
            // `restores` checks that the reset is justified.
            Observed::EpochsReset { peer, start } => {
                self.peers.remove(&(*peer, *start));
                Ok(())
            }
            Observed::Recovered if truth.registry().epoch() <= Epoch(self.highest) => Err(format!(
                "the recovered cluster starts at epoch {}, but entry {} was committed before",
                truth.registry().epoch(),
                self.highest
            )),
            Observed::SeedsRestored { entries } | Observed::EntriesLost { entries } => {
                if matches!(observed, Observed::SeedsRestored { .. }) {
                    self.highest = 0;
                }
                // Every seed process has ended, and another host may get the ID of a discarded seed.
                self.seeds.clear();
                self.last = self.last.min(Incarnation(entries.saturating_sub(1)));
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
