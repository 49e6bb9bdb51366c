//! The peer's implementation of the interface that the HTTP server and the hooks use.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use coterie_common::message::MemberChange;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::record::Topic;
use coterie_common::{Address, Catalog, Epoch, KnownLeaders, RejectReason, Rejection, Role};
use coterie_integrations::{
    CandidateApi, Integrations, KnownMembers, KnownTopic, Metric, NodeFuture, Registrations, RunningHooks,
};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;

use super::http_candidates::HttpCandidates;
use super::metrics::{metrics, service_metrics};
use super::node::{Handle, PeerEvent, Topics};

/// Starts `integrations` for a running peer.
pub fn start_integrations(
    integrations: Integrations,
    peer: &Handle,
    auth: Authenticator,
) -> Result<RunningHooks, Failure> {
    start_with_registrations(integrations, peer, auth, None)
}

/// Starts `integrations` for a running peer. With a store, programs can register instances over HTTP.
pub(super) fn start_with_registrations(
    integrations: Integrations,
    peer: &Handle,
    auth: Authenticator,
    registrations: Option<Registrations>,
) -> Result<RunningHooks, Failure> {
    if integrations.reads_services() {
        peer.services().start_reading();
    }
    let api = PeerApi(peer.clone(), HttpCandidates::new(peer.clone()), registrations);
    integrations.start(Role::Peer, peer.local_address(), auth, Arc::new(api))
}

/// A `NodeApi` backed by a running peer.
#[derive(Debug)]
struct PeerApi(Handle, HttpCandidates, Option<Registrations>);

impl coterie_integrations::NodeApi for PeerApi {
    fn follow(&self, known: Arc<watch::Sender<KnownMembers>>) -> NodeFuture<()> {
        let handle = self.0.clone();
        let mut events = self.0.subscribe();
        Box::pin(async move {
            // Read the whole view at the start, and again after a reset or after missing events.
            while let Some(status) = handle.status().await {
                match status.catalog {
                    Some(catalog) => known.send_modify(|known| known.reset(status.view, catalog)),
                    // The peer has not joined yet, or has discarded its view.
                    None if status.view.epoch == Epoch(0) => {}
                    None => known.send_modify(|known| known.withhold(status.view.epoch)),
                }
                loop {
                    match events.recv().await {
                        Ok(PeerEvent::Changed { epoch, catalog: None, .. }) => {
                            known.send_modify(|known| known.withhold(epoch));
                        }
                        // Only the status names the cluster.
                        Ok(PeerEvent::Changed { .. }) if known.borrow().view().cluster().is_none() => break,
                        Ok(PeerEvent::Changed { epoch, changes, catalog: Some(catalog), .. }) => {
                            known.send_modify(|known| known.apply(epoch, &changes, catalog));
                        }
                        Ok(PeerEvent::Skipped) => known.send_modify(KnownMembers::mark_gap),
                        Ok(PeerEvent::Message(_) | PeerEvent::TagsRejected { .. }) => {}
                        Ok(PeerEvent::Reset | PeerEvent::Complete) | Err(RecvError::Lagged(_)) => break,
                        Err(RecvError::Closed) => return,
                    }
                }
            }
        })
    }

    fn leaders(&self) -> watch::Receiver<KnownLeaders> {
        self.0.elections().leaders()
    }

    fn catalog(&self) -> watch::Receiver<Option<Arc<Catalog>>> {
        self.0.services().catalog()
    }

    fn watch_topic(&self, topic: Topic) -> watch::Receiver<KnownTopic> {
        let (topics, (known, receiver)) = (self.0.topics().clone(), watch::channel(None));
        tokio::spawn(async move {
            tokio::select! {
                () = known.closed() => {}
                Err(rejection) = forward_topic(&topics, topic, &known) => drop(known.send(Some(Err(rejection)))),
            }
        });
        receiver
    }

    fn local_address(&self) -> Option<SocketAddr> {
        Some(self.0.local_address())
    }

    fn member_address(&self) -> Option<Address> {
        Some(self.0.member_address())
    }

    fn metrics(&self) -> NodeFuture<Vec<Metric>> {
        let (handle, candidates) = (self.0.clone(), self.1.metrics());
        let registered = Registrations::metrics(self.2.as_ref());
        Box::pin(async move {
            let Some(status) = handle.status().await else { return Vec::new() };
            let own = service_metrics(&handle.services().desired(), &handle.services().desired_instances());
            metrics(&status).into_iter().chain(candidates).chain(registered).chain(own).collect()
        })
    }

    fn seeds(&self) -> NodeFuture<Vec<String>> {
        let handle = self.0.clone();
        Box::pin(async move { handle.seeds().await.unwrap_or_default() })
    }

    fn broadcast(&self, content: Bytes) -> NodeFuture<Result<(), String>> {
        let handle = self.0.clone();
        Box::pin(async move {
            if handle.status().await.is_none_or(|status| status.incarnation.is_none()) {
                return Err("this peer is not a member now; retry when /ready returns 200".to_owned());
            }
            handle.broadcast(content).await;
            Ok(())
        })
    }

    fn change_member(&self, change: MemberChange) -> Option<NodeFuture<Result<(), Rejection>>> {
        let handle = self.0.clone();
        // A task of its own undoes a rejected change even if the client has disconnected.
        let committing = tokio::spawn(async move { handle.commit_change(change, "http").await });
        Some(Box::pin(async move {
            committing
                .await
                .unwrap_or_else(|error| Err(Rejection::new(RejectReason::Ended, error.to_string())))
        }))
    }

    fn candidates(&self) -> Option<&dyn CandidateApi> {
        Some(&self.1)
    }

    fn set_warning(&self, subject: String, reason: Option<String>) -> NodeFuture<()> {
        let handle = self.0.clone();
        Box::pin(async move { handle.set_warning(subject, reason).await })
    }

    fn registrations(&self) -> Option<Registrations> {
        self.2.clone()
    }

    fn leave(&self) -> NodeFuture<()> {
        let handle = self.0.clone();
        Box::pin(async move { handle.stop().await })
    }
}

/// Copies each state of `topic` to `known`. The subscription uses the sessions that the peer already has.
async fn forward_topic(
    topics: &Topics,
    topic: Topic,
    known: &watch::Sender<KnownTopic>,
) -> Result<Infallible, Rejection> {
    let mut subscription = topics.watch(topic).await?;
    loop {
        known.send_replace(Some(Ok(subscription.next().await?)));
    }
}
