//! Each node's tables, links and probe connections stay within their limits.

use std::collections::BTreeMap;

use coterie_common::base::limits::{DEATHS_KEPT, SUSPICIONS_MAX, TOMBSTONES_KEPT};
use coterie_common::{Address, Instant};

use super::knob_slack;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;
use crate::model::host::Host;

/// The rate per second, and the burst, of connections that a peer's probes may open beyond the first of each probe.
/// Seeds are exempt, because they also probe joiners, which has a separate limit.
const EXTRA_CONNECTIONS_MAX: f64 = 256.0;

/// A leaky bucket of the extra connections that a peer's probes have opened.
#[derive(Default)]
struct Opened {
    at: Instant,
    extra: f64,
}

#[derive(Default)]
pub(super) struct Limits {
    opened: BTreeMap<Host, Opened>,
    /// The number of repair links per peer that seeds requested. Such links may exceed the neighbour limit.
    repair_links: BTreeMap<Address, usize>,
}

impl Invariant for Limits {
    fn name(&self) -> &'static str {
        "limits"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, _truth: &Truth) -> Result<(), String> {
        if let Observed::RepairRequested { peer, target } = observed {
            *self.repair_links.entry(*peer).or_insert(0) += 1;
            *self.repair_links.entry(*target).or_insert(0) += 1;
        }
        if let Observed::Started { host } = observed {
            // A new process starts with a full budget.
            self.opened.remove(host);
        }
        if let Observed::Probing { by: by @ Host::Peer(_), connections } = observed {
            let limit = EXTRA_CONNECTIONS_MAX * knob_slack();
            let opened = self.opened.entry(*by).or_default();
            let leaked = now.since(opened.at).as_secs_f64() * limit;
            opened.extra = (opened.extra - leaked).max(0.0) + connections.saturating_sub(1) as f64;
            opened.at = now;
            if opened.extra > limit {
                return Err(format!(
                    "{by:?} opened {} extra connections, but the limit is {limit}",
                    opened.extra
                ));
            }
        }
        Ok(())
    }

    fn check_state(&mut self, _now: Instant, processes: &Processes<'_>, truth: &Truth) -> Result<(), String> {
        let registry = &truth.registry();
        if registry.deaths().count() > DEATHS_KEPT || registry.ended().count() > TOMBSTONES_KEPT {
            return Err("the registry holds more deaths or removed members than its limit".to_owned());
        }
        for (address, core) in &processes.peers {
            let Some(core) = core else { continue };
            let limit = processes.max_neighbours + self.repair_links.get(address).copied().unwrap_or(0);
            if core.neighbours().len() > limit {
                return Err(format!(
                    "{address} has {} links, but the limit is {limit}",
                    core.neighbours().len()
                ));
            }
            if core.suspicions().len() > SUSPICIONS_MAX.get() {
                return Err(format!("{address} has too many open suspicions ({})", core.suspicions().len()));
            }
        }
        Ok(())
    }
}
