//! While a majority of the seeds runs, every dead peer is removed. This includes a peer without neighbours, many peers
//! that die at once, and a peer that died while all seeds were down. A member that an operator keeps revoking is
//! removed too, and an address that a revocation has barred gets no new member.

use coterie_common::{Instant, MemberId, RunId, Timestamp};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Completeness {
    revoked: Vec<(MemberId, RunId)>,
}

impl Invariant for Completeness {
    fn name(&self) -> &'static str {
        "completeness"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        if let Observed::Revoking { member, run_id } = observed {
            self.revoked.push((*member, *run_id));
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
        // A bar outlasts any run, so the time of the check does not matter.
        let is_barred = |id: &MemberId| truth.registry().check_bar(id.address, Timestamp::default()).is_err();
        if let Some(member) = truth.registry().members().map(|member| member.id).find(is_barred) {
            return Some(format!("{member} has joined at a barred address"));
        }
        let dead = processes.peers.iter().filter(|(_, core)| core.is_none());
        let member = dead.filter_map(|(address, _)| truth.registry().at(*address)).next()?;
        Some(format!("{} is dead but is still a member", member.id))
    }
}
