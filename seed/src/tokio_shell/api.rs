//! The seed's implementation of `NodeApi`. It answers HTTP queries through an observer session with itself.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use coterie_common::access::denials::Denial;
use coterie_common::health::problems::ProblemList;
use coterie_common::health::warnings::Warning;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::state::record::Topic;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Build, Catalog, EventLine, KnownLeaders, Rejection, Token, Version};
use coterie_integrations::{KnownMembers, KnownTopic, Metric, NodeFuture, SeedTopics, follow_seed};
use tokio::sync::watch;

use super::metrics::{
    backup_gauge, capacity_gauges, election_leader_gauge, holders_gauge, leader_active_gauge, metrics,
    problem_gauge, service_gauges, shard_group_gauges, unreachable_gauge,
};
use super::node::Handle;
use super::token_use::{request_tokens, token_gauges};

/// The `via` label of a broadcast that was submitted through this API.
const VIA: &str = "http";

/// The interface through which the HTTP server and the hooks query a seed.
#[derive(Debug)]
pub(super) struct SeedApi {
    pub(super) handle: Handle,
    /// The address at which this host reaches the seed's protocol port.
    pub(super) local: SocketAddr,
    pub(super) auth: Authenticator,
    /// The highest version that the seed accepts.
    pub(super) max_version: Version,
    /// The leaders of the elections, which `follow` keeps up to date.
    pub(super) leaders: watch::Sender<KnownLeaders>,
    /// The catalog, which `follow` keeps up to date.
    pub(super) catalog: watch::Sender<Option<Arc<Catalog>>>,
    /// The subscriptions of the HTTP server.
    pub(super) topics: SeedTopics,
}

impl coterie_integrations::NodeApi for SeedApi {
    fn follow(&self, known: Arc<watch::Sender<KnownMembers>>) -> NodeFuture<()> {
        let (leaders, catalog) = (self.leaders.clone(), self.catalog.clone());
        Box::pin(follow_seed(self.auth.clone(), self.local.to_string(), known, leaders, catalog))
    }

    fn catalog(&self) -> watch::Receiver<Option<Arc<Catalog>>> {
        self.catalog.subscribe()
    }

    fn leaders(&self) -> watch::Receiver<KnownLeaders> {
        self.leaders.subscribe()
    }

    fn watch_topic(&self, topic: Topic) -> watch::Receiver<KnownTopic> {
        self.topics.watch(&self.auth, self.local, topic)
    }

    fn metrics(&self) -> NodeFuture<Vec<Metric>> {
        let auth = self.auth.clone();
        let local = self.local.to_string();
        let build = Metric::build_info(Build::own(self.max_version));
        let leaders = Arc::clone(&self.leaders.borrow().announced);
        let local_metrics = [build, election_leader_gauge(&leaders)];
        let catalog = self.catalog.borrow().clone();
        let handle = self.handle.clone();
        let queried = async move {
            let mut session = Observer::open(&auth, &local).await?;
            let status = session.status().await?;
            let mut metrics = metrics(&status, session.cluster_version());
            let problems = handle.problems().await;
            let verdicts = problems.as_ref().and_then(ProblemList::verdicts).unwrap_or_default();
            metrics.push(leader_active_gauge(
                &leaders,
                &session.outages().leaders_without_grant,
                session.failures(),
                &verdicts,
            ));
            metrics.push(unreachable_gauge(session.failures()));
            metrics.extend(handle.holders().await.map(holders_gauge));
            metrics
                .extend(catalog.iter().flat_map(|it| service_gauges(it, &session.outages().lost_services)));
            metrics.extend(problems.iter().flat_map(|it| [problem_gauge(it), backup_gauge(&verdicts)]));
            if let Ok(capacity) = session.capacity().await {
                metrics.extend(capacity_gauges(&capacity));
            }
            if let Ok(groups) = session.shard_groups().await {
                metrics.extend(shard_group_gauges(&groups, session.failures(), &verdicts));
            }
            if auth.is_secure()
                && let Ok(tokens) = request_tokens(&mut session).await
                && let Some(keys) = handle.seed_keys().await
            {
                metrics.extend(token_gauges(&tokens, &keys, status.metrics.clock));
            }
            Ok::<_, Failure>(metrics)
        };
        Box::pin(async move { queried.await.unwrap_or_default().into_iter().chain(local_metrics).collect() })
    }

    fn seeds(&self) -> NodeFuture<Vec<String>> {
        let local = self.local.to_string();
        Box::pin(async move { vec![local] })
    }

    fn broadcast(&self, content: Bytes) -> NodeFuture<Result<(), String>> {
        let auth = self.auth.clone();
        let local = self.local.to_string();
        Box::pin(
            async move { broadcast(&auth, &local, content).await.map_err(|failure| failure.to_string())? },
        )
    }

    fn check_token(&self, token: Token) -> Option<NodeFuture<Result<(), Rejection>>> {
        let handle = self.handle.clone();
        Some(Box::pin(async move { handle.check_token(token).await }))
    }

    fn log(&self, line: EventLine) -> NodeFuture<()> {
        let handle = self.handle.clone();
        Box::pin(async move { handle.log(line).await })
    }

    fn record_denial(&self, denial: Denial) -> NodeFuture<()> {
        let handle = self.handle.clone();
        Box::pin(async move { handle.record_denial(denial).await })
    }

    fn set_warning(&self, warning: Warning, detail: Option<String>) -> NodeFuture<()> {
        let handle = self.handle.clone();
        Box::pin(async move { handle.set_warning(warning, detail).await })
    }

    fn leave(&self) -> NodeFuture<()> {
        let handle = self.handle.clone();
        Box::pin(async move { handle.stop().await })
    }
}

/// Passes `content` to a peer through the seed at `local`, or through another seed if that one has no session with a peer.
/// Each peer has sessions with only a majority of the seeds.
///
/// If a seed rejects the message, no peer has accepted it. After a lost answer, a retry could broadcast it twice.
async fn broadcast(auth: &Authenticator, local: &str, content: Bytes) -> Result<Result<(), String>, Failure> {
    let request = SessionMessage::Broadcast { content, via: VIA.to_owned() };
    let is_answer = |message| match message {
        SessionMessage::BroadcastResult(result) => Some(result),
        _ => None,
    };
    let mut own = Observer::open(auth, local).await?;
    let Err(reason) = own.request(request.clone(), is_answer).await? else { return Ok(Ok(())) };
    let status = own.status().await.ok();
    let Some(status) = status.filter(|it| it.members > 0 && it.stale_for.is_none()) else {
        return Ok(Err(reason));
    };
    for (seed, _) in status.seeds.iter().filter(|(seed, _)| *seed != status.seed) {
        if let Ok(mut other) = Observer::open(auth, seed).await
            && other.status().await.is_ok_and(|theirs| theirs.cluster == status.cluster)
            && other.request(request.clone(), is_answer).await?.is_ok()
        {
            return Ok(Ok(()));
        }
    }
    Ok(Err(reason))
}
