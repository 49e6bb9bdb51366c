//! The state that all handlers share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use axum::http::Method;
use coterie_common::Address;
use coterie_common::base::clock::Clock;

use super::directory::Directory;
use super::error::ConsulError;
use super::quorum::Quorum;
use super::unsupported::UnsupportedLog;
use super::{ConsulCounters, ConsulSettings};
use crate::http::access::Endpoints;
use crate::http::state::HttpState;
use crate::node_names::generated_name;

/// The state that all handlers share.
#[derive(Clone, Debug)]
pub(super) struct ConsulState {
    pub(super) http: HttpState,
    pub(super) settings: Arc<ConsulSettings>,
    pub(super) quorum: Arc<Quorum>,
    counters: Arc<ConsulCounters>,
    directory: Arc<Mutex<Directory>>,
    unsupported: Arc<Mutex<UnsupportedLog>>,
    clock: Clock,
}

impl ConsulState {
    pub(super) fn new(http: HttpState, settings: ConsulSettings, counters: Arc<ConsulCounters>) -> Self {
        ConsulState {
            http,
            settings: Arc::new(settings),
            quorum: Arc::new(Quorum::new()),
            counters,
            directory: Arc::default(),
            unsupported: Arc::default(),
            clock: Clock::start(),
        }
    }

    pub(super) fn datacenter(&self) -> &str {
        &self.settings.datacenter
    }

    pub(super) fn counters(&self) -> &ConsulCounters {
        &self.counters
    }

    /// Logs a request for a feature that Coterie lacks, unless its kind is in the log already.
    pub(super) async fn log_unsupported(
        &self,
        ends: Option<Endpoints>,
        request: (&Method, &str),
        reason: &str,
    ) {
        let from = ends.map(|ends| ends.remote.to_canonical());
        let line = self.unsupported.lock().unwrap_or_else(PoisonError::into_inner).record(
            self.clock.now(),
            from,
            request,
            reason,
        );
        if let Some(line) = line {
            self.http.node.log(line).await;
        }
    }

    /// Locks the directory as it is.
    pub(super) fn lock_directory(&self) -> MutexGuard<'_, Directory> {
        self.directory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Brings the directory up to the node's view, and locks it. Fails while the node has no complete view.
    pub(super) fn directory(&self) -> Result<MutexGuard<'_, Directory>, ConsulError> {
        let mut directory = self.lock_directory();
        let (view, catalog) = self.http.view_and_catalog()?;
        if view.epoch > directory.view().epoch && !self.http.known.borrow().is_saved() {
            self.quorum.record_contact();
        }
        directory.update(view, catalog);
        Ok(directory)
    }

    /// Updates the directory after each change of the view, which wakes the blocking queries that it concerns.
    pub(super) async fn follow(&self) {
        let mut known = self.http.known.subscribe();
        loop {
            drop(self.directory());
            if known.changed().await.is_err() {
                return;
            }
        }
    }

    /// Returns the address of this node's cluster port.
    pub(super) fn address(&self) -> Address {
        self.http.node.member_address().unwrap_or_else(|| self.http.options.local.into())
    }

    /// Returns the name of this node. A peer that is not in its view has its generated name.
    pub(super) fn node_name(&self) -> String {
        let Some(address) = self.http.node.member_address() else {
            return generated_name(self.address()).replacen("peer", "seed", 1);
        };
        let in_view = |directory: MutexGuard<'_, Directory>| {
            Some(directory.names().name(directory.view().at(address)?))
        };
        self.directory().ok().and_then(in_view).unwrap_or_else(|| generated_name(address))
    }
}
