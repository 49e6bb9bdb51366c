//! `coterie upgrade`, and the versions that `coterie status` and `coterie members` show.

use std::time::Duration;

use clap::Args;
use coterie_common::net::observer::ANSWER_TIME_MAX;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::wire::message::{ClusterId, SeedStatus, SessionMessage};
use coterie_common::{Member, RejectReason, Version};
use coterie_integrations::{NodeBuild, SurveyScope, VersionSurvey};

use crate::seed_client::{AnySeed, Attempts, no_seed, print, wait_for_change};

/// How long `coterie status` waits for the seeds' versions. It is short, because operators run the command when seeds
/// hang.
const STATUS_TIME_MAX: Duration = Duration::from_secs(1);

/// The maximum number of members in each list that `coterie upgrade` prints.
const LISTED_MAX: usize = 20;

/// Command-line options of `coterie upgrade`.
#[derive(Args, Debug)]
pub struct UpgradeArgs {
    /// The new cluster version
    #[arg(
        long,
        value_name = "VERSION",
        default_value_t = Version::LATEST.0,
        value_parser = clap::value_parser!(u8).range(1..),
        help_heading = "Upgrades"
    )]
    to: u8,
    /// Change nothing; the seeds enable large views by themselves
    #[arg(long, conflicts_with = "to", help_heading = "Upgrades")]
    large_views: bool,
    /// Check the seeds and list the older members, but change nothing
    #[arg(long, help_heading = "Upgrades")]
    dry_run: bool,
    #[command(flatten)]
    seed: AnySeed,
}

/// Raises the cluster version, and lists the members that do not support it.
pub async fn upgrade(args: UpgradeArgs) -> Result<(), Failure> {
    let UpgradeArgs { to, large_views, dry_run, seed } = args;
    let target = Version(to);
    let status = seed.status().await?;
    if status.seeds.is_empty() {
        return Err(Failure::running(format!("{}: has not joined a cluster yet", status.seed)));
    }
    if large_views {
        return print(
            "nothing was changed; seeds of release 0.6.0 or later enable large views by themselves",
        )
        .map(drop);
    }
    let survey = survey_all(&seed, &status).await?;
    match survey.cluster_version {
        Some(current) if target < current => {
            return Err(Failure::running(format!(
                "cannot lower the cluster version from {current} to {target}: an upgrade is permanent, because the \
                 seeds' logs and stores already use version {current}"
            )));
        }
        Some(current) if target == current => print(&format!("the cluster is already at version {current}"))?,
        current => {
            check_seeds(&survey, target)?;
            let current = current.unwrap_or_default();
            let releases = format!("seed releases that do not support version {target}");
            print(&if dry_run {
                format!(
                    "dry run: every seed supports version {target}; the cluster stays at version {current}\n\
                     after the upgrade, {releases} can no longer be put back"
                )
            } else {
                let version = request_upgrade(&seed, status.cluster, target).await?;
                format!(
                    "upgraded the cluster from version {current} to version {version}\n\
                     {releases} can no longer be put back"
                )
            })?
        }
    };
    // Members do not affect the outcome, so a failure to list them is only a warning.
    match seed.members().await {
        Ok((roster, _)) => {
            let members = roster.members.iter().map(|(member, _)| (&**member, survey.member(member)));
            for line in describe_older_members(&members.collect::<Vec<_>>(), target) {
                print(&line)?;
            }
        }
        Err(failure) => diagnostics::print_line(&format!("cannot list the members: {failure}")),
    }
    Ok(())
}

/// Fails unless every seed answered and supports `target`. The error names the other seeds.
fn check_seeds(survey: &VersionSurvey, target: Version) -> Result<(), Failure> {
    let obstacle = |(seed, build): &(String, Result<NodeBuild, String>)| match build {
        Err(reason) => Some(format!("{seed} is unreachable ({reason})")),
        Ok(build) => {
            let versions = build.versions().unwrap_or_default();
            (!versions.contains(target)).then(|| format!("{seed} supports only {versions}"))
        }
    };
    let obstacles: Vec<String> = survey.seeds.iter().filter_map(obstacle).collect();
    if obstacles.is_empty() {
        return Ok(());
    }
    Err(Failure::running(format!(
        "version {target} needs every seed, but {}; run every seed with a release that supports version {target} \
         and without a lower --max-cluster-version",
        obstacles.join(", and ")
    )))
}

/// Sends the upgrade to the first seed of `cluster` that accepts it from this host. Returns the new cluster version.
async fn request_upgrade(
    seed: &AnySeed,
    cluster: Option<ClusterId>,
    target: Version,
) -> Result<Version, Failure> {
    let mut attempts = Attempts::new(seed, seed.addresses_for_change()?)?;
    while let Some(mut session) = attempts.next_session().await {
        // The seed list may name a seed that the survey did not cover.
        let failure = match session.status().await {
            Err(failure) => failure,
            Ok(status) if status.cluster != cluster => session.failure("not in this cluster"),
            Ok(_) => {
                session.send(SessionMessage::Upgrade(target));
                let is_answer = |message| match message {
                    SessionMessage::Upgraded(answer) => Some(answer),
                    _ => None,
                };
                match wait_for_change(&mut session, is_answer).await? {
                    Err(rejection) if rejection.reason == RejectReason::NotAllowed => {
                        session.failure(&rejection.to_string())
                    }
                    answer => return answer.map_err(|rejection| session.failure(&rejection.to_string())),
                }
            }
        };
        attempts.record(failure);
    }
    Err(attempts.into_error().unwrap_or_else(no_seed))
}

/// Returns the lines that list the native members that do not support `target`, and those whose versions are unknown.
fn describe_older_members(members: &[(&Member, &NodeBuild)], target: Version) -> Vec<String> {
    let list = |title: String, is_listed: &dyn Fn(&NodeBuild) -> bool| {
        let listed: Vec<_> = members.iter().filter(|(_, build)| is_listed(build)).collect();
        let count = listed.len();
        let head = (count > 0).then(|| format!("{title}: {count}"));
        let line =
            |(member, build): &(&Member, &NodeBuild)| format!("  {} {}", member.id.address, describe(build));
        let rest = (count > LISTED_MAX)
            .then(|| format!("  and {} more; `coterie members --versions` lists all", count - LISTED_MAX));
        head.into_iter().chain(listed.into_iter().take(LISTED_MAX).map(line)).chain(rest).collect::<Vec<_>>()
    };
    let is_older = |build: &NodeBuild| build.versions().is_some_and(|versions| versions.max < target);
    let older = list(format!("members that do not support version {target} (they keep working)"), &is_older);
    let unknown = list("members on which no seed reports".to_owned(), &|build| *build == NodeBuild::Unknown);
    [older, unknown].concat()
}

/// Queries the versions of all seeds that `status` lists, and of their members.
pub(crate) async fn survey_all(seed: &AnySeed, status: &SeedStatus) -> Result<VersionSurvey, Failure> {
    let auth = seed.auth_for(&status.seed)?;
    Ok(VersionSurvey::take(&auth, status, SurveyScope::SeedsAndMembers, ANSWER_TIME_MAX).await)
}

/// Formats a build as `versions=8-9 release=0.6.0`. A missing value shows the reason, such as `unknown`.
pub(crate) fn describe(build: &NodeBuild) -> String {
    let versions = build.versions().map_or_else(|| build.kind().to_owned(), |versions| versions.to_string());
    format!("versions={versions} release={}", build.release().unwrap_or(build.kind()))
}

/// Queries the versions of the seeds that `status` lists, for `coterie status`.
pub(crate) async fn survey_seeds(seed: &AnySeed, status: &SeedStatus) -> Result<VersionSurvey, Failure> {
    let auth = seed.auth_for(&status.seed)?;
    Ok(VersionSurvey::take(&auth, status, SurveyScope::Seeds, STATUS_TIME_MAX).await)
}

/// Prints the last lines of `coterie status`: the cluster version, and the build of each seed.
///
/// Scripts select the earlier lines by first words such as `cluster` and `seed`, so these lines start differently.
pub(crate) fn print_status_lines(survey: &VersionSurvey) -> Result<(), Failure> {
    let version = survey.cluster_version.map_or_else(|| "unknown".to_owned(), |version| version.to_string());
    print(&format!("versions: cluster version {version}"))?;
    for (seed, build) in &survey.seeds {
        print(&match build {
            Ok(build) => format!("  {seed} {}", describe(build)),
            Err(reason) => format!("  {seed} {} ({reason})", describe(&NodeBuild::Unknown)),
        })?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Build, Epoch, Incarnation, MemberId, RunId, Tags, Wire};

    use super::*;

    fn older() -> NodeBuild {
        NodeBuild::Stated(Build { release: "0.5.0".to_owned(), ..Build::own(Version::OLDEST) })
    }

    fn describe_members(builds: &[NodeBuild]) -> Vec<String> {
        let member = |port: u16| Member {
            id: MemberId { address: Address::new([10, 0, 0, 1].into(), port), incarnation: Incarnation(1) },
            life: RunId(1),
            wire: Wire::Native,
            tags: Tags::new(),
            updated: Epoch(1),
        };
        let members: Vec<Member> = (1..).take(builds.len()).map(member).collect();
        describe_older_members(&members.iter().zip(builds).collect::<Vec<_>>(), Version::LATEST)
    }

    #[test]
    fn upgrade_lists_only_older_and_unknown_members() {
        let current = NodeBuild::Stated(Build::own(Version::LATEST));
        assert_eq!(
            describe_members(&[current, NodeBuild::Json, NodeBuild::Unknown, older()]),
            [
                "members that do not support version 9 (they keep working): 1",
                "  10.0.0.1:4 versions=8 release=0.5.0",
                "members on which no seed reports: 1",
                "  10.0.0.1:3 versions=unknown release=unknown",
            ]
        );
    }

    #[test]
    fn upgrade_bounds_the_list_of_members() {
        assert_eq!(describe_members(&vec![older(); LISTED_MAX]).len(), 1 + LISTED_MAX);
        let lines = describe_members(&vec![older(); LISTED_MAX + 5]);
        assert!(lines[0].ends_with(": 25"), "{lines:?}");
        assert_eq!(lines[1 + LISTED_MAX..], ["  and 5 more; `coterie members --versions` lists all"]);
    }
}
