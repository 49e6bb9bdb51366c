//! While a majority of the seeds runs, every dead peer is removed. This includes a peer without neighbours, many peers
//! that die at once, and a peer that died while all seeds were down. A member that an operator keeps revoking is
//! removed too, and an address that a revocation has barred gets no new member until the bar ends.

use std::collections::BTreeMap;

use coterie_common::{Address, Event, Instant, MemberId, RunId, Timestamp};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

/// An upper bound on the difference between two seeds' clocks, as a share of the run's time. Each drifts by up to 2%.
const CLOCK_ERROR: f64 = 0.05;

#[derive(Default)]
pub(super) struct Completeness {
    revoked: Vec<(MemberId, RunId)>,
    /// When the latest join at each address was committed.
    joined_at: BTreeMap<Address, Instant>,
}

impl Invariant for Completeness {
    fn name(&self) -> &'static str {
        "completeness"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Revoking { member, run_id } => self.revoked.push((*member, *run_id)),
            Observed::Committed { outcome: Some(outcome), .. } => {
                for change in &outcome.changes {
                    if let Event::Joined(new) | Event::Replaced { new, .. } = &change.event {
                        self.joined_at.insert(new.id.address, now);
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        let is_member = |(id, run_id): &&(MemberId, RunId)| {
            truth.registry().member(*id).is_some_and(|it| it.life == *run_id)
        };
        if let Some((member, _)) = self.revoked.iter().find(is_member) {
            return Some(format!("{member} is revoked but is still a member"));
        }
        let is_barred = |id: &MemberId| {
            let joined = self.joined_at.get(&id.address).unwrap_or(&Instant::START).since(Instant::START);
            let latest_clock = Timestamp::default().after(joined.mul_f64(1.0 + CLOCK_ERROR));
            truth.registry().check_bar(id.address, latest_clock).is_err()
        };
        if let Some(member) = truth.registry().members().map(|member| member.id).find(is_barred) {
            return Some(format!("{member} has joined at a barred address"));
        }
        let dead = processes.peers.iter().filter(|(_, core)| core.is_none());
        let member = dead.filter_map(|(address, _)| truth.registry().at(*address)).next()?;
        Some(format!("{} is dead but is still a member", member.id))
    }
}
