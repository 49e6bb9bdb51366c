//! Backs up the disks of all seeds at one moment, and restores all of them while the peers keep running.

use std::time::Duration;

use super::directories::DirectoryCopy;
use super::{SimEvent, Simulation};
use crate::check::observed::Observed;
use crate::check::truth::History;
use crate::model::host::Host;
use crate::model::tcp::TcpEnd;
use crate::plan::fault::Fault;

/// The disks of all seeds, and the history that was committed on them.
#[derive(Clone, Debug)]
pub(super) struct Backup {
    hosts: Vec<HostBackup>,
    committed: usize,
    history: History,
}

/// The fields of a `SeedHost` that outlive its process.
#[derive(Clone, Debug)]
struct HostBackup {
    directory: DirectoryCopy,
    copy: Option<DirectoryCopy>,
    own_directory: Option<DirectoryCopy>,
    is_listed: bool,
    is_lost: bool,
    is_restored: bool,
}

impl Simulation {
    /// Takes the backup, unless the cluster does not exist yet.
    pub(super) fn back_up_seeds(&mut self) {
        if self.checker.truth().registry().cluster().is_none() {
            return;
        }
        let hosts = self.seeds.iter().map(|seed| HostBackup {
            directory: seed.copy_of_directory(),
            copy: seed.copy.clone(),
            own_directory: seed.own_directory.clone(),
            is_listed: seed.is_listed,
            is_lost: seed.is_lost,
            is_restored: seed.is_restored,
        });
        let history = self.checker.truth().history().clone();
        self.operator.backup =
            Some(Backup { hosts: hosts.collect(), committed: self.log.committed, history });
        self.observe(&Observed::SeedsBackedUp);
    }

    /// Kills all seeds, restores the latest backup, and starts the seeds after `downtime`.
    pub(super) fn restore_seeds(&mut self, downtime: Duration) {
        let Some(backup) = self.operator.backup.clone() else { return };
        self.apply_fault(&Fault::KillAllSeeds);
        self.tally.marks.hit("seeds_restored");
        for (index, host) in backup.hosts.into_iter().enumerate() {
            self.put_directory(index, host.directory);
            let seed = &mut self.seeds[index];
            seed.replica.crash();
            seed.copy = host.copy;
            seed.own_directory = host.own_directory;
            seed.is_listed = host.is_listed;
            seed.is_lost = host.is_lost;
            seed.is_restored = host.is_restored;
            seed.last_start_before_restore = seed.process.start;
            if seed.is_listed {
                self.after(downtime, SimEvent::Fault(Fault::Start(Host::Seed(index))));
            }
        }
        self.log.committed = backup.committed;
        let running = self.peers.iter().filter(|peer| peer.core.is_some()).map(|peer| peer.address);
        self.checker.truth_mut().restore(backup.history, running);
        self.observe(&Observed::SeedsRestored { entries: backup.committed as u64 });
        for core in self.peers.iter().filter_map(|peer| peer.core.as_ref()) {
            let survived = Observed::SurvivedRestore { peer: core.address(), view: core.view() };
            self.checker.observe(self.now, &survived);
        }
    }

    /// Ends a peer's exemption from the invariants about views. That happens as soon as its view belongs to the
    /// present history and no message of a former history can reach it any more.
    pub(super) fn update_staleness(&mut self, index: usize) {
        let peer = &self.peers[index];
        let truth = self.checker.truth();
        let Some(core) = peer.core.as_ref().filter(|_| truth.may_be_stale(peer.address)) else { return };
        let is_former = |end: TcpEnd| match end.host {
            Host::Seed(seed) => end.start <= self.seeds[seed].last_start_before_restore,
            Host::Peer(_) => false,
        };
        let mut sessions = self.traffic.sessions.iter().filter(|((of, _), _)| *of == index);
        let has_former_session =
            sessions.any(|(_, id)| self.traffic.connections.get(*id).is_some_and(|it| is_former(it.ends[1])));
        if !has_former_session && peer.waiting() == 0 && truth.has_view(core.view()) {
            self.checker.truth_mut().set_current(peer.address);
        }
    }
}
