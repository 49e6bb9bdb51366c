//! The handshake on the mesh, the connections between seeds. Both ends send a hello, and send it again when their
//! history changes. A seed's history is the cluster ID and the seed records that its Raft log contains.
//!
//! A hello that passes the checks admits its sender to the mesh, and may admit it to Raft.

use coterie_common::net::Failure;
use coterie_common::net::connection::Handover;
use coterie_common::wire::codec::VERSION;
use coterie_common::wire::message::{CloseReason, LogHello, MeshMessage, SeedHello, SeedId};
use coterie_common::{Build, Message, Version, VersionRange};

use super::Node;
use super::connections::{ConnectionKind, SeedProcess};
use super::directories::OlderRun;
use super::handshakes::keys_of;
use crate::core::Counter;
use crate::core::Input;
use crate::core::hello::{check_versions, validate_hello};
use crate::raft::store::Identity;
use crate::tokio_shell::replication::RaftEndpoint;

impl Node {
    /// Builds this seed's hello.
    fn hello(&self) -> SeedHello {
        let list = self.handshakes.listed.values().map(|seed| (seed.to_string(), seed.key));
        let history = self.log.store.history();
        let first_epoch = self.log.store.first_epoch(self.first_epoch).entry().filter(|_| history.is_none());
        SeedHello {
            version: VERSION,
            id: self.identity.id,
            directory_id: self.identity.directory_id,
            address: self.options.own.to_string(),
            list: list.chain(first_epoch).collect(),
            history,
            directory: self.directories.own(),
            key_changes: self.options.key.as_ref().map_or_default(|key| key.changes.clone()),
        }
    }

    /// Sends this seed's hello on connection `id`.
    pub(super) fn send_hello(&mut self, id: u64) {
        // A seed that dials without stating its versions has no use for this seed's.
        let wants_versions = self.connections.get(id).is_some_and(|connection| {
            matches!(connection.kind, ConnectionKind::MeshOut(_)) || connection.build.is_some()
        });
        if wants_versions {
            self.send(id, &Message::Versions(Build::own(self.options.max_version)));
        }
        let hello = Message::Mesh(MeshMessage::Hello(Box::new(self.hello())));
        self.send(id, &hello);
    }

    /// Sends a new hello to the other seeds if the log's history has changed.
    pub(super) fn send_history_if_changed(&mut self) {
        if self.log.store.has_other_history(self.handshakes.sent_history.as_ref()) {
            self.handshakes.sent_history = self.log.store.history();
            self.resend_hello();
            for seed in self.handshakes.hellos.keys().copied().collect::<Vec<_>>() {
                self.update_raft_gate(seed);
            }
        }
    }

    /// Sends a new hello to the other seeds. This includes the connections whose first hello is still unanswered, because that
    /// hello is now stale. A new seed would otherwise wait forever for the history that records its directory.
    pub(super) fn resend_hello(&mut self) {
        let hello = Message::Mesh(MeshMessage::Hello(Box::new(self.hello())));
        for id in self.connections.ids_where(|kind| matches!(kind, ConnectionKind::MeshOut(_))) {
            self.send(id, &hello);
        }
    }

    /// Decides whether Raft may send to `seed`. It may if neither seed has a history, or if the history records the
    /// directory ID of the other seed and both belong to the same cluster.
    fn update_raft_gate(&self, seed: SeedId) {
        let Some(hello) = self.handshakes.hellos.get(&seed) else { return };
        let accepts_raft = match (self.log.store.history(), &hello.history) {
            (None, None) => true,
            // The first leader may have crashed with this cluster's bootstrap entry only on its own disk.
            (None, Some(theirs)) => theirs.has_directory(self.identity.id, self.identity.directory_id),
            (Some(own), theirs) => {
                let is_ours = theirs.as_ref().is_none_or(|theirs| theirs.cluster == own.cluster);
                is_ours && own.has_directory(seed, hello.directory_id)
            }
        };
        self.mesh.set_accepts_raft(seed, accepts_raft);
    }

    /// Handles the first hello on an inbound mesh connection.
    pub(super) fn handle_inbound_hello(&mut self, id: u64, hello: SeedHello) -> Result<(), Failure> {
        let Some(hello) = self.accept_hello(id, hello) else { return Ok(()) };
        self.connections.set_kind(id, ConnectionKind::MeshIn(hello.id));
        self.handshakes.dial_at_once(hello.id);
        self.send_hello(id);
        self.record_unsolicited_hello(hello)?;
        self.dial_leaving_voters();
        Ok(())
    }

    /// Handles a message on an outbound mesh connection.
    pub(super) fn handle_mesh_reply(
        &mut self,
        id: u64,
        seed: SeedId,
        message: MeshMessage,
    ) -> Result<(), Failure> {
        match message {
            MeshMessage::Hello(hello) => match self.accept_hello(id, *hello) {
                Some(hello) if hello.id == seed => self.handle_expected_hello(id, seed, hello)?,
                Some(hello) => self.handle_unexpected_hello(id, seed, hello)?,
                None => {}
            },
            other => self.step(Input::Mesh { from: seed, message: other }),
        }
        Ok(())
    }

    /// Handles a message on an inbound mesh connection.
    pub(super) fn handle_mesh_message(
        &mut self,
        id: u64,
        seed: SeedId,
        message: MeshMessage,
    ) -> Result<(), Failure> {
        match message {
            MeshMessage::Hello(hello) => match self.accept_hello(id, *hello) {
                Some(hello) => self.record_unsolicited_hello(hello),
                None => Ok(()),
            },
            other => {
                if let MeshMessage::Directory(state) = &other
                    && let Some(hello) = self.handshakes.hellos.get(&seed)
                    && hello.directory.process == state.process
                {
                    self.directories.remember(hello.directory_id, *state);
                }
                self.step(Input::Mesh { from: seed, message: other });
                Ok(())
            }
        }
    }

    /// Completes the handshake with a dialled seed that has answered with the expected ID.
    fn handle_expected_hello(&mut self, id: u64, seed: SeedId, hello: SeedHello) -> Result<(), Failure> {
        let directory_id = hello.directory_id;
        let address = hello.address.clone();
        let key_changes = hello.key_changes.clone();
        if let (Some(connection), Some(entry)) = (self.connections.get(id), self.handshakes.entry(seed)) {
            let raft = || self.log.open_client(entry.clone(), self.raft_endpoint(hello.directory.process));
            self.mesh.connect(seed, id, &connection.outbox, raft);
        }
        if let Some(redial) = self.handshakes.redials.get_mut(&seed) {
            redial.backoff.reset();
        }
        self.set_connection_warning(seed, None);
        self.record_hello(hello)?;
        // Handling the hello may have closed this connection.
        if self.connections.get(id).is_some() {
            self.step(Input::SeedUp { seed, directory_id, address, key_changes });
        }
        Ok(())
    }

    /// Handles a dialled seed that answers with an unexpected ID. A new seed derives IDs from its seed list, and they
    /// are wrong if the cluster has changed since. Such a seed uses the hello, and any other seed logs a warning.
    /// Both close the connection, because it is recorded under the wrong ID.
    fn handle_unexpected_hello(&mut self, id: u64, seed: SeedId, hello: SeedHello) -> Result<(), Failure> {
        if self.log.store.history().is_none() && hello.history.is_some() {
            self.record_unsolicited_hello(hello)?;
        } else {
            self.warnings.warn(
                self.clock.now(),
                "id",
                &format!(
                    "expected the seed with ID {seed} at its address, but ID {} answered; this is normal during \
                     seed-replace, otherwise check the seed lists",
                    hello.id
                ),
            );
        }
        if let Some(connection) = self.connections.get(id) {
            connection.outbox.close();
        }
        Ok(())
    }

    /// Records a hello that did not come from dialling the sender's ID. A seed list may mix two clusters that use the
    /// same ID. In that case the seed that answered the dial keeps the ID.
    fn record_unsolicited_hello(&mut self, hello: SeedHello) -> Result<(), Failure> {
        let held = self.handshakes.hellos.get(&hello.id).and_then(SeedHello::cluster);
        let clusters_differ = held.zip(hello.cluster()).is_some_and(|(held, other)| held != other);
        if clusters_differ && self.connections.has_kind(ConnectionKind::MeshOut(hello.id)) {
            return Ok(());
        }
        self.record_hello(hello)
    }

    fn record_hello(&mut self, hello: SeedHello) -> Result<(), Failure> {
        let seed = hello.id;
        self.handshakes.hellos.insert(seed, hello);
        self.update_raft_gate(seed);
        self.poll_raft_start()
    }

    // ---- checks ----

    /// Validates a hello and returns it if its sender may be in this seed's cluster. Otherwise closes the connection
    /// with the reason. Both ends check every hello, because either history may have changed.
    fn accept_hello(&mut self, id: u64, hello: SeedHello) -> Option<SeedHello> {
        let own = self.hello();
        let address = hello.address.clone();
        let versions = self.versions_at(id);
        let checked = validate_hello(&own, self.core.registry(), hello).and_then(|hello| {
            check_versions(
                VersionRange::up_to(self.options.max_version),
                self.core.registry(),
                &address,
                versions,
            )?;
            self.check_directory(&hello)?;
            Ok(hello)
        });
        match checked {
            Ok(hello) => {
                self.connections.set_seed_process(id, SeedProcess::from_hello(&hello));
                self.directories.remember(hello.directory_id, hello.directory);
                self.step(Input::SeedVersions { seed: hello.id, versions });
                if let Some(history) = &hello.history {
                    // A seed that was added while this one was down may now lead, and be the only source of the entry
                    // that added it.
                    self.options.auth.add_unknown_seeds(keys_of(history.seeds.values()));
                    let cluster = history.cluster;
                    let index = hello.directory.committed.index;
                    self.step(Input::CommittedBefore { cluster, index });
                }
                Some(hello)
            }
            Err(reason) => {
                let cause = match &reason {
                    CloseReason::Rejected(cause) => cause.clone(),
                    other => other.to_string(),
                };
                self.warnings.warn(self.clock.now(), &address, &format!("rejected seed {address}: {cause}"));
                self.close_with_reason(id, reason);
                None
            }
        }
    }

    /// Returns the versions that the other end of a connection supports.
    fn versions_at(&self, id: u64) -> VersionRange {
        Build::versions_of(self.connections.get(id).and_then(|connection| connection.build.as_ref()))
    }

    /// Closes the connections with seeds that do not support the cluster version. Such a seed was rolled back while
    /// the upgrade was being committed. This seed sends the reason in the next handshake.
    pub(super) fn close_outdated_seeds(&mut self) {
        let version = self.core.registry().version().max(Version::OLDEST);
        for id in self.connections.ids_where(ConnectionKind::is_mesh) {
            if self.connections.process_at(id).is_some() && !self.versions_at(id).contains(version) {
                self.close_with_reason(
                    id,
                    CloseReason::Rejected(format!("the cluster is now at version {version}")),
                );
            }
        }
    }

    /// Checks that the sender of `hello` runs on the original directory and not on a copy.
    fn check_directory(&mut self, hello: &SeedHello) -> Result<(), CloseReason> {
        self.directories.check(hello, self.log.consensus())?;
        let older = self.directories.find_older_runs(hello, &self.connections);
        older.into_iter().try_for_each(|(process, ids)| self.check_older_run(process, &ids))
    }

    /// Checks whether an earlier process with the same directory ID is still running. Some of its connections `ids` may
    /// be dead, so it is pinged on all of them. The new process is rejected until the earlier one has timed out, and
    /// counts as a copy if the earlier one answers.
    fn check_older_run(&mut self, process: u64, ids: &[u64]) -> Result<(), CloseReason> {
        match self.directories.poll_older_run(self.clock.now(), process) {
            OlderRun::Running => {
                let text = "another running process uses the same data directory ID";
                return Err(CloseReason::DirectoryCopy(text.to_owned()));
            }
            OlderRun::TimedOut => {
                ids.iter().for_each(|id| self.close_with_reason(*id, CloseReason::Silent));
                return Ok(());
            }
            OlderRun::NeedsPing => ids.iter().for_each(|id| self.send(*id, &Message::Ping { nonce: 0 })),
            OlderRun::Pending => {}
        }
        let text = "another process is connected with the same data directory ID; checking whether it is still \
                    running";
        Err(CloseReason::Rejected(text.to_owned()))
    }

    // ---- Raft connections ----

    /// Returns this seed's end of a Raft connection with the process `to`.
    fn raft_endpoint(&self, to: u64) -> RaftEndpoint {
        let Identity { id, directory_id } = self.identity;
        let process = self.directories.own().process;
        let hello = LogHello { from: id, directory_id, process, has_history: false, to };
        let auth = self.options.auth.clone();
        RaftEndpoint { me: self.options.address, hello, store: self.log.store.clone(), auth }
    }

    /// Serves an inbound Raft connection for as long as the same process's mesh connection stays open. Closes it if
    /// there is no such mesh connection.
    pub(super) fn handle_raft_connection(&mut self, handover: Handover) {
        let theirs = handover.hello;
        let seed_process = SeedProcess { directory_id: theirs.directory_id, process: theirs.process };
        let mesh_connection = self.connections.dialled_by(theirs.from, seed_process);
        let Some(id) = mesh_connection.filter(|_| theirs.to == self.directories.own().process) else {
            return self.core.count(Counter::LogConnectionsRefused);
        };
        let own = self.raft_endpoint(theirs.process);
        let server = self.log.spawn_server(own, handover);
        self.connections.attach_raft_server(id, server);
    }
}
