//! The interface through which the HTTP server and the hooks query a seed or peer.

use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use coterie_common::access::denials::Denial;
use coterie_common::health::warnings::Warning;
use coterie_common::state::record::{Topic, TopicState};
use coterie_common::wire::message::{ClusterId, ExitStatement, MemberChange};
use coterie_common::{Address, Catalog, EventLine, KnownLeaders, Rejection, Token};
use tokio::sync::watch;

use crate::Metric;
use crate::candidates::CandidateApi;
use crate::known::KnownMembers;
use crate::message_history::MessageHistory;
use crate::node_future::NodeFuture;
use crate::registrations::Registrations;

/// The state of a topic, the reason why the node cannot follow it, or `None` until the node knows either.
pub type KnownTopic = Option<Result<Arc<TopicState>, Rejection>>;

/// The operations that a seed or peer provides to the integrations.
pub trait NodeApi: fmt::Debug + Send + Sync + 'static {
    /// Keeps `known` up to date, for as long as the node runs.
    fn follow(&self, known: Arc<watch::Sender<KnownMembers>>) -> NodeFuture<()>;

    /// Returns a receiver of the elections' leaders. It is current while [`follow`](Self::follow) runs.
    fn leaders(&self) -> watch::Receiver<KnownLeaders>;

    /// Returns a receiver of the catalog, which is `None` until the node has a complete view. While
    /// [`follow`](Self::follow) runs, the catalog is updated no later than the view.
    fn catalog(&self) -> watch::Receiver<Option<Arc<Catalog>>>;

    /// Follows `topic` until the receiver and its clones are dropped. A call must not open a session of its own.
    ///
    /// The default is a closed channel, for a node that has no topics.
    fn watch_topic(&self, _topic: Topic) -> watch::Receiver<KnownTopic> {
        watch::channel(None).1
    }

    /// Returns the address at which this host reaches the node now, if the node can change its address.
    fn local_address(&self) -> Option<SocketAddr> {
        None
    }

    /// Returns the address at which the other nodes reach a peer now. Returns `None` for a seed.
    fn member_address(&self) -> Option<Address> {
        None
    }

    /// Returns the node's current metrics.
    fn metrics(&self) -> NodeFuture<Vec<Metric>>;

    /// Returns the addresses of the seeds to query, in the order in which to try them.
    fn seeds(&self) -> NodeFuture<Vec<String>>;

    /// Broadcasts `content` to all members.
    fn broadcast(&self, content: Bytes) -> NodeFuture<Result<(), String>>;

    /// Returns the history of a peer's broadcasts, which it records from the first call on. Returns `None` for a seed.
    fn messages(&self) -> Option<watch::Receiver<MessageHistory>> {
        None
    }

    /// Changes a peer's own state and waits for the commit. Returns `None` for a seed, which has no such state.
    ///
    /// `claim` names the requester in the history.
    fn change_member(
        &self,
        _change: MemberChange,
        _claim: String,
    ) -> Option<NodeFuture<Result<(), Rejection>>> {
        None
    }

    /// Makes the present values of a peer's tags `keys` outlast a restart, if it has a place for them. Returns `None` for a
    /// seed.
    fn save_tags(&self, _keys: Vec<String>) -> Option<NodeFuture<Result<(), String>>> {
        None
    }

    /// Returns the candidates that a peer runs for HTTP clients, or `None` for a seed.
    fn candidates(&self) -> Option<&dyn CandidateApi> {
        None
    }

    /// Returns the cluster that has last admitted a peer. Returns `None` for a seed.
    fn own_cluster(&self) -> Option<ClusterId> {
        None
    }

    /// Makes a peer report to the seeds that the process behind `statement` has ended.
    fn report_exit(&self, _statement: ExitStatement) -> NodeFuture<()> {
        Box::pin(async {})
    }

    /// Checks that a signed token allows reads. Returns `None` for a peer, which does not know the revocations.
    fn check_token(&self, _token: Token) -> Option<NodeFuture<Result<(), Rejection>>> {
        None
    }

    /// Writes `line` to the event log.
    fn log(&self, line: EventLine) -> NodeFuture<()>;

    /// Logs and counts a request that the access rules have refused.
    fn record_denial(&self, denial: Denial) -> NodeFuture<()>;

    /// Sets the node's health `warning`, or clears it if `detail` is `None`.
    fn set_warning(&self, warning: Warning, detail: Option<String>) -> NodeFuture<()>;

    /// Returns the store of HTTP registrations, which only the `peer` program has.
    fn registrations(&self) -> Option<Registrations> {
        None
    }

    /// Shuts the node down gracefully. A peer leaves the cluster first.
    fn leave(&self) -> NodeFuture<()>;
}
