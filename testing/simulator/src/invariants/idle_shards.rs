//! While a healthy candidate exists, a healthy shard is idle only for a bounded time. Unlike `shards_assigned`, this
//! holds during faults.
//!
//! A candidate is healthy if its application wants shards, and its member runs and reaches all seeds, which are ready.
//! A shard is healthy unless an application has recently released it without a request. It is idle while no running
//! process has it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::base::knob::max_scaled;
use coterie_common::{Address, Instant};
use coterie_peer::core::CandidacyId;

use crate::check::candidacies::Candidacies;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

/// The bound before leases and tolerances are added. It covers the removal of an owner that no neighbour reports.
const IDLE_TIME_MAX: Duration = Duration::from_secs(25);

/// The leases that a cut-off owner can block: its own, and one more if a seed restarts or has served no member.
const LEASES: u32 = 2;

/// The longest pause of a single shard.
const SHARD_PAUSE_MAX: Duration = Duration::from_secs(61);

type Shard = (String, u32);

#[derive(Default)]
pub(super) struct IdleShards {
    candidacies: Candidacies,
    draining: BTreeSet<Address>,
    /// The longest lease and the longest tolerance so far.
    lease: Duration,
    tolerance: Duration,
    /// When each shard was last released without a request.
    failed_at: BTreeMap<Shard, Instant>,
    /// Since when each shard has been idle beside each healthy candidacy.
    idle_since: BTreeMap<(CandidacyId, u32), Instant>,
}

impl Invariant for IdleShards {
    fn name(&self) -> &'static str {
        "idle_shards"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match *observed {
            Observed::ShardsReleased { id, shards } => {
                let released =
                    shards.iter().filter_map(|(shard, token)| self.candidacies.holding(id, *shard, *token));
                let failed = released.filter(|it| !it.is_requested && it.lost_with.is_none());
                self.failed_at.extend(failed.map(|it| ((it.group.clone(), it.shard), now)));
            }
            Observed::Advertising { peer, advertisement } if advertisement.is_draining => {
                self.draining.insert(peer);
            }
            Observed::Advertising { peer, .. } => drop(self.draining.remove(&peer)),
            Observed::Started { host } => drop(self.draining.remove(&host.address())),
            Observed::LeaseConfigured { lease, .. } => {
                // A seed that starts waits for the grants that it has forgotten.
                self.lease = self.lease.max(truth.registry().longest_lease(lease));
                self.idle_since.clear();
            }
            _ => {}
        }
        self.candidacies.observe(observed);
        Ok(())
    }

    fn check_state(&mut self, now: Instant, processes: &Processes<'_>, truth: &Truth) -> Result<(), String> {
        let (earlier, registry) = (std::mem::take(&mut self.idle_since), truth.registry());
        self.tolerance =
            registry.records().tolerances().current().values().copied().fold(self.tolerance, Duration::max);
        if truth.shard_groups().is_empty()
            || processes.seeds.is_empty()
            || !processes.seeds.iter().all(|(_, seed)| seed.is_ready())
        {
            return Ok(());
        }
        let cores = || processes.peers.iter().filter_map(|(address, core)| Some((*address, (*core)?)));
        let healthy: BTreeSet<Address> = cores()
            .filter(|(address, core)| {
                core.member().is_some() && truth.unhindered_since(*address, core.run_id()).is_some()
            })
            .map(|(address, _)| address)
            .filter(|address| !self.draining.contains(address) && !truth.may_be_stale(*address))
            .collect();
        let working: BTreeSet<_> = self
            .candidacies
            .held()
            .filter(|it| truth.is_running(it.member.address))
            .map(|it| (&it.group, it.shard))
            .collect();
        let bound = max_scaled(IDLE_TIME_MAX) + self.lease * LEASES + self.tolerance;
        for (id, candidacy) in
            self.candidacies.by_id().filter(|(_, it)| !it.has_withdrawn && healthy.contains(&it.peer))
        {
            let (peer, group) = (candidacy.peer, &candidacy.group);
            let Some(logged) = truth.shard_groups().get(group) else { continue };
            // The seeds may keep refusing a candidacy that they have accepted before. `shards_assigned` checks that.
            if candidacy.has_joined && logged.candidates.iter().all(|it| it.id.member.address != peer) {
                continue;
            }
            let has_failed = |shard: u32| {
                self.failed_at.get(&(group.clone(), shard)).is_some_and(|at| now.since(*at) < SHARD_PAUSE_MAX)
            };
            for shard in
                (0..logged.table.count()).filter(|it| !working.contains(&(group, *it)) && !has_failed(*it))
            {
                let since = earlier.get(&(id, shard)).copied().unwrap_or(now);
                if now.since(since) > bound {
                    return Err(format!(
                        "shard {shard} of {group} has been idle for over {bound:?}, although {peer} can take it"
                    ));
                }
                self.idle_since.insert((id, shard), since);
            }
        }
        Ok(())
    }
}
