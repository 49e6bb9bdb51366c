//! Gives a campaign and a candidacy in a shard group one interface.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use coterie_common::Rejection;
use coterie_common::history::Claims;
use coterie_common::state::program::Participant;
use coterie_integrations::{CandidateTarget, Holding, StoppedWork};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::timeout;

use crate::core::{CampaignState, LossReason, Participation};
use crate::tokio_shell::node::{
    CampaignHandle, CandidacyHandle, CandidacyState, Elections, Handle, ShardHandle, ShardState,
};

/// How long a new candidacy waits for the seeds' answer, so that a rejection can get an HTTP status. Without a quorum,
/// or during a drain, no answer comes.
const ADMISSION_TIME_MAX: Duration = Duration::from_secs(1);

/// The reason why a candidate has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    /// The client was silent for this time.
    Expired(Duration),
    /// The client's stream has closed.
    Closed,
    /// The client has stopped its work and withdrawn.
    Withdrawn,
    Rejected(Rejection),
    Lost(LossReason),
}

impl Ending {
    /// Returns whether neither the client nor an operator has asked for this end.
    pub(super) fn is_failure(&self) -> bool {
        match self {
            Ending::Expired(_)
            | Ending::Closed
            | Ending::Lost(LossReason::Removed | LossReason::LeaseLapsed | LossReason::ClusterChanged) => {
                true
            }
            Ending::Withdrawn
            | Ending::Rejected(_)
            | Ending::Lost(LossReason::Resigned | LossReason::Left | LossReason::Drained) => false,
        }
    }

    /// Returns the name in the stream and in the event log.
    pub(super) fn reason(&self) -> String {
        match self {
            Ending::Expired(_) => "expired".to_owned(),
            Ending::Closed => "closed".to_owned(),
            Ending::Withdrawn => "withdrawn".to_owned(),
            Ending::Rejected(_) => "rejected".to_owned(),
            Ending::Lost(reason) => reason.to_string(),
        }
    }

    pub(super) fn detail(&self) -> String {
        let text = match self {
            Ending::Expired(ttl) => {
                return format!("the client did not renew for {}", humantime::format_duration(*ttl));
            }
            Ending::Closed => "the client did not read its stream",
            Ending::Withdrawn | Ending::Lost(LossReason::Resigned) => "the client has withdrawn",
            Ending::Rejected(rejection) => rejection.message(),
            Ending::Lost(LossReason::Left) => "the peer is stopping",
            Ending::Lost(LossReason::Removed) => "the seeds have removed the peer",
            Ending::Lost(LossReason::LeaseLapsed) => "the peer's lease has ended",
            Ending::Lost(LossReason::ClusterChanged) => "the seeds were restored, or form a new cluster",
            Ending::Lost(LossReason::Drained) => {
                "the peer is drained, and the client did not release in time"
            }
        };
        text.to_owned()
    }
}

/// A change of what the peer holds for a candidate.
#[derive(Debug)]
pub(super) enum Change {
    Granted {
        holdings: Vec<Holding>,
    },
    /// The client should release this shard. It has no time limit.
    ReleaseRequested(Holding),
    /// An operator has asked the client to give up this leadership.
    Drained(Holding),
    Ended(Ending),
}

/// The handles of one candidate. Dropping them lets the successors start.
#[derive(Debug)]
pub(super) enum Source {
    Election(Box<Campaign>),
    ShardGroup(Candidacy),
}

impl Source {
    /// Starts the campaign or the candidacy. Fails if the seeds reject it at once, or if the program has lost the work that is
    /// still `running`. Otherwise the result holds that work.
    pub(super) async fn start(
        peer: &Handle,
        target: CandidateTarget,
        participant: Participant,
        running: &[Holding],
    ) -> Result<Self, Rejection> {
        // The core answers a claim in the step that receives it. No timeout may drop the work that it has handed back.
        let patience = if running.is_empty() { ADMISSION_TIME_MAX } else { Duration::MAX };
        let claimed = running.iter().map(|it| (it.shard.unwrap_or(0), it.token)).collect();
        let program = Participation { participant: participant.clone(), running: claimed };
        match target {
            CandidateTarget::Election(name) => {
                let elections = peer.elections().clone();
                let is_forbidden =
                    peer.scope().await.is_some_and(|scope| scope.check_election(&name).is_err());
                let handle = elections.campaign_for(name.clone(), program);
                // Any other campaign does not wait for an answer, because a queued one gets none.
                if (is_forbidden || !running.is_empty())
                    && let Ok(CampaignState::Rejected(rejection)) =
                        timeout(patience, handle.wait_for(|state| *state != CampaignState::Waiting)).await
                {
                    return Err(rejection);
                }
                let (handle, held) = (Some(handle), running.first().copied());
                Ok(Source::Election(Box::new(Campaign {
                    elections,
                    name,
                    participant,
                    handle,
                    held,
                    is_drained: false,
                    has_failed: false,
                })))
            }
            CandidateTarget::ShardGroup { name, shards } => {
                let handle = peer.candidacies().join_for(name, shards, Some(Box::new(program)));
                if let Ok(CandidacyState::Rejected(rejection)) = timeout(patience, handle.decided()).await {
                    return Err(rejection);
                }
                let reclaimed = handle.take_reclaimed();
                let mut candidacy = Candidacy { handle, held: BTreeMap::new(), watchers: JoinSet::new() };
                reclaimed
                    .into_iter()
                    .for_each(|shard| _ = candidacy.watch(Arc::new(shard), ShardState::Owned));
                Ok(Source::ShardGroup(candidacy))
            }
        }
    }

    /// Waits for the next change. Dropping the future loses none.
    pub(super) async fn next(&mut self) -> Change {
        match self {
            Source::Election(campaign) => campaign.next().await,
            Source::ShardGroup(candidacy) => poll_fn(|cx| candidacy.poll_next(cx)).await,
        }
    }

    /// Returns the reason if something that the client holds is lost at this moment. It reads the clock.
    pub(super) fn loss(&self) -> Option<LossReason> {
        match self {
            Source::Election(campaign) => campaign.loss(),
            Source::ShardGroup(candidacy) => {
                candidacy.held.values().find_map(|(shard, _)| match shard.state() {
                    ShardState::Lost(reason) => Some(reason),
                    ShardState::Owned | ShardState::ReleaseRequested => None,
                })
            }
        }
    }

    /// Gives up a leadership or a shard that the client holds.
    pub(super) fn release(&mut self, StoppedWork { holding, failed }: StoppedWork) {
        match self {
            Source::Election(campaign) => {
                if let Some(handle) = campaign.handle.take_if(|_| failed) {
                    handle.explain(Claims::WORK_FAILED.to_owned());
                    handle.fail();
                }
                campaign.end();
                (campaign.held, campaign.is_drained) = (None, false);
            }
            Source::ShardGroup(candidacy) => {
                let Some((shard, watcher)) = candidacy.held.remove(&holding) else { return };
                if failed {
                    shard.mark_failed();
                }
                // The watcher has the other reference to the shard.
                watcher.abort();
            }
        }
    }

    /// Takes no further shards, and keeps what the client holds.
    pub(super) fn withdraw(&self) {
        match self {
            Source::Election(_) => {}
            Source::ShardGroup(candidacy) => candidacy.handle.withdraw(),
        }
    }

    /// States why the candidate is about to end, for the history.
    pub(super) fn explain(&self, text: &str) {
        match self {
            Source::Election(campaign) => campaign.handle.iter().for_each(|it| it.explain(text.to_owned())),
            Source::ShardGroup(candidacy) => candidacy.handle.explain(text.to_owned()),
        }
    }

    /// Like `withdraw`, and makes the end of the candidate a failure.
    pub(super) fn fail(&mut self) {
        match self {
            Source::Election(campaign) => {
                campaign.has_failed = !campaign.is_drained;
                if let Some(handle) = campaign.handle.as_ref().filter(|_| campaign.has_failed) {
                    handle.count_failure();
                }
            }
            Source::ShardGroup(candidacy) => candidacy.handle.fail(),
        }
    }
}

/// The successive campaigns of one candidate.
#[derive(Debug)]
pub(super) struct Campaign {
    elections: Elections,
    name: String,
    participant: Participant,
    /// `None` from a release until the next campaign starts.
    handle: Option<CampaignHandle>,
    /// The leadership, once it is passed to the client.
    held: Option<Holding>,
    /// Whether the drain of that leadership is passed to the client.
    is_drained: bool,
    has_failed: bool,
}

impl Drop for Campaign {
    fn drop(&mut self) {
        self.end();
    }
}

impl Campaign {
    /// Ends the current campaign, which lets the successor start.
    fn end(&mut self) {
        match self.handle.take() {
            Some(handle) if self.has_failed => handle.fail(),
            Some(handle) => handle.resign(),
            None => {}
        }
    }

    async fn next(&mut self) -> Change {
        loop {
            let handle = self.handle.get_or_insert_with(|| {
                let program = Participation { participant: self.participant.clone(), running: Vec::new() };
                self.elections.campaign_for(self.name.clone(), program)
            });
            if let Some(holding) = self.held {
                if self.is_drained {
                    handle.lost_ignoring_drain().await;
                } else if handle.wait_for(|_| false).await == CampaignState::Lost(LossReason::Drained) {
                    self.is_drained = true;
                    return Change::Drained(holding);
                }
                return Change::Ended(Ending::Lost(self.loss().unwrap_or(LossReason::Left)));
            }
            match handle.wait_for(|state| *state != CampaignState::Waiting).await {
                CampaignState::Leading { token, .. } => {
                    let holding = Holding { token, shard: None };
                    self.held = Some(holding);
                    return Change::Granted { holdings: vec![holding] };
                }
                CampaignState::Rejected(rejection) => return Change::Ended(Ending::Rejected(rejection)),
                CampaignState::Lost(LossReason::Left) => {
                    return Change::Ended(Ending::Lost(LossReason::Left));
                }
                // The leadership began and ended between two polls, so the client never had it.
                CampaignState::Lost(_) | CampaignState::Waiting => self.handle = None,
            }
        }
    }

    fn loss(&self) -> Option<LossReason> {
        match self.held.and(self.handle.as_ref())?.state_ignoring_drain() {
            CampaignState::Lost(reason) => Some(reason),
            CampaignState::Waiting | CampaignState::Leading { .. } | CampaignState::Rejected(_) => None,
        }
    }
}

/// A candidacy, and the shards that are passed to the client.
#[derive(Debug)]
pub(super) struct Candidacy {
    handle: CandidacyHandle,
    held: BTreeMap<Holding, (Arc<ShardHandle>, AbortHandle)>,
    /// One task for each shard. It returns the shard's next state.
    watchers: JoinSet<(Holding, ShardState)>,
}

impl Candidacy {
    fn poll_next(&mut self, cx: &mut Context<'_>) -> Poll<Change> {
        while let Poll::Ready(Some(watched)) = self.watchers.poll_join_next(cx) {
            let Ok((holding, state)) = watched else { continue };
            let Some(shard) = self.held.get(&holding).map(|(shard, _)| Arc::clone(shard)) else { continue };
            return Poll::Ready(match state {
                ShardState::Lost(reason) => Change::Ended(Ending::Lost(reason)),
                ShardState::Owned | ShardState::ReleaseRequested => {
                    self.watch(shard, state);
                    Change::ReleaseRequested(holding)
                }
            });
        }
        let mut holdings = Vec::new();
        loop {
            match self.handle.poll_next(cx) {
                Poll::Ready(Some(shard)) => {
                    holdings.push(self.watch(Arc::new(shard), ShardState::Owned));
                }
                _ if !holdings.is_empty() => return Poll::Ready(Change::Granted { holdings }),
                Poll::Ready(None) => return Poll::Ready(Change::Ended(self.ending())),
                Poll::Pending => return Poll::Pending,
            }
        }
    }

    /// Keeps `shard`, and watches for its state after `known`.
    fn watch(&mut self, shard: Arc<ShardHandle>, known: ShardState) -> Holding {
        let holding = Holding { token: shard.token(), shard: Some(shard.index()) };
        let watched = Arc::clone(&shard);
        let watcher = async move { (holding, watched.wait_for(|state| state != known).await) };
        self.held.insert(holding, (shard, self.watchers.spawn(watcher)));
        holding
    }

    fn ending(&self) -> Ending {
        match self.handle.state() {
            CandidacyState::Rejected(rejection) => Ending::Rejected(rejection),
            CandidacyState::Joining
            | CandidacyState::Joined
            | CandidacyState::Withdrawn
            | CandidacyState::Stopped => Ending::Lost(LossReason::Left),
        }
    }
}
