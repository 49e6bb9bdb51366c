//! Seeds' data directories: the exchange of their states, and operators who wipe, copy or swap them.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::limits::{DIRECTORY_INTERVAL_MIN, directory_interval_max};
use coterie_common::majority;
use coterie_common::message::{DirectoryState, MeshMessage, SeedId};
use coterie_common::{Instant, Message};
use coterie_seed::core::Input;
use coterie_seed::core::directories::{KnownDirectories, StaleReason};

use super::{SeedHost, SimEvent, Simulation};
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::model::replicated_log::ReplicatedLog;
use crate::plan::fault::Fault;
use crate::plan::injected_bug::InjectedBug;

/// The downtime of a seed while an operator wipes or replaces its data directory.
const DOWNTIME: Duration = Duration::from_millis(500);

/// A copy of a seed's data directory.
#[derive(Clone, Debug)]
pub(super) struct DirectoryCopy {
    id: SeedId,
    directory_id: u64,
    replica: ReplicatedLog,
    known: KnownDirectories,
    run: u64,
}

impl SeedHost {
    /// Returns the state of the seed's data directory.
    pub(super) fn directory(&self) -> DirectoryState {
        DirectoryState { run: self.run, process: self.process.start, ..self.replica.on_disk() }
    }

    pub(super) fn copy_of_directory(&self) -> DirectoryCopy {
        DirectoryCopy {
            id: self.id,
            directory_id: self.directory_id,
            replica: self.replica.clone(),
            known: self.known.clone(),
            run: self.run,
        }
    }

    /// Returns whether the seed has a foreign cluster's data directory in place of its own.
    pub(super) fn has_foreign_directory(&self) -> bool {
        self.own_directory.is_some()
    }

    /// Returns whether the seed has its own up-to-date data directory, so that an operator can rely on it.
    pub(super) fn is_intact(&self) -> bool {
        !self.is_lost
            && !self.is_restored
            && !self.has_foreign_directory()
            && self.replica.history().is_some()
    }
}

impl Simulation {
    // ---- exchanging states ----

    /// Makes each seed send its directory state to the others, after a change and periodically.
    pub(super) fn send_directory_states(&mut self) {
        for index in 0..self.seeds.len() {
            let seed = &mut self.seeds[index];
            if !seed.process.is_running() {
                continue;
            }
            let now = self.now;
            let state = seed.directory();
            let is_due = seed.sent_directory.is_none_or(|(at, sent)| {
                let pause =
                    if sent == state { directory_interval_max() } else { DIRECTORY_INTERVAL_MIN.get() };
                now.since(at) >= pause
            });
            if !is_due {
                continue;
            }
            seed.sent_directory = Some((now, state));
            let own = self.traffic.mesh.iter().filter(|((from, _), _)| *from == index);
            for id in own.map(|(_, id)| *id).collect::<Vec<_>>() {
                self.send_message(id, Host::Seed(index), Message::Mesh(MeshMessage::Directory(state)));
            }
        }
    }

    /// Records at seed `by` the directory state of seed `of`. Ignores a state from a process that has ended.
    pub(super) fn handle_directory_state(&mut self, by: usize, of: usize, state: DirectoryState) {
        let process = &self.seeds[of].process;
        // The directory can be replaced before the next process starts.
        if process.start != state.process || process.core.is_none() {
            return;
        }
        let directory_id = self.seeds[of].directory_id;
        self.observe(&Observed::DirectoryStateReceived { by: Host::Seed(by), directory_id, state: &state });
        self.remember(by, directory_id, state);
    }

    fn remember(&mut self, by: usize, directory_id: u64, state: DirectoryState) {
        let committed_here = self.seeds[by].directory().committed;
        self.seeds[by].known.record(directory_id, state, committed_here);
    }

    /// Exchanges directory states between two seeds that are connecting. If either finds that the other runs on an old
    /// copy, that seed exits and this returns true.
    pub(super) fn reject_stale_copy(&mut self, from: usize, to: usize) -> bool {
        for (checker, checked) in [(from, to), (to, from)] {
            if let Err(reason) = self.check_directory(checker, checked) {
                let address = Host::Seed(checked).address();
                assert!(
                    self.seeds[checked].is_restored,
                    "{address} is not on a copy, but is rejected: {reason}"
                );
                self.sink.write_line(format_args!(
                    "{:>12} -- {address} exits, because its data directory is a copy: {reason}",
                    ""
                ));
                self.tally.marks.hit("copies_refused");
                self.seeds[checked].is_lost = true;
                self.end_process(Host::Seed(checked));
                return true;
            }
        }
        for (by, of) in [(from, to), (to, from)] {
            let directory_id = self.seeds[of].directory_id;
            let state = self.seeds[of].directory();
            let cluster = |seed: usize| self.seeds[seed].replica.history().map(|history| history.cluster);
            let clusters = (cluster(by), cluster(of));
            let accepted =
                Observed::HandshakeAccepted { by: Host::Seed(by), directory_id, state: &state, clusters };
            self.observe(&accepted);
            self.remember(by, directory_id, state);
            if let Some(history) = self.seeds[of].replica.history() {
                let cluster = history.cluster;
                let index = state.committed.index;
                let start = self.seeds[by].process.start;
                self.step_seed(by, start, Input::CommittedBefore { cluster, index });
            }
        }
        false
    }

    fn check_directory(&self, checker: usize, checked: usize) -> Result<(), StaleReason> {
        if self.plan.injected_bug == Some(InjectedBug::CopiesGoOn) {
            return Ok(());
        }
        let directory_id = self.seeds[checked].directory_id;
        let state = self.seeds[checked].directory();
        let id = self.seeds[checked].id;
        let leader = &self.seeds[checker];
        // As in the shell, a seed ID's acknowledgements do not count against a new directory.
        let is_recorded = leader.replica.history().is_some_and(|own| own.has_directory(id, directory_id));
        let leads = leader.replica.is_leader(leader.id) && is_recorded;
        let acknowledged = leads.then(|| leader.replica.acknowledged_by(id));
        leader.known.check(directory_id, &state, acknowledged.as_ref())
    }

    // ---- the operator ----

    /// Gives a seed a new, empty data directory.
    pub(super) fn empty_directory(&mut self, index: usize) {
        self.put_new_directory(index, ReplicatedLog::default());
        self.seeds[index].is_restored = false;
    }

    /// Gives a seed a data directory with a new ID and this log.
    fn put_new_directory(&mut self, index: usize, replica: ReplicatedLog) {
        self.operator.directory_ids += 1;
        let id = self.seeds[index].id;
        let directory_id = self.operator.directory_ids;
        let known = KnownDirectories::default();
        self.put_directory(index, DirectoryCopy { id, directory_id, replica, known, run: 0 });
    }

    /// Replaces a seed's data directory, including what the seed knew about other directories.
    pub(super) fn put_directory(&mut self, index: usize, directory: DirectoryCopy) {
        self.checker.observe(self.now, &Observed::DirectoryReplaced { host: Host::Seed(index) });
        let seed = &mut self.seeds[index];
        seed.id = directory.id;
        seed.directory_id = directory.directory_id;
        seed.replica = directory.replica;
        seed.known = directory.known;
        seed.run = directory.run;
    }

    /// Copies a seed's data directory and schedules the restore of that copy.
    pub(super) fn copy_directory(&mut self, index: usize, restored_after: Duration) {
        let seed = &mut self.seeds[index];
        if !seed.is_listed || seed.has_foreign_directory() {
            return;
        }
        let mut copy = seed.copy_of_directory();
        copy.replica.crash();
        seed.copy = Some(copy);
        if self.now + restored_after < Instant::START + self.plan.swarm.chaos {
            self.after(restored_after, SimEvent::Fault(Fault::RestoreDirectory(index)));
        }
    }

    /// Restarts a seed on the copy of its data directory.
    ///
    /// This requires that a majority of other seeds has all committed entries, because no seed can detect what several
    /// copies lose together. It also requires a bootstrapped cluster, which can then replace the seed.
    pub(super) fn restore_directory(&mut self, index: usize) {
        let committed = self.log.committed;
        if self.is_before_bootstrap()
            || !self.can_do_without(index, |seed| seed.replica.written() >= committed)
        {
            return;
        }
        let Some(copy) = self.seeds[index].copy.take() else { return };
        self.end_process(Host::Seed(index));
        self.tally.marks.hit("directories_restored");
        self.put_directory(index, copy);
        let seed = &mut self.seeds[index];
        seed.is_lost = false;
        seed.is_restored = true;
        self.after(DOWNTIME, SimEvent::Fault(Fault::Start(Host::Seed(index))));
    }

    /// Restarts a seed with an empty data directory, if the cluster can do without it.
    pub(super) fn wipe(&mut self, index: usize) {
        if !self.can_do_without(index, |_| true) {
            return;
        }
        if self.is_before_bootstrap() && self.seeds[index].run > 0 {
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
        let is_other = self.operator.foreign_directory_at.is_some_and(|host| host != index);
        let is_eligible = seed.is_listed && !seed.is_lost && !seed.has_foreign_directory() && !is_other;
        let other = seed.replica.to_foreign_cluster();
        let Some(replica) = other.filter(|_| is_eligible) else { return };
        self.end_process(Host::Seed(index));
        self.tally.marks.hit("directories_mistaken");
        self.operator.foreign_directory_at = Some(index);
        self.seeds[index].own_directory = Some(self.seeds[index].copy_of_directory());
        self.put_new_directory(index, replica);
        self.after(DOWNTIME, SimEvent::Fault(Fault::Start(Host::Seed(index))));
        if self.now + back_after < Instant::START + self.plan.swarm.chaos {
            self.after(back_after, SimEvent::Fault(Fault::UseOwnDirectory(index)));
        }
    }

    /// Restarts a seed on its own data directory, if it has a foreign one.
    pub(super) fn use_own_directory(&mut self, index: usize) {
        let Some(own) = self.seeds[index].own_directory.take() else { return };
        self.end_process(Host::Seed(index));
        self.put_directory(index, own);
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
}
