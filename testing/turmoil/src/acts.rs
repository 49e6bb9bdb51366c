//! Applies scheduled faults to hosts, and checks the nodes that exit.

use std::collections::BTreeSet;
use std::future::Future;
use std::pin::pin;
use std::task::{Context, Waker};

use coterie_common::majority;
use coterie_common::wire::message::SeedChange;
use rand::RngExt;

use super::cluster::NodeCluster;
use super::disk::End;
use super::schedule::Act;
use coterie_simulator::check::observed::Observed;
use coterie_simulator::check::report::Violation;
use coterie_simulator::model::host::Host;

/// A lower bound on the disk operations in one commit.
const OPERATIONS_OF_A_COMMIT: u32 = 12;

/// How long a pending crash waits for the disk operation at which it is to happen.
const ENDS_WITHIN_TICKS: u64 = 3_000;

impl NodeCluster {
    pub(super) fn act(&mut self, act: &Act) {
        self.common.seen.borrow_mut().hash(&format!("{act:?}"));
        self.common.seen.borrow_mut().observe(&Observed::HostsAffected { hosts: act.hosts() });
        match act {
            Act::Kill(host) => self.end(*host, End::Killed),
            Act::CutPower(host) => {
                self.mark("hosts_dark");
                self.end(*host, End::WithoutPower);
            }
            Act::Leave(host) => self.leave(*host),
            Act::Start(host) => self.start(*host),
            Act::Hold(side, until) => self.hold(side.clone(), *until),
            Act::HoldBehindLeader(until) => {
                let leader = self.common.seen.borrow().leader().and_then(Host::at);
                let peers = (0..self.schedule.peers).map(Host::Peer);
                self.hold(leader.into_iter().chain(peers).collect(), *until);
            }
            Act::Slow(host, latency) => self.slow_down(*host, *latency),
            Act::FillDisk(host, is_full) => {
                self.common.disks[host].set_full(*is_full);
                self.update_disk_fault(*host);
            }
            Act::BreakDisk(host, is_broken) => {
                self.common.disks[host].set_broken(*is_broken);
                self.update_disk_fault(*host);
            }
            // If the quorum needs every seed, the cluster cannot recover from a lost disk.
            Act::ReplaceDisk(_) if !self.can_spare_one() => {}
            Act::ReplaceDisk(host) => {
                self.end(*host, End::Killed);
                self.end_now(*host);
                if !self.common.disks[host].is_empty() {
                    let seed_id = self.common.seed_id_at(&host.address().to_string());
                    self.wiped.insert(*host, seed_id);
                }
                self.common.disks[host].replace();
            }
            // A peer that was away knows only the seeds in its seed list, so one of them must remain.
            Act::Change(SeedChange::Remove(name)) if !self.is_one_listed_without(name) => {}
            Act::Change(change) => self.common.queue_change(change.clone()),
        }
        self.update_truth();
    }

    /// Returns whether the host's disk was replaced after its current seed record was created.
    pub(super) fn has_wiped_disk(&self, host: Host) -> bool {
        let seed_id = self.common.seed_id_at(&host.address().to_string());
        self.wiped.get(&host).is_some_and(|lost| *lost == seed_id)
    }

    /// Returns whether both the current and the desired voters keep a quorum without one seed. A pending change can be
    /// neither completed nor undone without a quorum.
    fn can_spare_one(&self) -> bool {
        let seen = self.common.seen.borrow();
        let registry = seen.checker.truth().registry();
        // Before bootstrap there are no desired voters.
        let wanted = Some(registry.desired_voters().len()).filter(|seeds| *seeds > 0);
        let mut sets = registry.voter_sets().iter().map(BTreeSet::len).chain(wanted);
        sets.all(|seeds| majority(seeds) < seeds)
    }

    /// Returns whether a seed of the peers' seed list remains after `name` and all pending removals are gone.
    fn is_one_listed_without(&self, name: &str) -> bool {
        let changes = self.common.changes.borrow();
        let is_removed = |address: &str| {
            address == name
                || changes
                    .iter()
                    .any(|it| matches!(&it.change, SeedChange::Remove(other) if other == address))
        };
        let seen = self.common.seen.borrow();
        let mut listed = (0..self.schedule.seeds).map(|index| Host::Seed(index).address().to_string());
        listed.any(|address| seen.seed_record_at(&address).is_some() && !is_removed(&address))
    }

    /// Updates `faulty_disks`. A disk can be both full and broken, so the end of one fault may leave the other.
    fn update_disk_fault(&mut self, host: Host) {
        if self.common.disks[&host].is_healthy() {
            self.faulty_disks.remove(&host);
        } else {
            self.faulty_disks.insert(host);
        }
    }

    /// Crashes a node. A seed crashes in the middle of its next commit, if one comes soon.
    fn end(&mut self, host: Host, end: End) {
        if !self.is_running(host) || self.ending.contains_key(&host) {
            return;
        }
        let latest = match self.common.disks.get(&host) {
            Some(disk) => {
                disk.end_after(self.rng.random_range(1..OPERATIONS_OF_A_COMMIT), end);
                self.ticks + ENDS_WITHIN_TICKS
            }
            None => self.ticks,
        };
        self.ending.insert(host, (end, latest));
        if latest == self.ticks {
            self.end_now(host);
        }
    }

    pub(super) fn end_now(&mut self, host: Host) {
        let Some((end, _)) = self.ending.remove(&host) else { return };
        if self.common.disks.get(&host).is_some_and(|disk| disk.end(end)) {
            self.mark("ended_in_mid_operation");
        }
        if end == End::WithoutPower {
            // The host's packets in flight must not arrive.
            self.unpowered.insert(host);
            self.update_holding();
        }
        self.clear(host);
    }

    /// Removes a host's node and resets the host.
    fn clear(&mut self, host: Host) {
        self.common.up.borrow_mut().remove(&host);
        self.common.peers.borrow_mut().remove(&host);
        self.common.seen.borrow_mut().ended(host);
        self.sim.bounce(host.address().ip());
    }

    /// Handles a node that exited by itself. Returns a violation unless an injected fault or a request explains the
    /// exit.
    pub(super) fn handle_exit(&mut self, host: Host, reason: Option<String>) -> Result<(), Violation> {
        if self.ending.contains_key(&host) {
            // The node's disk operation failed because of the pending crash.
            self.end_now(host);
            return Ok(());
        }
        // A graceful exit means that a peer left on request, or that a seed learned of its removal.
        let graceful_reason =
            || if let Host::Seed(_) = host { "it was removed" } else { "it left" }.to_owned();
        let what = reason.unwrap_or_else(graceful_reason);
        let name = host.address().to_string();
        let record = self.common.seen.borrow().seed_record_at(&name);
        let reasons = [
            ("data directory is empty", "seeds_without_directory", self.has_wiped_disk(host)),
            ("was removed", "seeds_removed", record.is_none_or(|(_, is_taken)| !is_taken)),
            ("the log has stopped", "seeds_without_disk", self.faulty_disks.contains(&host)),
            ("no storage space", "seeds_without_disk", self.faulty_disks.contains(&host)),
            ("the disk returned an error", "seeds_without_disk", self.faulty_disks.contains(&host)),
            ("it left", "departures", self.leaving.remove(&host)),
        ];
        let known = reasons.iter().find(|(text, _, may)| *may && what.contains(text));
        self.common.seen.borrow_mut().hash(&format!("{host} exited: {what}"));
        self.clear(host);
        match known {
            Some((_, mark, _)) => {
                self.mark(mark);
                Ok(())
            }
            None => {
                let at = self.common.seen.borrow().now;
                Err(Violation {
                    invariant: "seed_directories",
                    at,
                    message: format!("{host} exited unexpectedly: {what}"),
                })
            }
        }
    }

    fn leave(&mut self, host: Host) {
        if let Some(handle) = self.common.peers.borrow().get(&host) {
            self.leaving.insert(host);
            let _ = pin!(handle.stop()).poll(&mut Context::from_waker(Waker::noop()));
        }
    }

    pub(super) fn start(&mut self, host: Host) {
        self.end_now(host);
        if self.unpowered.remove(&host) {
            self.update_holding();
        }
        if self.startable.contains(&host) && self.common.up.borrow_mut().insert(host) {
            self.leaving.remove(&host);
            self.sim.bounce(host.address().ip());
        }
    }

    /// Reacts to a completed seed change. If the address has a seed record without a directory ID, starts a seed there
    /// on an empty disk. It first waits for the previous seed to exit, because its vote may still be needed. Returns
    /// whether the reaction is complete.
    pub(super) fn follow(&mut self, change: &SeedChange) -> bool {
        let name = change.address();
        let Some(host) = name.parse().ok().and_then(Host::at) else { return true };
        let record = self.common.seen.borrow().seed_record_at(name);
        if record.is_some_and(|(_, is_taken)| !is_taken) {
            if self.is_running(host) && !self.has_wiped_disk(host) {
                return false;
            }
            // A data directory that predates the seed record is useless.
            self.end(host, End::Killed);
            self.end_now(host);
            self.common.disks[&host].replace();
            self.faulty_disks.remove(&host);
            self.wiped.remove(&host);
            self.startable.insert(host);
            self.start(host);
        }
        true
    }
}
