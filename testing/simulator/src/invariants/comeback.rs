//! A live peer that was declared dead finds out and rejoins by itself, as a new incarnation. Peers also recover by
//! themselves after all seeds restart. No partition, however long, needs an operator.

use crate::check::invariant::Invariant;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

pub(super) struct Comeback;

impl Invariant for Comeback {
    fn name(&self) -> &'static str {
        "comeback"
    }

    fn find_unconverged(&self, processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        let registry = &truth.registry();
        processes.peers.iter().find_map(|(address, core)| {
            let core = (*core)?;
            match registry.at(*address) {
                None => Some(format!("{address} is alive but is not a member")),
                Some(member) if member.life != core.run_id() => {
                    Some(format!("{} has the run ID of an earlier run", member.id))
                }
                Some(_) if core.view().epoch != registry.epoch() => {
                    let own = core.view().epoch;
                    let all = registry.epoch();
                    Some(format!("{address} is at epoch {own}, but the log is at epoch {all}"))
                }
                Some(_) if !core.has_desired_tags() => {
                    Some(format!("{address} does not have the tags that it requested"))
                }
                Some(_) => None,
            }
        })
    }
}
