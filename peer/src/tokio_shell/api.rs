//! The peer's implementation of the interface that the HTTP server and the hooks use.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use bytes::Bytes;
use coterie_common::access::denials::Denial;
use coterie_common::health::warnings::Warning;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::state::record::Topic;
use coterie_common::wire::message::{ClusterId, ExitReport, ExitStatement, MemberChange, Witness};
use coterie_common::{Address, Catalog, Epoch, EventLine, KnownLeaders, RejectReason, Rejection, Role};
use coterie_integrations::{
    CandidateApi, Integrations, KnownMembers, KnownTopic, MessageHistory, Metric, NodeFuture, Registrations,
    RunningHooks,
};
use tokio::runtime;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::task::coop::unconstrained;

use super::last_data::{self, CatalogSender, SaveTimes};
use super::metrics::{metrics, service_metrics};
use super::node::{Handle, PeerEvent, Topics};
use super::programs::Programs;
use super::view_backlog::{ViewEvents, forward_view_events};
use crate::core::SavedView;

/// Starts `integrations` for a running peer, which must not serve programs on them. Call it on the peer's runtime.
pub fn start_integrations(
    integrations: Integrations,
    peer: &Handle,
    auth: Authenticator,
) -> Result<RunningHooks, Failure> {
    start_with_registrations(integrations, peer, auth, None, Programs::new(peer.clone()), None)
}

/// Starts `integrations` for a running peer. With a store, programs can register instances over HTTP. `saved` is
/// the view of an earlier process, with its times.
pub(super) fn start_with_registrations(
    integrations: Integrations,
    peer: &Handle,
    auth: Authenticator,
    registrations: Option<Registrations>,
    candidates: Programs,
    saved: Option<(SavedView, SaveTimes)>,
) -> Result<RunningHooks, Failure> {
    if integrations.reads_services() {
        peer.services().start_reading();
    }
    let (served, catalog) = watch::channel(None);
    let api = PeerApi {
        peer: peer.clone(),
        catalog: if saved.is_some() { catalog } else { peer.services().catalog() },
        saved: Mutex::new(saved.map(|saved| (saved, served))),
        candidates,
        registrations,
        runtime: runtime::Handle::current(),
        messages: OnceLock::new(),
    };
    integrations.start(Role::Peer, peer.local_address(), auth, Arc::new(api))
}

/// A `NodeApi` backed by a running peer.
#[derive(Debug)]
struct PeerApi {
    peer: Handle,
    /// The catalog that the integrations serve.
    catalog: watch::Receiver<Option<Arc<Catalog>>>,
    /// The saved view and the sender of `catalog`, until `follow` takes them.
    saved: Mutex<Option<((SavedView, SaveTimes), CatalogSender)>>,
    candidates: Programs,
    registrations: Option<Registrations>,
    /// The peer's own runtime.
    runtime: runtime::Handle,
    /// The history of broadcasts, once a client has requested them.
    messages: OnceLock<watch::Receiver<MessageHistory>>,
}

impl coterie_integrations::NodeApi for PeerApi {
    fn follow(&self, known: Arc<watch::Sender<KnownMembers>>) -> NodeFuture<()> {
        let handle = self.peer.clone();
        if let Some((saved, served)) = self.saved.lock().unwrap_or_else(PoisonError::into_inner).take() {
            let peer = handle.clone();
            let reaches_quorum = move || -> NodeFuture<bool> {
                let peer = peer.clone();
                Box::pin(async move { peer.status().await.is_some_and(|status| status.reaches_quorum) })
            };
            self.runtime.spawn(last_data::serve(
                saved,
                reaches_quorum,
                handle.services().catalog(),
                served,
                Arc::clone(&known),
            ));
        }
        let (sender, mut batches) = mpsc::channel(1);
        self.runtime.spawn(forward_view_events(self.peer.subscribe(), sender));
        Box::pin(async move {
            let mut events = ViewEvents::new();
            // Read the whole view at the start, and again after a reset or after missing events.
            while let Some(status) = handle.status().await {
                match status.catalog {
                    Some(catalog) => known.send_modify(|known| known.reset(status.view, catalog)),
                    // The peer has not joined yet, or has discarded its view.
                    None if status.view.epoch == Epoch(0) => {}
                    None => known.send_modify(|known| known.withhold(status.view.epoch)),
                }
                let mut is_following = true;
                while is_following {
                    if events.is_empty() {
                        let Some(batch) = batches.recv().await else { return };
                        events = batch;
                    }
                    known.send_modify(|known| is_following = apply_events(known, &mut events));
                }
            }
        })
    }

    fn leaders(&self) -> watch::Receiver<KnownLeaders> {
        self.peer.elections().leaders()
    }

    fn catalog(&self) -> watch::Receiver<Option<Arc<Catalog>>> {
        self.catalog.clone()
    }

    fn watch_topic(&self, topic: Topic) -> watch::Receiver<KnownTopic> {
        let (topics, (known, receiver)) = (self.peer.topics().clone(), watch::channel(None));
        tokio::spawn(async move {
            tokio::select! {
                () = known.closed() => {}
                Err(rejection) = forward_topic(&topics, topic, &known) => drop(known.send(Some(Err(rejection)))),
            }
        });
        receiver
    }

    fn local_address(&self) -> Option<SocketAddr> {
        Some(self.peer.local_address())
    }

    fn member_address(&self) -> Option<Address> {
        Some(self.peer.member_address())
    }

    fn metrics(&self) -> NodeFuture<Vec<Metric>> {
        let (handle, candidates) = (self.peer.clone(), self.candidates.metrics());
        let registered = Registrations::metrics(self.registrations.as_ref());
        Box::pin(async move {
            let Some(status) = handle.status().await else { return Vec::new() };
            let own = service_metrics(&handle.services().desired(), &handle.services().desired_instances());
            metrics(&status).into_iter().chain(candidates).chain(registered).chain(own).collect()
        })
    }

    fn seeds(&self) -> NodeFuture<Vec<String>> {
        let handle = self.peer.clone();
        Box::pin(async move { handle.seeds().await.unwrap_or_default() })
    }

    fn broadcast(&self, content: Bytes) -> NodeFuture<Result<(), String>> {
        let handle = self.peer.clone();
        Box::pin(async move {
            if handle.status().await.is_none_or(|status| status.incarnation.is_none()) {
                return Err("this peer is not a member now; retry when /ready returns 200".to_owned());
            }
            handle.broadcast(content).await;
            Ok(())
        })
    }

    fn messages(&self) -> Option<watch::Receiver<MessageHistory>> {
        let start_recording = || {
            let (history, receiver) = watch::channel(MessageHistory::default());
            // The HTTP thread has a low priority, so it would lag behind a burst.
            self.runtime.spawn(record_messages(self.peer.subscribe(), history));
            receiver
        };
        Some(self.messages.get_or_init(start_recording).clone())
    }

    fn change_member(
        &self,
        change: MemberChange,
        claim: String,
    ) -> Option<NodeFuture<Result<(), Rejection>>> {
        let handle = self.peer.clone();
        // A task of its own undoes a rejected change even if the client has disconnected.
        let committing = tokio::spawn(async move { handle.commit_change(change, "http", claim).await });
        Some(Box::pin(async move {
            committing
                .await
                .unwrap_or_else(|error| Err(Rejection::new(RejectReason::Ended, error.to_string())))
        }))
    }

    fn save_tags(&self, keys: Vec<String>) -> Option<NodeFuture<Result<(), String>>> {
        let handle = self.peer.clone();
        Some(Box::pin(async move { handle.save_tags(keys).await.unwrap_or(Ok(())) }))
    }

    fn candidates(&self) -> Option<&dyn CandidateApi> {
        Some(&self.candidates)
    }

    fn own_cluster(&self) -> Option<ClusterId> {
        self.peer.exit_statement().borrow().as_ref().map(|it| it.cluster)
    }

    fn report_exit(&self, statement: ExitStatement) -> NodeFuture<()> {
        let handle = self.peer.clone();
        let report = ExitReport::new(statement, Witness::Peer(handle.member_address()));
        Box::pin(async move { handle.report_exit(report).await })
    }

    fn log(&self, line: EventLine) -> NodeFuture<()> {
        let handle = self.peer.clone();
        Box::pin(async move { handle.log(line).await })
    }

    fn record_denial(&self, denial: Denial) -> NodeFuture<()> {
        let handle = self.peer.clone();
        Box::pin(async move { handle.record_denial(denial).await })
    }

    fn set_warning(&self, warning: Warning, detail: Option<String>) -> NodeFuture<()> {
        let handle = self.peer.clone();
        Box::pin(async move { handle.set_warning(warning, detail).await })
    }

    fn registrations(&self) -> Option<Registrations> {
        self.registrations.clone()
    }

    fn leave(&self) -> NodeFuture<()> {
        let handle = self.peer.clone();
        Box::pin(async move { handle.stop().await })
    }
}

/// Moves `events` into `known`. Returns `false`, and leaves the later events, if the caller must read the whole view.
fn apply_events(known: &mut KnownMembers, events: &mut ViewEvents) -> bool {
    while let Some(event) = events.pop_front() {
        match event {
            PeerEvent::Changed { epoch, catalog: None, .. } => known.withhold(epoch),
            // Only the status names the cluster.
            PeerEvent::Changed { .. } if known.view().cluster().is_none() || known.is_saved() => {
                return false;
            }
            PeerEvent::Changed { epoch, changes, catalog: Some(catalog), .. } => {
                known.apply(epoch, &changes, catalog);
            }
            PeerEvent::Skipped => known.mark_gap(),
            PeerEvent::Reset | PeerEvent::Complete => return false,
            PeerEvent::Message(_)
            | PeerEvent::Sent(_)
            | PeerEvent::Missed(_)
            | PeerEvent::TagsRejected { .. } => {}
        }
    }
    true
}

/// Appends each broadcast and each loss to `history`.
async fn record_messages(mut events: broadcast::Receiver<PeerEvent>, history: watch::Sender<MessageHistory>) {
    loop {
        // The peer can send more events in one turn than Tokio's budget would let this task take.
        match unconstrained(events.recv()).await {
            Ok(PeerEvent::Message(rumor) | PeerEvent::Sent(rumor)) => {
                history.send_modify(|history| history.push_message(rumor));
            }
            Ok(PeerEvent::Missed(missed)) => history.send_modify(|history| history.push_missed(missed.count)),
            Ok(
                PeerEvent::Changed { .. }
                | PeerEvent::Complete
                | PeerEvent::Reset
                | PeerEvent::Skipped
                | PeerEvent::TagsRejected { .. },
            ) => {}
            // Any of the dropped events may have been a message or a notice.
            Err(RecvError::Lagged(count)) => history.send_modify(|history| history.push_missed(count)),
            Err(RecvError::Closed) => return,
        }
    }
}

/// Copies each state of `topic` to `known`. The subscription uses the sessions that the peer already has.
async fn forward_topic(
    topics: &Topics,
    topic: Topic,
    known: &watch::Sender<KnownTopic>,
) -> Result<!, Rejection> {
    let mut subscription = topics.watch(topic).await?;
    loop {
        known.send_replace(Some(Ok(subscription.next().await?)));
    }
}
