//! The election timer and its pre-vote.
//!
//! openraft uses one fixed time both as the leader's lease and as the silence before an election. The lease must outlast
//! two slow round trips, and a hung leader must be replaced much sooner. openraft therefore gets a long lease, and this
//! module starts the elections. It asks the voters whether the leader is silent for them too, with the ordinary pre-vote
//! that every release answers. openraft's own timer remains for a sole voter and for a failed transfer.
//!
//! Only liveness depends on this module. openraft still decides every vote.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::entropy;
use coterie_common::wire::message::SeedId;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::ServerState;
use openraft::async_runtime::WatchReceiver;
use openraft::metrics::RaftServerMetrics;
use openraft::raft::{VoteRequest, VoteResponse};
use tokio::time::sleep_until;

use super::encoding::rpc::{Reply, Request};
use super::links::{Links, is_quorum};
use super::network::VOTE_TIMEOUT;
use super::server::Server;
use super::{Membership, Raft, Types, Vote};

/// The highest number of times that the election timeout doubles while terms pass without a leader.
const DOUBLINGS_MAX: u32 = 4;

/// The part of Raft's state whose change restarts the timer.
#[derive(PartialEq)]
struct Standing {
    vote: Vote,
    leads: bool,
    /// Whether this seed votes in the latest or in the committed membership.
    is_voter: bool,
    membership: Arc<Membership>,
}

impl Standing {
    fn of(metrics: &RaftServerMetrics<Types>) -> Self {
        Standing {
            vote: metrics.vote,
            leads: metrics.state == ServerState::Leader,
            is_voter: [&metrics.membership_config, &metrics.committed_membership_config]
                .iter()
                .any(|it| it.voter_ids().any(|id| id == metrics.id)),
            membership: Arc::clone(&metrics.membership_config),
        }
    }

    fn may_campaign(&self, me: SeedId) -> bool {
        // openraft elects a sole voter at once, if that holds its own vote.
        let is_alone = self.membership.voter_ids().eq([me.0]) && self.vote.leader_id.voted_for == me.0;
        !self.leads && self.is_voter && !is_alone
    }
}

/// The task that starts this seed's elections.
pub(super) struct ElectionTimer {
    pub(super) raft: Raft,
    pub(super) links: Arc<Links>,
    pub(super) server: Arc<Server>,
}

impl ElectionTimer {
    /// Runs until Raft stops.
    pub(super) async fn run(self) {
        let mut metrics = self.raft.server_metrics();
        let mut terms_without_leader = 0_u32;
        loop {
            let standing = Standing::of(&metrics.borrow_watched());
            terms_without_leader =
                if standing.vote.committed { 0 } else { terms_without_leader.saturating_add(1) };
            if standing.leads {
                self.server.record_leader_is_me(standing.vote.leader_id.term);
            }
            let is_running = async {
                while metrics.changed().await.is_ok() {
                    if Standing::of(&metrics.borrow_watched()) != standing {
                        return true;
                    }
                }
                false
            };
            // An election may take longer than its timeout, for example on slow disks.
            let factor = 1 << terms_without_leader.saturating_sub(1).min(DOUBLINGS_MAX);
            tokio::select! {
                biased;
                is_running = is_running => if !is_running { return },
                () = self.campaign(&standing, factor), if standing.may_campaign(self.links.me) => {}
            }
        }
    }

    /// Starts a pre-vote after each election timeout without a leader, and an election if one passes. Never returns.
    async fn campaign(&self, standing: &Standing, factor: u32) {
        let clock = &self.links.clock;
        // Rounds overlap, so that late answers count and a hung voter delays no retry.
        let mut rounds = FuturesUnordered::new();
        let mut timeout = self.random_timeout() * factor;
        let mut since = clock.now();
        let mut has_yielded = false;
        loop {
            let due_at = |since| {
                // Without a leader, an election is under way. Its winner's heartbeat arrives only after some round trips.
                let silent_at = self.server.leader_silent_at(&standing.vote);
                silent_at.map_or_else(|| since + 3 * self.round_trip(), |at| at.max(since)) + timeout
            };
            tokio::select! {
                biased;
                // Yield only once, because the other candidate may be unable to win.
                () = self.server.outranked(), if !has_yielded => {
                    has_yielded = true;
                    rounds.clear();
                    since = clock.now() + self.round_trip();
                }
                Some(has_passed) = rounds.next() => if has_passed {
                    rounds.clear();
                    self.elect(standing.vote).await;
                    since = clock.now();
                },
                () = sleep_until(clock.timer(due_at(since))) => {
                    let (now, due_at) = (clock.now(), due_at(since));
                    if now < due_at {
                        // A message from the leader has arrived meanwhile.
                        if !self.server.is_leader_silent(&standing.vote) {
                            rounds.clear();
                            has_yielded = false;
                        }
                        continue;
                    }
                    rounds.push(self.pre_vote(standing));
                    (since, timeout) = (now, self.random_timeout() * factor);
                }
            }
        }
    }

    /// Returns the round trip to the seeds that could elect this one in place of its last leader.
    fn round_trip(&self) -> Duration {
        let without_leader = self.links.quorum_round_trip(self.server.last_leader());
        without_leader.or_else(|| self.links.quorum_round_trip(None)).unwrap_or_default()
    }

    fn random_timeout(&self) -> Duration {
        let (min, max) = self.links.options.election;
        let [high, low, ..] = entropy();
        min + max.saturating_sub(min) * u32::from(u16::from_be_bytes([high, low])) / u32::from(u16::MAX)
    }

    /// Returns whether a quorum would vote for this seed.
    async fn pre_vote(&self, standing: &Standing) -> bool {
        if !self.raft.runtime_config().is_elect_enabled() {
            return false;
        }
        let Ok(last) = self.raft.with_raft_state(|state| state.log_ids.last().copied()).await else {
            return false;
        };
        let (me, term) = (self.links.me, standing.vote.leader_id.term);
        let request =
            &Request::PreVote(VoteRequest::new(Vote::new(term.saturating_add(1), me.0), last).into());
        let others = standing.membership.voter_ids().map(SeedId).filter(|seed| *seed != me);
        let mut replies: FuturesUnordered<_> = others
            .map(|seed| async move { (seed, self.links.call(seed, request, VOTE_TIMEOUT).await) })
            .collect();
        let mut supporters = BTreeSet::from([me]);
        let voter_sets = standing.membership.membership().get_joint_config();
        while !is_quorum(voter_sets, |seed| supporters.contains(&seed)) {
            let Some((seed, reply)) = replies.next().await else { return false };
            let Ok(Reply::Vote(reply)) = reply else { continue };
            let reply = VoteResponse::from(reply);
            // A voter with a higher term and a shorter log needs this seed to win. A lost election teaches this seed
            // that term. It deposes no leader, because its own term is not higher.
            if reply.vote_granted || (reply.vote.leader_id.term > term && reply.last_log_id < last) {
                supporters.insert(seed);
            }
        }
        true
    }

    /// Starts an election, unless this seed has voted or received a message from its leader since the pre-vote began.
    async fn elect(&self, vote: Vote) {
        // The metrics show a vote only after it is persisted.
        let current = self.raft.with_raft_state(|state| *state.vote_ref()).await;
        if current.is_ok_and(|current| current == vote) && self.server.is_leader_silent(&vote) {
            let _ = self.raft.trigger().elect(false).await;
        }
    }
}
