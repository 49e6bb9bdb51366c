//! Queries the seeds for data that only they have: history, evidence, status and the candidates of shard groups.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use coterie_common::history::{HistoryPart, HistoryQuery};
use coterie_common::net::Authenticator;
use coterie_common::net::departures::Departures;
use coterie_common::net::failover::Failover;
use coterie_common::net::observer::Circumstances;
use coterie_common::net::observer::Observer;
use coterie_common::state::shard_group::GroupSummary;
use coterie_common::wire::message::{Evidence, Failures, SeedStatus, SessionMessage};
use coterie_common::{MemberId, Past};

use crate::http::problem::Problem;
use crate::node::NodeApi;

/// The consistency of a read from a seed.
#[derive(Clone, Copy)]
pub(crate) enum Consistency {
    /// The seed's own state, which may be stale.
    Local,
    Linearizable,
}

/// A client that tries the node's seeds in turn until one answers.
#[derive(Clone, Copy)]
pub(crate) struct SeedClient<'a> {
    pub(crate) auth: &'a Authenticator,
    pub(crate) node: &'a dyn NodeApi,
}

fn unavailable(seeds: Failover) -> Problem {
    Problem(StatusCode::SERVICE_UNAVAILABLE, seeds.into_error())
}

impl SeedClient<'_> {
    async fn failover(self) -> Failover {
        Failover::new(self.auth, self.node.seeds().await)
    }

    pub(crate) async fn request<T>(
        self,
        request: SessionMessage,
        extract: impl FnMut(SessionMessage) -> Option<T>,
    ) -> Result<T, Problem> {
        Ok(self.request_with_session(request, extract).await?.0)
    }

    /// Returns the first answer to `request`, and the session on which it arrived.
    async fn request_with_session<T>(
        self,
        request: SessionMessage,
        mut extract: impl FnMut(SessionMessage) -> Option<T>,
    ) -> Result<(T, Observer), Problem> {
        let mut seeds = self.failover().await;
        while let Some(mut session) = seeds.next_session().await {
            let answer = session.request(request.clone(), &mut extract).await;
            if let Some(answer) = seeds.check(answer) {
                return Ok((answer, session));
            }
        }
        Err(unavailable(seeds))
    }

    /// Fetches the history of past epochs, newest first.
    pub(crate) async fn past(self) -> Result<Vec<Past>, Problem> {
        // Key by epoch to remove duplicates. If a seed fails midway, the next one sends the same parts again.
        let mut all = BTreeMap::new();
        let is_end = |message| {
            let SessionMessage::Past(part) = message else { return None };
            let is_last = part.is_empty();
            all.extend(part.into_iter().map(|past| (past.epoch, past)));
            is_last.then_some(())
        };
        self.request(SessionMessage::PastRequest, is_end).await?;
        Ok(all.into_values().rev().collect())
    }

    /// Fetches the evidence for the death of `dead` and its circumstances, if the seed still has them.
    pub(crate) async fn evidence(self, dead: MemberId) -> Result<Option<(Evidence, Circumstances)>, Problem> {
        let is_answer = |message| match message {
            SessionMessage::Evidence(evidence) => Some(evidence),
            _ => None,
        };
        let (evidence, mut session) =
            self.request_with_session(SessionMessage::EvidenceRequest(dead), is_answer).await?;
        let Some(evidence) = evidence else { return Ok(None) };
        let circumstances = session
            .circumstances(dead)
            .await
            .map_err(|failure| Problem(StatusCode::SERVICE_UNAVAILABLE, failure.to_string()))?;
        Ok(Some((*evidence, circumstances)))
    }

    /// Fetches the departures from the first seed that answers.
    pub(crate) async fn departures(self, consistency: Consistency) -> Result<Departures, Problem> {
        let mut seeds = self.failover().await;
        while let Some(mut session) = seeds.next_session().await {
            let read = match consistency {
                Consistency::Local => Departures::read(&mut session).await,
                Consistency::Linearizable => Departures::read_linearizable(&mut session).await,
            };
            if let Some(departures) = seeds.check(read) {
                return Ok(departures);
            }
        }
        Err(unavailable(seeds))
    }

    /// Fetches the shard groups and the failures. A seed that is out of sync counts only if no other answers.
    pub(crate) async fn shard_groups(self) -> Result<(Vec<GroupSummary>, Failures), Problem> {
        let mut seeds = self.failover().await;
        let mut stale = None;
        while let Some(mut session) = seeds.next_session().await {
            let read = async {
                let status = session.status().await?;
                if status.cluster.is_none() {
                    return Err(session.failure("has not joined a cluster yet"));
                }
                let groups = session.shard_groups().await?;
                Ok((status.stale_for, (groups, session.failures().clone())))
            };
            let read = read.await;
            match seeds.check(read) {
                Some((None, answer)) => return Ok(answer),
                Some((Some(_), answer)) => stale = stale.or(Some(answer)),
                None => {}
            }
        }
        stale.ok_or_else(|| unavailable(seeds))
    }

    /// Fetches events of the history. A seed that is out of sync counts only if no other
    /// answers. Also returns whether the answer is from such a seed.
    pub(crate) async fn history(self, query: &HistoryQuery) -> Result<(HistoryPart, bool), Problem> {
        let mut seeds = self.failover().await;
        let mut stale = None;
        while let Some(mut session) = seeds.next_session().await {
            let read = session.history(query.clone()).await;
            match seeds.check(read) {
                Some((status, part)) if status.stale_for.is_none() => return Ok((part, false)),
                Some((_, part)) => stale = stale.or(Some((part, true))),
                None => {}
            }
        }
        stale.ok_or_else(|| unavailable(seeds))
    }

    /// Fetches the status of the first seed that answers.
    pub(crate) async fn any_status(self) -> Result<SeedStatus, Problem> {
        Ok(self.any_status_with_session().await?.0)
    }

    /// Like [`any_status`](Self::any_status), but also returns the session, which knows the seed's versions.
    pub(crate) async fn any_status_with_session(self) -> Result<(SeedStatus, Observer), Problem> {
        let is_status = |message| match message {
            SessionMessage::Status(status) => Some(*status),
            _ => None,
        };
        self.request_with_session(SessionMessage::StatusRequest, is_status).await
    }
}
