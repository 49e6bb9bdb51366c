//! Within 10 s after a disturbance ends, no live member is suspected and no death ballot is open.
//!
//! The other invariants require at the same moment that every node has the latest view.

use crate::check::invariant::Invariant;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

pub(super) struct Calm;

impl Invariant for Calm {
    fn name(&self) -> &'static str {
        "calm"
    }

    fn find_unconverged(&self, processes: &Processes<'_>, _truth: &Truth) -> Option<String> {
        let suspicions = processes.peers.iter().filter_map(|(at, core)| {
            let suspect = (*core)?.suspicions().next()?;
            Some(format!("{at} suspects {suspect}"))
        });
        let ballots = processes.seeds.iter().filter(|(_, core)| core.open_deaths() > 0);
        let ballots =
            ballots.map(|(seed, core)| format!("seed {seed} has {} open ballots", core.open_deaths()));
        suspicions.chain(ballots).next()
    }
}
