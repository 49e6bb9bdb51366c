//! A node that is not ready for 10 s logs a health warning. Without one, a member that reaches no seed with a quorum
//! would look healthy, and so would a seed without a quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::Instant;
use coterie_common::base::knob::max_scaled;
use coterie_common::health::warnings::{CANNOT_COMMIT, NO_SEED_WITH_QUORUM};
use coterie_peer::core::Peer;
use coterie_seed::core::Seed;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;
use crate::model::host::Host;

/// The time for which a node may be not ready without a warning.
const SILENT_MAX: Duration = Duration::from_secs(10);

/// A node that takes no step for this long is stalled, because a node that is not ready retries every 2 s.
const STALLED_AFTER: Duration = Duration::from_millis(2_500);

/// The warnings that report that a node is not ready. Other warnings do not count.
const NOT_READY_WARNINGS: [&str; 2] = [CANNOT_COMMIT.key, NO_SEED_WITH_QUORUM.key];

#[derive(Default)]
pub(super) struct NotSilent {
    /// The warnings that each node has raised and not cleared.
    warnings: BTreeMap<Host, BTreeSet<String>>,
    /// For each node, how long it has been not ready, and the time of its last step. Stalls do not count.
    not_ready: BTreeMap<Host, (Duration, Instant)>,
}

impl NotSilent {
    fn check_node(&mut self, host: Host, is_ready: bool, now: Instant) -> Result<(), String> {
        if is_ready {
            self.not_ready.remove(&host);
            return Ok(());
        }
        let (time, last) = self.not_ready.entry(host).or_insert((Duration::ZERO, now));
        let passed = now.since(*last);
        *time += if passed < max_scaled(STALLED_AFTER) { passed } else { Duration::ZERO };
        *last = now;
        let time = *time;
        let limit = max_scaled(SILENT_MAX);
        let has_warning = self.warnings.get(&host).is_some_and(|warnings| !warnings.is_empty());
        if time > limit && !has_warning {
            Err(format!("{host} has not been ready for {time:?} and has raised no health warning"))
        } else {
            Ok(())
        }
    }
}

impl Invariant for NotSilent {
    fn name(&self) -> &'static str {
        "not_silent"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::Started { host } => {
                self.warnings.remove(host);
                self.not_ready.remove(host);
            }
            Observed::Warned { by, text } => {
                let (warning, detail) = text.split_once(": ").unwrap_or((text, ""));
                let warnings = self.warnings.entry(*by).or_default();
                if detail.starts_with("cleared after ") {
                    warnings.remove(warning);
                } else if NOT_READY_WARNINGS.contains(&warning) {
                    warnings.insert(warning.to_owned());
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn check_state(
        &mut self,
        _now: Instant,
        processes: &Processes<'_>,
        _truth: &Truth,
    ) -> Result<(), String> {
        let peer = |core: &Peer| core.incarnation().is_none() || core.has_seed_quorum();
        for (host, core) in processes.peers.iter().filter_map(|(at, core)| Some((Host::at(*at)?, (*core)?))) {
            self.check_node(host, peer(core), core.now())?;
        }
        let seed = |core: &Seed| core.registry().cluster().is_none() || core.is_ready();
        for (host, core) in
            processes.seeds.iter().filter_map(|(_, core)| Some((Host::at(core.address())?, core)))
        {
            self.check_node(host, seed(core), core.now())?;
        }
        Ok(())
    }
}
