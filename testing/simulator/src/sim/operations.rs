//! The operator's actions: it changes the set of seeds, replaces data directories, restores backups, changes the
//! lease and revokes members.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::wire::message::{Revocation, Revoked, SeedChange, SeedId, SessionMessage};
use coterie_common::{Epoch, Instant, MemberId, RunId, majority};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, SessionId};
use rand::seq::IteratorRandom;

use super::Simulation;
use super::operator::Backup;
use super::queue::SimEvent;
use super::seed_host::SeedHost;
use crate::check::observed::Observed;
use crate::check::truth::History;
use crate::model::host::Host;
use crate::model::tcp::TcpEnd;
use crate::plan::fault::Fault;
use crate::plan::injected_bug::InjectedBug;

/// The operator's session ID. It has no connection, because the operator ignores the answers.
const OPERATOR: SessionId = SessionId(u64::MAX);

/// The delay between an operator's request and the start of the new seed.
const STARTED_AFTER: Duration = Duration::from_millis(300);

/// The minimum number of intact seeds. With fewer, any further failure would cost the quorum.
const SEEDS_LEFT: usize = 3;

/// The minimum number of intact seeds among those in the peers' initial lists.
const LISTED_LEFT: usize = 2;

/// The downtime of a seed while an operator wipes or replaces its data directory.
const DOWNTIME: Duration = Duration::from_millis(500);

/// The pause between two of the operator's requests. Each request goes to one seed.
const REQUEST_EVERY: Duration = Duration::from_millis(150);

impl Simulation {
    // ---- the set of seeds ----

    /// Sends an operator's request to the first seed that can handle it.
    fn request_change(&mut self, change: SeedChange) {
        let Some(index) = self.seeds.iter().position(SeedHost::is_ready) else { return };
        self.send_as_client(index, OPERATOR, SessionMessage::ChangeSeeds(change));
    }

    pub(super) fn add_seed(&mut self, index: usize) {
        if self.seeds[index].is_listed || self.operator.has_recovered() {
            return;
        }
        self.seeds[index].is_listed = true;
        self.request_change(SeedChange::Add {
            address: Host::Seed(index).address().to_string(),
            key: self.key_of(index).map(|key| key.public()),
        });
        self.after(STARTED_AFTER, SimEvent::Fault(Fault::Start(Host::Seed(index))));
    }

    /// Requests the removal of a seed, unless another change is in progress or too few seeds would remain. Two intact
    /// seeds from the initial list must remain, because a peer that was cut off knows no others.
    pub(super) fn remove_seed(&mut self, index: usize) {
        let registry = &self.checker.truth().registry();
        let is_seed = |seed: &&SeedHost| registry.seeds().contains_key(&seed.id);
        let is_intact = |seed: &&SeedHost| seed.is_intact();
        let intact = self.seeds.iter().filter(is_seed).filter(is_intact).count();
        let listed = self.seeds.iter().take(self.plan.swarm.seeds).filter(is_seed).filter(is_intact).count();
        if intact > SEEDS_LEFT && listed > LISTED_LEFT && !self.is_removing() {
            let removal = if index % 2 == 1 { SeedChange::RemoveKeepingTokens } else { SeedChange::Remove };
            self.operator.record_removal(self.now);
            self.request_change(removal(Host::Seed(index).address().to_string()));
        }
    }

    /// Returns whether a removal was requested recently or is uncommitted, or the voters are still changing.
    fn is_removing(&self) -> bool {
        let registry = &self.checker.truth().registry();
        let is_open = |seed: &SeedHost| {
            let history = seed.replica.history();
            history.is_some_and(|h| h.removed.keys().any(|id| !registry.removed_seeds().contains_key(id)))
        };
        self.operator.removed_recently(self.now)
            || self.seeds.iter().any(is_open)
            || registry.voter_sets() != [registry.desired_voters()]
    }

    /// Replaces a seed whose data directory was lost or rejected. The new seed gets an empty directory and a new ID.
    pub(super) fn replace_seed(&mut self, index: usize) {
        let address = Host::Seed(index).address().to_string();
        let is_seed = self.checker.truth().registry().seeds().values().any(|seed| seed.address == address);
        let seed = &self.seeds[index];
        if !seed.is_lost || seed.has_foreign_directory() || !is_seed || self.operator.has_recovered() {
            return;
        }
        self.seeds[index].is_lost = false;
        self.empty_directory(index);
        self.request_change(SeedChange::Replace { address, force: false });
        self.after(STARTED_AFTER, SimEvent::Fault(Fault::Start(Host::Seed(index))));
    }

    // ---- data directories ----

    /// Gives a seed a new, empty data directory.
    fn empty_directory(&mut self, index: usize) {
        self.observe_directory_replaced(index);
        self.seeds[index].wipe(self.operator.next_directory_id());
    }

    fn observe_directory_replaced(&mut self, index: usize) {
        self.observe(&Observed::DirectoryReplaced { host: Host::Seed(index) });
    }

    /// Copies a seed's data directory and schedules the restore of that copy.
    pub(super) fn copy_directory(&mut self, index: usize, restored_after: Duration) {
        let seed = &mut self.seeds[index];
        if !seed.is_listed || seed.has_foreign_directory() {
            return;
        }
        seed.make_copy();
        if self.now + restored_after < Instant::START + self.plan.swarm.chaos {
            self.after(restored_after, SimEvent::Fault(Fault::RestoreDirectory(index)));
        }
    }

    /// Restarts a seed on the copy of its data directory.
    ///
    /// This requires that a majority of other seeds has all committed entries, because no seed can detect what several
    /// copies lose together. It also requires a bootstrapped cluster, which can then replace the seed.
    pub(super) fn restore_directory(&mut self, index: usize) {
        let committed = self.raft.committed();
        // A deposed leader's log can be long enough and hold other entries.
        let is_long_enough = |seed: &SeedHost| seed.replica.written() >= committed;
        let has_all =
            |seed: &SeedHost| is_long_enough(seed) && self.raft.committed_in(&seed.replica) >= committed;
        if self.is_before_bootstrap() || !self.can_do_without(index, is_long_enough) {
            return;
        }
        if !self.can_do_without(index, has_all) {
            return self.tally.marks.hit("older_copies_refused_for_other_entries");
        }
        let Some(copy) = self.seeds[index].take_copy() else { return };
        self.end_process(Host::Seed(index));
        self.tally.marks.hit("directories_restored");
        self.observe_directory_replaced(index);
        self.seeds[index].restore_copy(copy);
        self.after(DOWNTIME, SimEvent::Fault(Fault::Start(Host::Seed(index))));
    }

    /// Restarts a seed with an empty data directory, if the cluster keeps a quorum without that seed.
    pub(super) fn wipe(&mut self, index: usize) {
        if !self.can_do_without(index, |_| true) {
            return;
        }
        if self.is_before_bootstrap() && self.seeds[index].directory().run > 0 {
            self.tally.marks.hit("directories_lost_before_the_beginning");
            self.observe(&Observed::DirectoryLostBeforeBootstrap { seed: self.seeds[index].id });
        }
        self.end_process(Host::Seed(index));
        self.empty_directory(index);
        self.after(DOWNTIME, SimEvent::Fault(Fault::Start(Host::Seed(index))));
    }

    /// Restarts a seed on the data directory of a foreign cluster that had the same hosts and members.
    ///
    /// Only one host per run gets this fault. If most seeds named the foreign cluster, peers would rightly switch to
    /// it.
    pub(super) fn use_foreign_directory(&mut self, index: usize, back_after: Duration) {
        let seed = &self.seeds[index];
        let is_other = self.operator.used_foreign_directory_elsewhere(index);
        let is_eligible = seed.is_listed && !seed.is_lost && !seed.has_foreign_directory() && !is_other;
        let other = seed.replica.to_foreign_cluster();
        let Some(replica) = other.filter(|_| is_eligible && !self.operator.has_recovered()) else { return };
        self.end_process(Host::Seed(index));
        self.tally.marks.hit("directories_mistaken");
        self.observe_directory_replaced(index);
        self.seeds[index].put_foreign_directory(self.operator.foreign_directory_id(index), replica);
        self.after(DOWNTIME, SimEvent::Fault(Fault::Start(Host::Seed(index))));
        if self.now + back_after < Instant::START + self.plan.swarm.chaos {
            self.after(back_after, SimEvent::Fault(Fault::UseOwnDirectory(index)));
        }
    }

    /// Restarts a seed on its own data directory, if it has a foreign one.
    pub(super) fn use_own_directory(&mut self, index: usize) {
        let Some(own) = self.seeds[index].take_own_directory() else { return };
        self.end_process(Host::Seed(index));
        self.observe_directory_replaced(index);
        self.seeds[index].put_directory(own);
        self.after(DOWNTIME, SimEvent::Fault(Fault::Start(Host::Seed(index))));
    }

    /// Returns whether no seed has a log yet.
    fn is_before_bootstrap(&self) -> bool {
        self.seeds.iter().all(|seed| seed.replica.len() == 0)
    }

    /// Returns whether every voter set in any seed's log keeps a majority without this seed. Only seeds that satisfy
    /// `has_enough` count.
    fn can_do_without(&self, index: usize, has_enough: impl Fn(&SeedHost) -> bool) -> bool {
        let gone = self.seeds[index].id;
        if self.seeds[index].has_foreign_directory() {
            return false;
        }
        if self.is_before_bootstrap() {
            return true;
        }
        let has_log = |id: &SeedId| {
            let holds =
                |seed: &SeedHost| seed.id == *id && seed.participates && seed.is_intact() && has_enough(seed);
            *id != gone && self.seeds.iter().any(holds)
        };
        let enough =
            |set: &BTreeSet<SeedId>| set.iter().filter(|id| has_log(id)).count() >= majority(set.len());
        let registry = &self.checker.truth().registry();
        if self.is_removing() {
            return false;
        }
        // A peer that was cut off knows only the seeds in its initial list.
        let known = self
            .seeds
            .iter()
            .take(self.plan.swarm.seeds)
            .filter(|seed| registry.seeds().contains_key(&seed.id));
        if !known.map(|seed| seed.id).any(|id| has_log(&id)) {
            return false;
        }
        let mut all_sets =
            self.seeds.iter().flat_map(|seed| seed.replica.voters()).chain([registry.desired_voters()]);
        registry.seeds().contains_key(&gone) && all_sets.all(|set| enough(&set))
    }

    // ---- backups of all seeds ----

    /// Backs up the disks of all seeds, unless the cluster does not exist yet or is being recovered.
    pub(super) fn back_up_seeds(&mut self) {
        if self.checker.truth().registry().cluster().is_none() || self.operator.is_recovering() {
            return;
        }
        let hosts = self.seeds.iter().map(SeedHost::back_up).collect();
        let history = self.checker.truth().history().clone();
        self.operator.store_backup(Backup { hosts, committed: self.raft.committed(), history });
        self.observe(&Observed::SeedsBackedUp);
    }

    /// Kills all seeds, restores the latest backup, and starts the seeds after `downtime`.
    pub(super) fn restore_seeds(&mut self, downtime: Duration) {
        let Some(backup) = self.operator.backup().cloned() else { return };
        self.apply_fault(&Fault::KillAllSeeds);
        self.tally.marks.hit("seeds_restored");
        // A copy may lack the entry that raised the lease. The manual therefore has the operator wait for the longest one.
        let longest = self.operator.longest_lease_option();
        let wait = if longest > self.plan.swarm.lease { longest } else { Duration::ZERO };
        self.operator.keep_seeds_down_until(self.now + wait);
        let downtime = downtime.max(wait);
        for (index, host) in backup.hosts.into_iter().enumerate() {
            self.observe_directory_replaced(index);
            self.seeds[index].restore_backup(host);
            if self.seeds[index].is_listed {
                self.after(downtime, SimEvent::Fault(Fault::Start(Host::Seed(index))));
            }
        }
        let restored = Observed::SeedsRestored { entries: backup.committed as u64 };
        self.go_back(backup.committed, backup.history, &restored);
    }

    /// Goes back to the `history` of the first `committed` entries, and reports the `cause` to the invariants.
    pub(super) fn go_back(&mut self, committed: usize, history: History, cause: &Observed<'_>) {
        self.raft.set_committed(committed);
        let running = self.peers.iter().filter(|peer| peer.core.is_some()).map(|peer| peer.address);
        self.checker.truth_mut().restore(history, running);
        self.observe(cause);
        for core in self.peers.iter().filter_map(|peer| peer.core.as_ref()) {
            let survived = Observed::SurvivedRestore { peer: core.address(), view: core.view() };
            self.checker.observe(self.now, &survived);
        }
    }

    /// Ends a peer's exemption from the invariants about views. That happens as soon as its state belongs to the
    /// present history and no message of a former history can reach it any more.
    pub(super) fn update_staleness(&mut self, index: usize) {
        let peer = &self.peers[index];
        let truth = self.checker.truth();
        let Some(core) = peer.core.as_ref().filter(|_| truth.may_be_stale(peer.address)) else { return };
        let is_former = |end: TcpEnd| match end.host {
            Host::Seed(seed) => self.seeds[seed].is_discarded_start(end.start),
            Host::Peer(_) => false,
        };
        let has_former_session = self.traffic.seed_ends(index).any(is_former);
        let has_former_cluster = core.cluster().is_some_and(|own| Some(own) != truth.registry().cluster());
        // The views of two histories can be equal while their catalogs differ.
        let has_former_services = || {
            let logged = truth.catalog_at(core.view().epoch);
            let held = core.catalog().filter(|held| held.epoch > Epoch(0));
            held.is_some_and(|held| {
                core.view().members().any(|it| {
                    let registered = logged.map_or_default(|all| all.registered_by(it.id));
                    held.advertised_with_reasons(it.id)
                        != logged.map_or_default(|all| all.advertised_with_reasons(it.id))
                        || held.registered_by(it.id) != registered
                })
            })
        };
        let is_stale = has_former_session || has_former_cluster || peer.waiting() > 0;
        let has_former_leaders =
            core.leaders().epoch > Epoch(0) && truth.leaders_at(core.leaders().epoch) != Some(core.leaders());
        let has_former_table = core.topics().any(|(topic, state)| !truth.has_topic(topic, state));
        if has_former_leaders || has_former_table {
            self.checker.observe(self.now, &Observed::HoldsDiscardedPush { peer: peer.address });
        } else if !is_stale && truth.has_view(core.view()) && !has_former_services() {
            self.checker.truth_mut().set_current(peer.address);
        }
    }

    // ---- the lease ----

    /// Changes the `--lease` with which seeds start.
    pub(super) fn set_lease(&mut self, lease: Duration) {
        let before = self.operator.lease();
        self.tally.marks.hit(match (before.is_zero(), lease.is_zero()) {
            (_, true) => "leases_unset",
            (true, false) => "leases_set",
            (false, false) if lease > before => "leases_raised",
            (false, false) => "leases_lowered",
        });
        self.operator.set_lease(lease);
    }

    /// Ends the seeds that still run with an earlier `--lease`.
    pub(super) fn end_seeds_with_former_lease(&mut self) {
        for index in 0..self.seeds.len() {
            if self.seeds[index].lease != self.operator.lease() {
                self.end_process(Host::Seed(index));
            }
        }
    }

    // ---- revocations ----

    /// Starts to revoke the member at a peer's address, with the revocation that `kind` makes.
    pub(super) fn revoke(&mut self, peer: usize, kind: fn(MemberId) -> Revoked) {
        let registry = self.checker.truth().registry();
        let Some(member) = registry.at(Host::Peer(peer).address()).filter(|_| registry.is_secure()) else {
            return;
        };
        let run_id = member.life;
        let member = member.id;
        let revoked = kind(member);
        self.operator.record_revocation(peer);
        self.observe(&Observed::Revoking { member, run_id });
        self.request_revocation(revoked, run_id);
    }

    /// Stops each peer that is revoked or has a revoked token, if too few of its seeds can reject it. A peer exits only
    /// when a majority of its list has rejected it, and a former member gets no newer list.
    pub(super) fn stop_revoked_peers_without_seeds(&mut self) {
        for index in 0..self.peers.len() {
            let registry = self.checker.truth().registry();
            let Some(core) = &self.peers[index].core else { continue };
            if !self.operator.has_revoked(index) && !self.operator.has_seen_revoked_token(core.run_id()) {
                continue;
            }
            let known = core.seeds();
            let is_known = |seed: &&SeedHost| known.contains(&seed.process.address.to_string());
            let intact = self.seeds.iter().filter(is_known).filter(|seed| seed.is_intact());
            let remaining = intact.filter(|seed| registry.seeds().contains_key(&seed.id)).count();
            // After a recovery, the peer counts only the seeds of the new cluster.
            if registry.at(core.address()).is_none()
                && remaining < majority(known.len())
                && !self.operator.has_recovered()
            {
                self.tally.marks.hit("revoked_peers_stopped");
                if !self.operator.has_revoked(index) {
                    self.tally.marks.hit("peers_stopped_for_shared_token");
                }
                self.apply_fault(&Fault::Kill(Host::Peer(index)));
            }
        }
    }

    /// Sends the revocation to a random seed if its target is a member. Repeats for the rest of the run, because a
    /// restore can bring the member back.
    pub(super) fn request_revocation(&mut self, revoked: Revoked, run_id: RunId) {
        let Some(member) = revoked.member() else { return };
        self.after(REQUEST_EVERY, SimEvent::RevocationDue { revoked, run_id });
        if self.checker.truth().registry().member(member).is_none_or(|known| known.life != run_id) {
            return;
        }
        let is_ready = |index: &usize| self.seeds[*index].is_ready();
        let ready: Vec<usize> = (0..self.seeds.len()).filter(is_ready).collect();
        let Some(index) = ready.into_iter().choose(&mut self.rng) else { return };
        self.tally.marks.hit("revocations_requested");
        if self.plan.injected_bug == Some(InjectedBug::RevocationsIgnoreLeases) {
            return self.propose_revocation(index, revoked);
        }
        self.send_as_client(index, OPERATOR, SessionMessage::Revoke(revoked));
    }

    /// Has the leader propose a seed's revocation at once, even if that seed has granted the member a lease.
    fn propose_revocation(&mut self, index: usize, revoked: Revoked) {
        let cluster = self.checker.truth().registry().cluster();
        let (Some(cluster), Some(key), Some(leader)) = (cluster, self.key_of(index), self.leader()) else {
            return;
        };
        let revocation = Revocation::new(cluster, &key, self.seeds[index].id, revoked);
        self.propose(leader, Entry::new(Body::Revoke(revocation)));
    }
}
