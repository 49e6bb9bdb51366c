//! *A dead peer is removed, also when no neighbour was left, when many die at once, when it died while all seeds were
//! down, as long as a majority of seeds lives.* (Promise 5) So is a member that an operator keeps revoking.

use coterie_common::{Instant, Life, MemberId};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Completeness {
    revoked: Vec<(MemberId, Life)>,
}

impl Invariant for Completeness {
    fn name(&self) -> &'static str {
        "completeness"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        if let Observed::Revoking { member, life } = observed {
            self.revoked.push((*member, *life));
        }
        Ok(())
    }

    fn unsettled(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        let is_member =
            |(id, life): &&(MemberId, Life)| truth.registry().member(*id).is_some_and(|it| it.life == *life);
        if let Some((member, _)) = self.revoked.iter().find(is_member) {
            return Some(format!("{member} is revoked but is still a member"));
        }
        let dead = processes.peers.iter().filter(|(_, core)| core.is_none());
        let member = dead.filter_map(|(address, _)| truth.registry().at(*address)).next()?;
        Some(format!("{} is dead but is still a member", member.id))
    }
}
