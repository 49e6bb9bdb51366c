//! `coterie status`: shows one seed's state as text or JSON.

use std::collections::BTreeMap;

use clap::{Args, ValueEnum};
use coterie_common::health::problems::GroupState;
use coterie_common::health::problems::{ElectionState, ProblemList, Workload};
use coterie_common::net::Failure;
use coterie_common::net::problems::request_problems;
use coterie_common::wire::message::{Capacity, ClusterId, SeedStatus};
use coterie_integrations::{BuildJson, NodeBuild, VersionSurvey};
use coterie_seed::core::Counter;
use serde_json::{Value, json};

use crate::seed_client::{AnySeed, print};
use crate::seed_list::print_seed_list;
use crate::snapshot::observe_with_groups;
use crate::versions::{print_status_lines, survey_seeds};

/// Command-line options of `coterie status`.
#[derive(Args, Debug)]
pub struct StatusArgs {
    #[command(flatten)]
    seed: AnySeed,
    /// Print a description below each counter; applies to the text format
    #[arg(long, help_heading = "Output")]
    explain: bool,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "text", help_heading = "Output")]
    format: StatusFormat,
    /// Exit with status 1, after the usual output, if the seed has no leader with a quorum
    #[arg(long, help_heading = "Output")]
    require_leader: bool,
}

/// Output formats of `coterie status`.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum StatusFormat {
    /// Lines for people, with the counters that are above zero
    Text,
    /// One object, with all counters
    Json,
    /// The cluster's current seeds with their keys, as the content of a seed list file
    SeedList,
}

/// Prints the status of the first seed that answers.
pub async fn status(args: StatusArgs) -> Result<(), Failure> {
    let StatusArgs { seed, explain, format, require_leader } = args;
    let (status, mut session) = seed.status_with_session().await?;
    if matches!(format, StatusFormat::SeedList) {
        print_seed_list(&status, &mut session).await?;
        return check_leader(&status, require_leader);
    }
    let outages = session.outages().clone();
    let capacity = session.capacity().await.ok();
    let list = if matches!(format, StatusFormat::Text) {
        request_problems(&mut session).await.unwrap_or_default()
    } else {
        ProblemList::default()
    };
    // A seed that serves no view still has a status.
    let snapshot = observe_with_groups(&mut session).await.ok();
    drop(session);
    let work = snapshot.map(|(it, groups)| {
        Workload::new(
            &it.catalog,
            &it.leaders,
            groups,
            &it.failures,
            &[outages],
            it.status.stale_for.is_none(),
        )
        .with_verdicts(&list.verdicts().unwrap_or_default())
    });
    match format {
        StatusFormat::Text | StatusFormat::SeedList => {
            // The survey waits for seeds that hang, so print the rest first.
            print_text(&status)?;
            for line in work.iter().flat_map(|work| work.describe("this seed")) {
                let mark = match (line.is_outage, line.is_warning) {
                    (true, _) => " (OUTAGE)",
                    (false, true) => " (WARNING)",
                    (false, false) => "",
                };
                print(&format!("{}{mark}", line.text))?;
            }
            if let Some(headline) = list.headline() {
                print(&format!("problems: {headline}; `coterie doctor` lists them"))?;
            }
            if let Some(capacity) = &capacity {
                print(&describe_capacity(capacity))?;
            }
            print_counters(&status, explain)?;
            print_status_lines(&survey_seeds(&seed, &status).await?)?;
        }
        StatusFormat::Json => {
            let mut json = to_json(&status, &survey_seeds(&seed, &status).await?);
            json["services"] = work.as_ref().map(services_json).into();
            json["elections"] = work.as_ref().map(|work| elections_json(&work.elections)).into();
            json["stopped_elections"] = work.as_ref().map(|work| work.stopped_elections.clone()).into();
            json["unreachable"] = work.as_ref().map(unreachable_json).into();
            json["shard_groups"] = work.as_ref().map(|work| groups_json(&work.groups)).into();
            json["capacity"] = capacity.as_ref().map(capacity_json).into();
            json["large_views"] = capacity.map(|capacity| capacity.has_large_views).into();
            print(&json.to_string())?;
        }
    }
    check_leader(&status, require_leader)
}

fn check_leader(status: &SeedStatus, is_required: bool) -> Result<(), Failure> {
    if is_required && status.leader.is_none() {
        return Err(Failure::running(describe_no_leader(status)));
    }
    Ok(())
}

fn voter_count(status: &SeedStatus) -> usize {
    status.seeds.iter().filter(|(_, votes)| *votes).count()
}

fn describe_no_leader(status: &SeedStatus) -> String {
    let SeedStatus { seed, available, .. } = status;
    match status.cluster {
        None => format!("{seed} has no leader: it is not in a cluster yet"),
        Some(_) => {
            format!("{seed} has no leader: {available} of {} voters are available", voter_count(status))
        }
    }
}

/// Prints the seed's own state.
fn print_text(status: &SeedStatus) -> Result<(), Failure> {
    let leader = status.leader.as_deref().unwrap_or("none");
    print(&format!(
        "seed {}: leader {leader}, term {}, applied {}",
        status.seed, status.term, status.applied
    ))?;
    let vote = |votes: bool| if votes { "" } else { " (non-voter)" };
    let seeds: Vec<String> =
        status.seeds.iter().map(|(seed, votes)| format!("{seed}{}", vote(*votes))).collect();
    print(&format!("seeds {}", seeds.join(", ")))?;
    let cluster = status.cluster.map_or_else(|| "none".to_owned(), |cluster| cluster.to_string());
    print(&format!("cluster {cluster}, log ends with {}", status.last))?;
    let voters = voter_count(status);
    print(&format!("{} of {voters} voters available", status.available))?;
    print(&format!("epoch {}, {} members, {} sessions", status.epoch, status.members, status.sessions))?;
    if status.metrics.health_score > 1 {
        print(&format!(
            "health score {} (1 is healthy, 8 is the worst): this seed is slow or gets few replies, so it extends its \
             timeouts",
            status.metrics.health_score
        ))?;
    }
    if let Some(age) = status.stale_for {
        print(&format!("out of sync with the cluster for {} s; this data may be stale", age.as_secs()))?;
    }
    for (warning, duration) in &status.warnings {
        print(&format!("health warning for {} s: {warning}", duration.as_secs()))?;
    }
    Ok(())
}

/// Returns the name and the value of each counter in `status`.
fn counters_of(status: &SeedStatus) -> impl Iterator<Item = (&str, u64)> {
    status.metrics.counters.iter().map(|(name, count)| (counter_name(name), *count))
}

/// Returns the documented name of a counter. A seed of 0.5.0 sends six counters under other names.
fn counter_name(sent: &str) -> &str {
    match sent {
        "admissions_held_again" => Counter::AdmissionsRetried.name(),
        "ballots_held_again" => Counter::BallotsRetried.name(),
        "ballots_lost" => Counter::BallotsRejected.name(),
        "errands_before_leading" => Counter::RequestsBeforeLeading.name(),
        "votes_by_what_was_heard" => Counter::VotesAliveByRecentTraffic.name(),
        _ => sent,
    }
}

/// If `explains` is set, prints a description below each counter.
fn print_counters(status: &SeedStatus, explains: bool) -> Result<(), Failure> {
    if !status.metrics.counters.is_empty() {
        print(if explains { "counters:" } else { "counters (--explain describes them):" })?;
    }
    for (name, count) in counters_of(status) {
        print(&format!("{name} {count}"))?;
        if let Some(text) = Counter::from_name(name).filter(|_| explains).map(Counter::description) {
            print(&format!("  {text}"))?;
        }
    }
    Ok(())
}

fn describe_capacity(capacity: &Capacity) -> String {
    let amounts: Vec<String> =
        capacity.resources.iter().map(|it| format!("{}={}/{}", it.name, it.used, it.limit)).collect();
    format!("capacity: {}", amounts.join(" "))
}

fn capacity_json(capacity: &Capacity) -> Value {
    capacity
        .resources
        .iter()
        .map(|it| json!({ "resource": it.name, "used": it.used, "limit": it.limit }))
        .collect()
}

fn services_json(work: &Workload) -> Value {
    let counts = work.services().into_iter();
    counts
        .map(|it| json!({ "service": it.service, "available": it.available, "instances": it.total }))
        .collect()
}

fn unreachable_json(work: &Workload) -> Value {
    work.unreachable.iter().map(ToString::to_string).collect()
}

fn elections_json(elections: &[ElectionState]) -> Value {
    let json = |it: &ElectionState| json!({ "election": it.election, "leader": it.leader.to_string(), "active": it.is_active });
    elections.iter().map(json).collect()
}

fn groups_json(groups: &[GroupState]) -> Value {
    let json = |state: &GroupState| {
        let it = &state.summary;
        json!({
            "group": it.name,
            "shards": it.shards,
            "candidates": it.candidates.len(),
            "unowned": it.unowned,
            "releasing": it.releasing(),
            "hanging": it.hanging().is_some(),
            "failing_candidates": state.failing_candidates.len(),
            "failing_shards": state.failing_shards,
            "unreachable_owners": state.unreachable_owners.len(),
        })
    };
    groups.iter().map(json).collect()
}

/// Builds the JSON output. A key that `/v1/seeds` also has means the same here.
fn to_json(status: &SeedStatus, survey: &VersionSurvey) -> Value {
    let seeds = status.seeds.iter().map(|(seed, votes)| {
        let answer = survey.seeds.iter().find(|(name, _)| name == seed).map(|(_, answer)| answer.as_ref());
        let build = BuildJson::from(answer.and_then(Result::ok).unwrap_or(&NodeBuild::Unknown));
        json!({ "seed": seed, "votes": votes, "build": build, "error": answer.and_then(Result::err) })
    });
    let warnings = status
        .warnings
        .iter()
        .map(|(what, duration)| json!({ "what": what, "seconds": duration.as_secs_f64() }));
    let zeros = Counter::ALL.iter().map(|counter| (counter.name(), 0));
    let counters: BTreeMap<&str, u64> = zeros.chain(counters_of(status)).collect();
    json!({
        "seed": status.seed,
        "leader": status.leader,
        "is_leader": status.leader.as_ref() == Some(&status.seed),
        "term": status.term,
        "applied": status.applied,
        "last": status.last.index,
        "cluster": status.cluster.map(|cluster| cluster.to_string()),
        "cluster_id": status.cluster.map(ClusterId::to_hex),
        "cluster_version": status.cluster.and(survey.cluster_version).map(|version| version.0),
        "voters": voter_count(status),
        "voters_available": status.available,
        "epoch": status.epoch.0,
        "members": status.members,
        "sessions": status.sessions,
        "suspected": status.suspected.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "health_score": status.metrics.health_score,
        "behind_seconds": status.stale_for.unwrap_or_default().as_secs_f64(),
        "health_warnings": warnings.collect::<Vec<_>>(),
        "seeds": seeds.collect::<Vec<_>>(),
        "counters": counters,
    })
}
