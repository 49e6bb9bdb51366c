//! Collects the versions of the seeds and the members, for the HTTP API and the command line.
//!
//! A member states its versions only on its sessions, and it has sessions with only a majority of the seeds. A survey
//! therefore asks every seed.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::net::observer::Observer;
use coterie_common::net::seed_failure::SeedFailure;
use coterie_common::net::{Authenticator, Failure};
use coterie_common::wire::message::{ClusterId, MemberReport, SeedStatus, SessionMessage};
use coterie_common::{Build, Member, MemberId, Version, VersionRange, Wire};
use futures_util::future::join_all;
use serde::Serialize;
use tokio::time::timeout;
use utoipa::ToSchema;

use crate::long_lists::request_parts;

/// The known facts about a node's program.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NodeBuild {
    /// The node stated its release and versions.
    Stated(Build),
    /// The member uses the JSON protocol, which has no versions.
    Json,
    /// The seed did not answer, or no seed reported the member's versions.
    Unknown,
}

impl NodeBuild {
    /// Returns the build of a native node that sent `statement`, or that sent none.
    pub(crate) fn of(statement: Option<&Build>) -> Self {
        statement.cloned().map_or(NodeBuild::Unknown, NodeBuild::Stated)
    }

    /// Returns the variant's name in output.
    pub fn kind(&self) -> &'static str {
        match self {
            NodeBuild::Stated(_) => "stated",
            NodeBuild::Json => "json",
            NodeBuild::Unknown => "unknown",
        }
    }

    /// Returns the release, if the node stated it.
    pub fn release(&self) -> Option<&str> {
        match self {
            NodeBuild::Stated(build) => Some(&build.release),
            NodeBuild::Json | NodeBuild::Unknown => None,
        }
    }

    /// Returns the supported versions, if the node is native and they are known.
    pub fn versions(&self) -> Option<VersionRange> {
        match self {
            NodeBuild::Stated(build) => Some(build.versions),
            NodeBuild::Json | NodeBuild::Unknown => None,
        }
    }
}

/// A node's release and the versions that it supports.
#[derive(Debug, Serialize, ToSchema)]
pub struct BuildJson {
    /// `stated` if the node stated its release and versions. `json` for a member that uses the JSON protocol. `unknown`
    /// if the seed did not answer, or if no seed reported the member's versions.
    kind: &'static str,
    /// The release number. Null unless `kind` is `stated`.
    release: Option<String>,
    /// The lowest supported version. Null if `kind` is `json` or `unknown`.
    min_version: Option<u8>,
    /// The highest supported version. Null if `kind` is `json` or `unknown`.
    max_version: Option<u8>,
}

impl From<&NodeBuild> for BuildJson {
    fn from(build: &NodeBuild) -> Self {
        BuildJson {
            kind: build.kind(),
            release: build.release().map(str::to_owned),
            min_version: build.versions().map(|versions| versions.min.0),
            max_version: build.versions().map(|versions| versions.max.0),
        }
    }
}

/// The nodes that a survey covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SurveyScope {
    /// Only the seeds.
    Seeds,
    /// The seeds and the members that have sessions with them.
    SeedsAndMembers,
}

/// The versions of a cluster and its nodes.
#[derive(Debug)]
pub struct VersionSurvey {
    /// The highest cluster version that a seed announced, because a seed may lag. `None` if no seed answered.
    pub cluster_version: Option<Version>,
    /// Each seed's address, with its build or the reason why the query failed.
    pub seeds: Vec<(String, Result<NodeBuild, String>)>,
    members: BTreeMap<MemberId, NodeBuild>,
}

impl VersionSurvey {
    /// Queries all seeds that `first` lists, concurrently. A seed counts as failed if its connection or its status
    /// takes longer than `time_limit`.
    pub async fn take(
        auth: &Authenticator,
        first: &SeedStatus,
        scope: SurveyScope,
        time_limit: Duration,
    ) -> Self {
        let queries =
            first.seeds.iter().map(|(seed, _)| query_seed(auth, seed, first.cluster, scope, time_limit));
        let queries: Vec<_> = queries.collect();
        let mut survey = VersionSurvey { cluster_version: None, seeds: Vec::new(), members: BTreeMap::new() };
        for ((seed, _), answer) in first.seeds.iter().zip(join_all(queries).await) {
            let build = match answer {
                Ok((build, cluster_version, reports)) => {
                    survey.cluster_version = survey.cluster_version.max(Some(cluster_version));
                    let builds = reports.iter().map(|r| (r.member, NodeBuild::of(r.build.as_ref())));
                    survey.members.extend(builds);
                    Ok(build)
                }
                Err(failure) => {
                    Err(SeedFailure::of(&failure).map_or_else(|| failure.to_string(), |it| it.reason.clone()))
                }
            };
            survey.seeds.push((seed.clone(), build));
        }
        survey
    }

    /// Returns the build of a member.
    pub fn member(&self, member: &Member) -> &NodeBuild {
        match member.wire {
            Wire::Json => &NodeBuild::Json,
            Wire::Native => self.members.get(&member.id).unwrap_or(&NodeBuild::Unknown),
        }
    }
}

/// Returns the build of a seed of `cluster`, its cluster version, and its reports if `scope` includes members.
async fn query_seed(
    auth: &Authenticator,
    seed: &str,
    cluster: Option<ClusterId>,
    scope: SurveyScope,
    time_limit: Duration,
) -> Result<(NodeBuild, Version, Vec<MemberReport>), Failure> {
    let late = |_| Failure::running(format!("no answer within {}", humantime::format_duration(time_limit)));
    let mut session = timeout(time_limit, Observer::open(auth, seed)).await.map_err(late)??;
    if timeout(time_limit, session.status()).await.map_err(late)??.cluster != cluster {
        return Err(session.failure("not in this cluster"));
    }
    let reports = match scope {
        SurveyScope::Seeds => Vec::new(),
        SurveyScope::SeedsAndMembers => request_reports(&mut session).await?,
    };
    Ok((NodeBuild::of(session.build()), session.cluster_version(), reports))
}

/// Requests the reports of the members that have sessions with a seed.
pub(crate) async fn request_reports(session: &mut Observer) -> Result<Vec<MemberReport>, Failure> {
    let part = |message| match message {
        SessionMessage::Reports(part) => Some(part),
        _ => None,
    };
    request_parts(session, SessionMessage::ReportsRequest, part).await
}
