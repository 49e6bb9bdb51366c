//! No two nodes ever have different views at the same epoch. One entry of one log, committed by a majority of the
//! seeds, decides every join, leave and death.
//!
//! The ground truth applies each entry when it is committed. A peer's view must equal the ground truth at that epoch,
//! and a seed's registry must equal it at that index.

use std::collections::BTreeMap;

use coterie_common::wire::message::SeedId;
use coterie_common::{Address, Epoch, Instant, View};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::{Truth, member_version};

/// The number of views that each state check compares in full. Otherwise only the changed addresses are compared.
const VIEWS_PER_CHECK: usize = 4;

/// A registry with at most this many members is compared after every entry.
const SMALL_REGISTRY_MAX: usize = 100;

#[derive(Default)]
pub(super) struct Agreement {
    /// The index of the last peer whose view was compared in full.
    next: usize,
    seeds: BTreeMap<SeedId, Epoch>,
}

fn compare(
    view: &View,
    truth: &Truth,
    addresses: impl Iterator<Item = Address>,
    peer: Address,
) -> Result<(), String> {
    let epoch = view.epoch;
    for address in addresses {
        let seen = view.at(address).map(member_version);
        let expected = truth.version_at(epoch, address);
        if seen != expected {
            return Err(format!(
                "at epoch {epoch}, {peer} sees {seen:?} at {address}, but the log has {expected:?}"
            ));
        }
    }
    match (view.len(), truth.size(epoch)) {
        (seen, expected) if seen == expected => Ok(()),
        (seen, expected) => {
            Err(format!("at epoch {epoch}, {peer} sees {seen} members, but the log has {expected}"))
        }
    }
}

impl Invariant for Agreement {
    fn name(&self) -> &'static str {
        "agreement"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::ViewChanged { peer, from, view, .. }
                if !view.is_empty() && !truth.may_be_stale(*peer) =>
            {
                if !truth.is_epoch(view.epoch) {
                    return Err(format!(
                        "{peer} has a view of epoch {}, which no log entry produced",
                        view.epoch
                    ));
                }
                compare(view, truth, truth.changed(*from, view.epoch), *peer)
            }
            Observed::Applied { seed, registry, .. } => {
                // Comparing large registries after every entry would dominate the run time.
                let is_new_epoch = self.seeds.insert(*seed, registry.epoch()) != Some(registry.epoch());
                let is_compared = is_new_epoch || registry.members().len() <= SMALL_REGISTRY_MAX;
                let differs =
                    || registry.applied() == truth.registry().applied() && *registry != truth.registry();
                if is_compared && !registry.voter_sets().is_empty() && differs() {
                    Err(format!(
                        "seed {seed} built a different registry from the log up to entry {}",
                        registry.applied()
                    ))
                } else {
                    Ok(())
                }
            }
            _ => Ok(()),
        }
    }

    fn check_state(&mut self, _now: Instant, processes: &Processes<'_>, truth: &Truth) -> Result<(), String> {
        for _ in 0..VIEWS_PER_CHECK.min(processes.peers.len()) {
            self.next = (self.next + 1) % processes.peers.len();
            let (address, core) = processes.peers[self.next];
            let Some(view) = core.map(coterie_peer::core::Peer::view).filter(|view| !view.is_empty()) else {
                continue;
            };
            if !truth.may_be_stale(address) {
                compare(view, truth, view.members().map(|m| m.id.address), address)?;
            }
        }
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        let truth = truth.registry();
        let (seed, core) = processes.seeds.iter().find(|(_, core)| core.registry() != truth)?;
        let has = core.registry().applied();
        let all = truth.applied();
        Some(format!(
            "seed {seed} has applied {has} of {all} entries, and its registry differs from the log's"
        ))
    }
}
