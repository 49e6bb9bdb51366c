//! After all seeds are restored from an older copy, every running peer ends up with the seeds' view. A peer resets its
//! epochs only if it has seen a discarded history, and rejoins only if it was removed.
//!
//! So a lagging seed or a failed read never causes a reset, and no reset happens in a run without a restore.

use std::collections::BTreeSet;

use coterie_common::{Address, Incarnation, Instant, MemberId};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Restores {
    /// The peers that had a view, leaders or a shard table outside the present history since their last reset.
    diverged: BTreeSet<Address>,
}

impl Invariant for Restores {
    fn name(&self) -> &'static str {
        "restores"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Started { host } => drop(self.diverged.remove(&host.address())),
            Observed::ViewChanged { peer, view, .. } | Observed::SurvivedRestore { peer, view }
                if truth.may_be_stale(*peer) && !truth.has_view(view) =>
            {
                self.diverged.insert(*peer);
            }
            Observed::HoldsDiscardedPush { peer } => drop(self.diverged.insert(*peer)),
            // A stale peer with the right view still has a session on which a discarded view can arrive late.
            Observed::EpochsReset { peer, .. }
                if !self.diverged.remove(peer) && !truth.may_be_stale(*peer) =>
            {
                return Err(format!(
                    "{peer} reset its epochs although all its state belongs to the seeds' history"
                ));
            }
            Observed::Logged { by, line } if line.event() == "DECLARED_DEAD" => {
                let incarnation = line.get("incarnation").and_then(|value| value.to_string().parse().ok());
                let incarnation =
                    Incarnation(incarnation.ok_or("the DECLARED_DEAD event has no incarnation")?);
                let member = MemberId { address: by.address(), incarnation };
                if truth.removal_of(member).is_none() && !truth.may_be_stale(member.address) {
                    return Err(format!("{member} rejoins although no committed entry has removed it"));
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        processes.peers.iter().find_map(|(address, core)| {
            let view = core.filter(|_| truth.may_be_stale(*address))?.view();
            Some(format!("{address} has the view [{view}], but the seeds have [{}]", truth.registry().view()))
        })
    }
}
