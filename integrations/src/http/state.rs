//! The configuration and state that all request handlers share.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use coterie_common::net::check::check;
use coterie_common::net::{Authenticator, Identity};
use coterie_common::state::pinned::REJOIN_WARNING;
use coterie_common::{Catalog, Role, View, Wire, majority};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;

use crate::Metric;
use crate::http::problem::Problem;
use crate::http::recent_topics::RecentTopics;
use crate::http::refusals::Refusals;
use crate::http::seed_client::SeedClient;
use crate::known::KnownMembers;
use crate::node::NodeApi;

/// The maximum number of event streams and long polls. The remaining connections stay available for health checks.
const READERS_MAX: usize = 192;

/// How long `/ready` waits for a seed's status to explain a failure. Readiness probes often time out after 1 s.
const CAUSE_TIME_MAX: Duration = Duration::from_millis(500);

/// Provides the metrics of the other integrations, which are built on this server.
pub(crate) trait MetricSource: std::fmt::Debug + Send + Sync {
    fn metrics(&self) -> Vec<Metric>;
}

/// The configuration of the HTTP server.
#[derive(Debug)]
pub(crate) struct HttpOptions {
    /// Whether the node is a seed or a peer.
    pub(crate) role: Role,
    /// The node's cluster address, as reachable from this host.
    pub(crate) local: SocketAddr,
    /// The address of `--dns`.
    #[cfg_attr(not(feature = "consul"), expect(dead_code, reason = "only Consul's API shows it"))]
    pub(crate) dns: Option<SocketAddr>,
    /// The current content of `--http-token`.
    pub(crate) token: Option<watch::Receiver<String>>,
    /// The current content of `--http-read-token`.
    pub(crate) read_token: Option<watch::Receiver<String>>,
    /// The file with the address at which `coterie up` accepts commands.
    pub(crate) orders: Option<PathBuf>,
    /// The authenticator for connections to other nodes.
    pub(crate) auth: Authenticator,
    /// The metrics that `/metrics` adds to those of the node.
    pub(crate) metrics: Box<dyn MetricSource>,
}

/// The state that all request handlers share.
#[derive(Clone, Debug)]
pub(crate) struct HttpState {
    pub(crate) options: Arc<HttpOptions>,
    pub(crate) node: Arc<dyn NodeApi>,
    pub(crate) known: Arc<watch::Sender<KnownMembers>>,
    pub(crate) recent_topics: RecentTopics,
    pub(crate) refusals: Refusals,
    /// The permits for event streams and long polls.
    readers: Arc<Semaphore>,
}

impl HttpState {
    pub(crate) fn new(
        options: HttpOptions,
        node: Arc<dyn NodeApi>,
        known: Arc<watch::Sender<KnownMembers>>,
    ) -> Self {
        HttpState {
            options: Arc::new(options),
            node,
            known,
            recent_topics: RecentTopics::default(),
            refusals: Refusals::new(),
            readers: Arc::new(Semaphore::new(READERS_MAX)),
        }
    }

    /// Returns a client for the node's seeds.
    pub(crate) fn seeds(&self) -> SeedClient<'_> {
        SeedClient { auth: &self.options.auth, node: &*self.node }
    }

    /// Returns the node's state. Fails until it has a complete view, so that no client mistakes the cluster for empty.
    pub(crate) fn loaded(&self) -> Result<watch::Ref<'_, KnownMembers>, Problem> {
        let known = self.known.borrow();
        let detail = match known.withheld() {
            _ if known.is_loaded() => return Ok(known),
            Some(_) => format!("this node has no view of the members yet: {REJOIN_WARNING}; retry later"),
            None => "this node has no view of the members".to_owned(),
        };
        Err(Problem(StatusCode::SERVICE_UNAVAILABLE, detail))
    }

    /// Returns the view. Fails like [`loaded`](Self::loaded).
    pub(crate) fn view(&self) -> Result<Arc<View>, Problem> {
        Ok(Arc::clone(self.loaded()?.view()))
    }

    /// Returns the view for a request about leaders or owners. Also fails for a saved view, which comes without them.
    pub(crate) fn own_view(&self) -> Result<Arc<View>, Problem> {
        if self.known.borrow().is_saved() {
            let detail = "this peer has not joined yet, and has saved only the members and services";
            return Err(Problem(StatusCode::SERVICE_UNAVAILABLE, detail.to_owned()));
        }
        self.view()
    }

    /// Returns the view and the services at its epoch. Fails like [`loaded`](Self::loaded).
    pub(crate) fn view_and_catalog(&self) -> Result<(Arc<View>, Arc<Catalog>), Problem> {
        let known = self.loaded()?;
        Ok((Arc::clone(known.view()), Arc::clone(known.catalog())))
    }

    /// Fails unless the node is ready, as `--check` reports it, and this server has its view.
    pub(crate) async fn check_ready(&self) -> Result<(), Problem> {
        let local = self.node.local_address().unwrap_or(self.options.local).to_string();
        let checked = check(&self.options.auth, self.options.role, &local, Identity::Any(Wire::Native)).await;
        checked.map_err(|reason| Problem(StatusCode::SERVICE_UNAVAILABLE, reason.to_string()))?;
        self.own_view().map(drop)
    }

    /// Returns the reason why the seeds cannot commit, if a seed's status shows one.
    ///
    /// `/ready` needs no token in a secure cluster, so the text has counts but no addresses or health warnings.
    pub(crate) async fn seed_outage(&self) -> Option<String> {
        let is_peer = self.options.role == Role::Peer;
        let Ok(status) = timeout(CAUSE_TIME_MAX, self.seeds().any_status()).await.ok()? else {
            let cause = "cannot query any seed; check that the seeds are running and reachable";
            return is_peer.then(|| cause.to_owned());
        };
        let seed = if is_peer { "the queried seed" } else { "it" };
        let voters = status.seeds.iter().filter(|(_, votes)| *votes).count();
        let available = status.available;
        let required = majority(voters);
        let cause = if status.seeds.is_empty() {
            format!("{seed} is waiting to bootstrap a cluster or to be added to one")
        } else if available < required as u64 {
            format!("no quorum ({available} of {voters} voting seeds available, {required} required)")
        } else if status.stale_for.is_some() {
            format!("{seed} has no leader that can commit, or is catching up with the Raft log")
        } else {
            return None;
        };
        Some(format!("{cause}; run `coterie status` for details"))
    }

    /// Acquires a permit for an event stream or a long poll. Fails if all are in use.
    pub(crate) fn acquire_reader_permit(&self) -> Result<OwnedSemaphorePermit, Problem> {
        let full = |_| {
            let detail = format!("too many event streams and long polls (limit {READERS_MAX}); retry later");
            Problem(StatusCode::SERVICE_UNAVAILABLE, detail)
        };
        Arc::clone(&self.readers).try_acquire_owned().map_err(full)
    }
}
