//! The `/v1/agreement` route: compares the views of all nodes.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::State;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::{MemberProgress, MemberReport, SessionMessage, ViewDigest};
use coterie_common::{Address, Epoch, LocalHealth, View};
use futures_util::future::join_all;
use serde::Serialize;
use utoipa::ToSchema;

use crate::http::problem::Problem;
use crate::http::state::HttpState;
use crate::long_lists::request_parts;
use crate::versions::request_reports;

/// A comparison of the views that the nodes hold.
#[derive(Debug, Serialize, ToSchema)]
pub(crate) struct AgreementJson {
    /// The highest epoch that any node has.
    epoch: u64,
    /// The number of seeds and members.
    nodes: usize,
    /// The nodes whose epoch is lower or unknown.
    behind: Vec<BehindJson>,
    /// A hash of this node's view, including its epoch.
    digest: String,
    /// The seeds whose view contradicts this node's, then the members whose view differs from it at the same epoch.
    diverged: Vec<String>,
    /// The members that have reported no digest for the epoch of this node's view, so their views were not compared.
    unverified: Vec<String>,
    /// The health score of each degraded member, by address. 1 is healthy and is not listed; 8 is the worst.
    degraded: BTreeMap<String, u32>,
}

/// A node whose view is out of date or unknown.
#[derive(Debug, Serialize, ToSchema)]
struct BehindJson {
    /// The address of a member, or of a seed as written in the seed list.
    address: String,
    /// The node's epoch. Null if the seed did not answer, or if no seed that answered has a session with the member.
    epoch: Option<u64>,
}

/// A seed's epoch and view, and the progress of the members that have sessions with it.
struct SeedReport {
    epoch: Epoch,
    members: Vec<MemberProgress>,
    /// `None` if the seed rejects the request, as it does before it has known a leader.
    view: Option<View>,
    /// The members' reports, with the digests of their views. Empty if the seed cannot provide them.
    digests: Vec<MemberReport>,
}

async fn fetch_report(auth: &Authenticator, seed: &str) -> Result<SeedReport, Failure> {
    let mut session = Observer::open(auth, seed).await?;
    let epoch = session.status().await?.epoch;
    let part = |message| match message {
        SessionMessage::Progress(part) => Some(part),
        _ => None,
    };
    let members = request_parts(&mut session, SessionMessage::ProgressRequest, part).await?;
    let is_list = |message| match message {
        SessionMessage::List(roster) => Some(roster.view()),
        _ => None,
    };
    let view = session.request(SessionMessage::ListRequest { requester: None }, is_list).await.ok();
    let digests = request_reports(&mut session).await.unwrap_or_default();
    Ok(SeedReport { epoch, members, view, digests })
}

/// Compares the members' digests with `view`. Returns the addresses of the members whose view differs at the same
/// epoch, and of those that have no digest for that epoch.
fn compare_digests<'a>(
    view: &View,
    reports: impl Iterator<Item = &'a MemberReport>,
) -> (Vec<String>, Vec<String>) {
    let own = ViewDigest::of(view);
    let mut compared = BTreeSet::new();
    let mut different = BTreeSet::new();
    for report in reports {
        if let Some(digest) = report.digest.filter(|digest| digest.epoch == own.epoch) {
            compared.insert(report.member);
            different.extend((digest != own).then_some(report.member));
        }
    }
    let unverified = view.members().map(|member| member.id).filter(|id| !compared.contains(id));
    (
        different.iter().map(|id| id.address.to_string()).collect(),
        unverified.map(|id| id.address.to_string()).collect(),
    )
}

/// Check whether all nodes have the latest view
#[utoipa::path(get, path = "/v1/agreement", responses((status = 200, description = "The nodes that are behind, diverged, unverified or degraded", body = AgreementJson), Problem))]
pub(crate) async fn agreement(State(shared): State<HttpState>) -> Result<Json<AgreementJson>, Problem> {
    let seeds = shared.seeds().any_status().await?.seeds;
    let reports =
        join_all(seeds.iter().map(|(seed, _)| async { fetch_report(&shared.options.auth, seed).await.ok() }))
            .await;
    // Read the local view last, so that it is as recent as possible when it is compared with the reports.
    let view = shared.view()?;
    let mut members: BTreeMap<Address, Epoch> = BTreeMap::new();
    let mut degraded: BTreeMap<String, u32> = BTreeMap::new();
    for member in reports.iter().flatten().flat_map(|report| &report.members) {
        let known = members.entry(member.address).or_default();
        *known = (*known).max(member.epoch);
        if member.health_score > LocalHealth::HEALTHY {
            let score = degraded.entry(member.address.to_string()).or_default();
            *score = member.health_score.max(*score);
        }
    }
    let contradicts = |report: &SeedReport| {
        report.view.as_ref().is_some_and(|theirs| !view.is_consistent_with(theirs, &[]))
    };
    let diverged = seeds.iter().zip(&reports).filter(|(_, report)| report.as_ref().is_some_and(contradicts));
    let (diverged_members, unverified) =
        compare_digests(&view, reports.iter().flatten().flat_map(|report| &report.digests));
    let diverged = diverged.map(|((seed, _), _)| seed.clone()).chain(diverged_members).collect();
    let seeds =
        seeds.into_iter().zip(reports).map(|((seed, _), report)| (seed, report.map(|report| report.epoch)));
    let members = view
        .members()
        .map(|member| (member.id.address.to_string(), members.get(&member.id.address).copied()));
    let nodes: Vec<(String, Option<Epoch>)> = seeds.chain(members).collect();
    let newest = nodes.iter().filter_map(|(_, epoch)| *epoch).max().unwrap_or_default().max(view.epoch);
    let is_behind = |(_, epoch): &&(String, Option<Epoch>)| *epoch < Some(newest);
    let behind = nodes
        .iter()
        .filter(is_behind)
        .map(|(address, epoch)| BehindJson { address: address.clone(), epoch: epoch.map(|epoch| epoch.0) });
    Ok(Json(AgreementJson {
        epoch: newest.0,
        nodes: nodes.len(),
        behind: behind.collect(),
        digest: view.digest(),
        diverged,
        unverified,
        degraded,
    }))
}
