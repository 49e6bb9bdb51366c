//! The programs on the hosts, the seed shell's checks of versions, and the operator's upgrades and rollbacks.
//!
//! An old program is today's core with a lower maximum version. An old seed stores an entry above its range, and stops
//! when it would apply that entry.

use coterie_common::wire::message::SessionMessage;
use coterie_common::{Build, Message, Version, VersionRange, Wire};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Effect, Entry, Input, SessionId, hello};
use rand::RngExt;

use super::Simulation;
use super::queue::SimEvent;
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::model::tcp::Purpose;
use crate::plan::fault::Fault;

/// The ID of the session on which the operator requests upgrades. It has no connection.
const UPGRADER: SessionId = SessionId(u64::MAX - 1);

impl Simulation {
    // ---- programs ----

    /// Returns the highest version that the program on `host` supports.
    pub(super) fn max_version(&self, host: Host) -> Version {
        self.programs.get(&host).copied().unwrap_or(Version::LATEST)
    }

    fn versions_of_seed(&self, index: usize) -> VersionRange {
        VersionRange::up_to(self.max_version(Host::Seed(index)))
    }

    /// Sets the program of a host on which no process runs.
    pub(super) fn set_program(&mut self, host: Host, max_version: Version) {
        self.programs.insert(host, max_version);
        self.observe(&Observed::Installed { host, max_version });
    }

    /// Kills the process on a host and replaces its program.
    pub(super) fn install(&mut self, host: Host, max_version: Version) {
        let before = self.max_version(host);
        if self.has_process(host) && max_version != before {
            self.tally.marks.hit(if max_version > before {
                "programs_upgraded"
            } else {
                "programs_rolled_back"
            });
        }
        self.end_process(host);
        self.set_program(host, max_version);
    }

    // ---- the operator ----

    /// Requests an upgrade from the first seed, from index `first` on, that is ready.
    pub(super) fn request_upgrade(&mut self, first: usize, target: Version) {
        let is_ready = |index: &usize| self.seeds[*index].is_ready();
        if let Some(index) = (first..self.seeds.len()).chain(0..first).find(is_ready) {
            self.send_as_client(index, UPGRADER, SessionMessage::Upgrade(target));
        }
    }

    /// Passes a seed this release's versions and `request`, on a session without a connection.
    pub(super) fn send_as_client(&mut self, index: usize, session: SessionId, request: SessionMessage) {
        let start = self.seeds[index].process.start;
        for message in [Message::Versions(Build::own(Version::LATEST)), Message::Session(request)] {
            self.step_seed(index, start, Input::Session { session, wire: Wire::Native, message });
        }
    }

    /// Lowers the version of a bootstrap among `effects`, if the plan's log begins outdated.
    pub(super) fn outdate_bootstrap(&self, effects: &mut [Effect]) {
        for effect in effects.iter_mut().filter(|_| self.plan.swarm.has_outdated_log) {
            if let Effect::Propose(entry @ Entry { body: Body::Bootstrap { .. }, .. }) = effect {
                entry.version = Version(Version::OLDEST.0 - 1);
            }
        }
    }

    /// Notifies the operator that a seed is too old for a cluster at version `needed`.
    fn report_outdated(&mut self, index: usize, needed: Version, mark: &str) {
        self.tally.marks.hit(mark);
        self.after(self.plan.swarm.outdated_for, SimEvent::SeedOutdated { seed: index, needed });
    }

    /// Restarts a seed with a program that supports version `needed`, unless it has one.
    pub(super) fn upgrade_outdated_seed(&mut self, index: usize, needed: Version) {
        let host = Host::Seed(index);
        if self.max_version(host) < needed {
            self.tally.marks.hit("outdated_seeds_upgraded");
            self.apply_fault(&Fault::Install(host, needed));
            self.apply_fault(&Fault::Start(host));
        }
    }

    /// Upgrades every seed that is too old for an entry in any seed's log.
    pub(super) fn upgrade_outdated_seeds(&mut self) {
        let needed = self.seeds.iter().map(|seed| seed.replica.version()).max().unwrap_or_default();
        (0..self.seeds.len()).for_each(|index| self.upgrade_outdated_seed(index, needed));
    }

    // ---- the seed's shell ----

    /// Returns whether a starting seed refuses its store, because the store holds a version above its range.
    pub(super) fn refuses_store(&mut self, index: usize) -> bool {
        let stored = self.seeds[index].replica.version();
        let refuses = stored > self.max_version(Host::Seed(index));
        if refuses {
            self.sink
                .write_line(format_args!("{:>12} -- seed {index} refuses a store of version {stored}", ""));
            self.report_outdated(index, stored, "stores_refused");
        }
        refuses
    }

    /// Stops a seed that is about to apply an entry or a snapshot of a `version` above its range. Returns whether it
    /// has stopped.
    pub(super) fn stop_if_unsupported(&mut self, index: usize, version: Version) -> bool {
        let stops = version > self.max_version(Host::Seed(index));
        if stops {
            self.sink.write_line(format_args!("{:>12} -- seed {index} stops at version {version}", ""));
            self.end_process(Host::Seed(index));
            self.update_calm();
            self.report_outdated(index, version, "outdated_seeds_stopped");
        }
        stops
    }

    /// Returns whether seed `checker` accepts the versions of seed `checked` in a handshake.
    pub(super) fn accepts_versions(&mut self, checker: usize, checked: usize) -> bool {
        let Some(core) = &self.seeds[checker].process.core else { return false };
        let own = self.versions_of_seed(checker);
        let address = Host::Seed(checked).address().to_string();
        let accepts =
            hello::check_versions(own, core.registry(), &address, self.versions_of_seed(checked)).is_ok();
        if !accepts {
            self.report_outdated(checked, core.registry().version(), "outdated_seeds_rejected");
        }
        accepts
    }

    /// Passes the versions of seed `of` to the core of seed `by`, which has accepted its handshake.
    pub(super) fn state_versions(&mut self, by: usize, of: usize) {
        let input = Input::SeedVersions { seed: self.seeds[of].id, versions: self.versions_of_seed(of) };
        self.step_seed(by, self.seeds[by].process.start, input);
    }

    /// Closes a seed's connections with the seeds that do not support the cluster's new `version`.
    pub(super) fn close_outdated_seeds(&mut self, index: usize, version: Version) {
        let host = Host::Seed(index);
        for id in self.traffic.connections.of(host) {
            let Some(connection) = self.traffic.connections.get(id) else { continue };
            let side = connection.side(host);
            let is_current = connection.ends.iter().all(|end| *end == self.end(end.host));
            let other = connection.ends[1 - side].host;
            if matches!(connection.purpose, Purpose::Mesh(..))
                && connection.is_open(side)
                && is_current
                && self.has_process(other)
                && self.max_version(other) < version
            {
                self.tally.marks.hit("outdated_seeds_closed");
                // Raft runs beside the shell, so a leader may send its commit index before the connection closes.
                if let Host::Seed(to) = other
                    && self.seeds[index].replica.is_leader(self.seeds[index].id)
                    && self.rng.random_bool(0.5)
                {
                    self.send_append(index, to);
                }
                self.close_connection(id, host);
            }
        }
    }

    // ---- observation ----

    /// Reports a frame to the invariants if it is a close or the push of a topic. They need no other.
    pub(super) fn observe_frame(&mut self, id: u64, side: usize, message: &Message) {
        if matches!(message, Message::Close(_) | Message::Session(SessionMessage::Topic(_)))
            && let Some(connection) = self.traffic.connections.get(id)
        {
            let by = connection.ends[side].host;
            let from = connection.ends[1 - side].host;
            self.observe(&Observed::FrameReceived { by, from, message });
        }
    }

    /// Reports the bootstraps and upgrades among the effects of a seed's step to the invariants.
    pub(super) fn observe_version_proposals(&mut self, index: usize, effects: &[Effect]) {
        let Some(core) = &self.seeds[index].process.core else { return };
        for effect in effects {
            if let Effect::Propose(entry) = effect
                && matches!(entry.body, Body::Bootstrap { .. } | Body::Upgrade(_))
            {
                let by = Host::Seed(index);
                let observed =
                    Observed::VersionProposed { by, id: core.id(), registry: core.registry(), entry };
                self.checker.observe(self.now, &observed);
            }
        }
    }
}
