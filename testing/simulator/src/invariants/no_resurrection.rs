//! A removed member stays removed: no view at or after the epoch of its removal contains it.

use coterie_common::{Instant, MemberId, View};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

pub(super) struct NoResurrection;

fn resurrected(view: &View, member: MemberId, truth: &Truth) -> bool {
    truth.removal_of(member).is_some_and(|(epoch, _)| epoch <= view.epoch)
}

impl Invariant for NoResurrection {
    fn name(&self) -> &'static str {
        "no_resurrection"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::ViewChanged { peer, from, view, .. } if !truth.may_be_stale(*peer) => {
                let there =
                    truth.changed(*from, view.epoch).filter_map(|address| view.at(address)).map(|m| m.id);
                match there.into_iter().find(|member| resurrected(view, *member, truth)) {
                    Some(member) => Err(format!("{peer} has the removed member {member} in its view again")),
                    None => Ok(()),
                }
            }
            _ => Ok(()),
        }
    }

    fn check_state(&mut self, _now: Instant, processes: &Processes<'_>, truth: &Truth) -> Result<(), String> {
        for member in truth.registry().members() {
            if truth.registry().is_ended(member.id.address, member.life)
                || truth.removal_of(member.id).is_some()
            {
                return Err(format!("the removed member {} is a member again", member.id));
            }
        }
        for (address, core) in &processes.peers {
            let Some(core) = core.filter(|_| !truth.may_be_stale(*address)) else { continue };
            let gone = core.neighbours().find(|id| resurrected(core.view(), *id, truth));
            if let Some(gone) = gone {
                return Err(format!("{address} has a link to {gone}, which its own view has removed"));
            }
        }
        Ok(())
    }
}
