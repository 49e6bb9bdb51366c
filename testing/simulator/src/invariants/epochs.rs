//! A view's epoch is the index of the entry that produced it. A node may skip epochs but never goes back.
//!
//! An incarnation is the index of the entry that admitted the member, so incarnations rise and are never reused.

use std::collections::BTreeMap;

use coterie_common::message::SeedId;
use coterie_common::{Address, Epoch, Event, Incarnation, Instant};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Epochs {
    peers: BTreeMap<(Address, u64), Epoch>,
    seeds: BTreeMap<(SeedId, u64), (u64, Epoch)>,
    last: Incarnation,
}

impl Invariant for Epochs {
    fn name(&self) -> &'static str {
        "epochs"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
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
            Observed::SeedsRestored { entries } => {
                // Every seed process has ended, and another host may get the ID of a discarded seed.
                self.seeds.clear();
                self.last = self.last.min(Incarnation(entries - 1));
                Ok(())
            }
            _ => Ok(()),
        }
    }
}
