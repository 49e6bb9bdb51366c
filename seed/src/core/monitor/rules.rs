//! The rules that turn the seeds' reports and the registry into problems. `Workload` has those for outages of the work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::health::problems::kinds::{self, Kind};
use coterie_common::health::warnings::{ELECTION_REFUSED, GROUP_REFUSED};
use coterie_common::health::warnings::{Received, SEED_NOT_CONNECTED};
use coterie_common::health::wording::{counted, listed, rough_duration};
use coterie_common::history::SeedOutage;
use coterie_common::state::pinned::without_advice;
use coterie_common::wire::message::{Affected, Problem, SeedReport};
use coterie_common::{Address, Epoch, MemberId, Tags, Timestamp, format_tags, majority};

use super::seeds::{NOT_TOLERANT, SeedState};
use crate::core::registry::{InstanceCounts, Registry};

/// This many deaths, each within the given time of the next, count as one loss. Two do if they were the last with a tag.
const DEATHS_MIN: usize = 3;
const DEATHS_WITHIN: Duration = Duration::from_secs(60);

/// How long a loss of members and an outage of the seeds stay in the list.
const KEPT_FOR: Duration = Duration::from_secs(3_600);

/// Returns the problems of the seeds themselves. `listed` is the length of the answering seed's list.
pub(crate) fn of_seeds(seeds: &[SeedState<'_>], listed: usize) -> Vec<Problem> {
    let reports = || seeds.iter().filter_map(|seed| Some((seed.name, seed.report?)));
    let mut warnings: Vec<_> = reports()
        .flat_map(|(name, it)| it.warnings.iter().map(move |text| (name, Received::new(text))))
        .collect();
    let mut problems = Vec::new();
    for SeedState { name, .. } in seeds.iter().filter(|seed| !seed.is_available) {
        let summary = format!("seed {name} does not answer");
        // Every other seed has this warning, and one cause is enough.
        let cause = warnings.extract_if(.., |(_, it)| it.is_about(&SEED_NOT_CONNECTED, name)).last();
        problems.push(
            Problem::new(&kinds::SEED_UNAVAILABLE, name, &summary)
                .with_detail(cause.as_ref().map_or(&summary, |(_, it)| &it.text)),
        );
    }
    problems.extend(warnings.iter().map(|(seed, warning)| Problem::of_seed_warning(seed, warning)));
    let mut settings = BTreeMap::<&str, BTreeMap<&str, Vec<&str>>>::new();
    for (name, report) in reports() {
        report.settings.iter().for_each(|(option, value)| {
            settings.entry(option).or_default().entry(value).or_default().push(name);
        });
    }
    for (option, values) in settings.iter().filter(|(_, values)| values.len() > 1) {
        let summary = format!("the seeds differ in {option}");
        let each: Vec<_> =
            values.iter().map(|(value, names)| format!("{value} on {}", names.join(", "))).collect();
        // In a tie, any of the tied seeds may have the wrong value.
        let least = values.values().map(Vec::len).min();
        let fewest: Vec<_> =
            values.values().filter(|names| Some(names.len()) == least).flatten().copied().collect();
        let problem = Problem::new(&kinds::SETTINGS_DIFFER, option, &summary).affecting(fewest.as_slice());
        problems.push(problem.with_detail(&format!("{summary}: {}", each.join("; "))));
    }
    let voters = seeds.iter().filter(|seed| seed.is_voter);
    let available = voters.clone().filter(|seed| seed.is_available).count();
    problems.extend(of_fault_tolerance(listed, voters.count(), available));
    problems
}

fn of_fault_tolerance(listed: usize, voters: usize, available: usize) -> Option<Problem> {
    let cause = if voters == 1 && listed == 1 {
        return Some(Problem::new(
            &kinds::SINGLE_SEED,
            "",
            "the cluster has one seed, so it depends on that seed's host",
        ));
    } else if available == majority(voters) {
        format!("a quorum needs {available} of {}, and no more are available", counted(voters, "voting seed"))
    } else {
        return None;
    };
    Some(
        Problem::new(&kinds::NO_FAULT_TOLERANCE, "", NOT_TOLERANT)
            .with_detail(&format!("{NOT_TOLERANT}: {cause}")),
    )
}

/// Builds a problem from the singular and the plural of its phrase. The summary counts several members, and the detail
/// names them.
pub(crate) fn of_members(
    kind: &Kind,
    key: &str,
    affected: &Affected,
    [one, several]: [&str; 2],
    text: &str,
) -> Problem {
    let names = affected.first.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
    let problem = if affected.count == 1 {
        Problem::new(kind, key, format!("{names} {one}{text}"))
    } else {
        let summary = format!("{} {several}{text}", affected.count);
        let more = if affected.count > affected.first.len() as u64 { " and others" } else { "" };
        Problem::new(kind, key, &summary).with_detail(&format!("{summary} ({names}{more})"))
    };
    Problem { count: affected.count, ..problem.affecting(&affected.first) }
}

/// Returns the members' warnings and the failing joins.
pub(crate) fn of_reports(reports: &[&SeedReport]) -> Vec<Problem> {
    let merged = |select: fn(&SeedReport) -> &BTreeMap<String, Affected>,
                  kind: &'static Kind,
                  phrase: [&'static str; 2]| {
        let mut all = BTreeMap::<&str, Affected>::new();
        reports
            .iter()
            .flat_map(|it| select(it))
            .for_each(|(text, members)| all.entry(text).or_default().merge(members));
        all.into_iter().map(move |(text, members)| of_members(kind, text, &members, phrase, text))
    };
    let current = merged(|it| &it.member_warnings, &kinds::MEMBER_WARNING, ["warns: ", "members warn: "]);
    let phrase = ["is gone, and had the warning: ", "members are gone, and had the warning: "];
    let former = merged(|it| &it.former_warnings, &kinds::FORMER_WARNING, phrase);
    let mut joins = BTreeMap::new();
    for (reason, (text, joiners)) in reports.iter().flat_map(|it| &it.failing_joins) {
        let (_, all) = joins.entry(reason).or_insert((text, Affected::default()));
        // A joiner may try several seeds, so only those with names can be added up.
        let highest = all.count.max(joiners.count);
        all.merge(joiners);
        all.count = highest.max(all.first.len() as u64);
    }
    let joins = joins.iter().map(|(reason, (text, joiners))| {
        if *reason == kinds::OLD_PACKAGE.name {
            let text = " the Python package of 0.5.0 or older, which the seeds refuse";
            return of_members(&kinds::OLD_PACKAGE, "", joiners, ["uses", "processes use"], text);
        }
        let phrase = ["keeps failing to join: ", "processes keep failing to join: "];
        let mut problem = of_members(&kinds::JOINS_FAILING, reason, joiners, phrase, text);
        // A rejection's advice belongs to the detail.
        problem.summary.truncate(without_advice(&problem.summary).len());
        problem
    });
    let mut problems: Vec<_> = current.chain(former).chain(joins).collect();
    problems.sort_by_key(|it| std::cmp::Reverse(it.count));
    problems
}

/// Returns the elections and groups that have no candidate, because a limit refuses their programs.
pub(crate) fn of_refusals(reports: &[&SeedReport], registry: &Registry) -> Vec<Problem> {
    let mut problems = BTreeMap::new();
    for (text, members) in reports.iter().flat_map(|it| &it.member_warnings) {
        let Received { kind: Some(warning), name: Some(name), .. } = Received::new(text) else { continue };
        let (kind, summary) = if *warning == ELECTION_REFUSED && !registry.campaigns().contains_key(&name) {
            (
                &kinds::ELECTION_BLOCKED,
                format!("election {name} has no leader, because a limit refuses its candidates"),
            )
        } else if *warning == GROUP_REFUSED && !registry.records().shard_groups().contains(&name) {
            (
                &kinds::SHARDS_BLOCKED,
                format!("shard group {name} has no owners, because a limit refuses its candidates"),
            )
        } else {
            continue;
        };
        let problem = || {
            Problem::new(kind, &name, &summary)
                .with_detail(&format!("{summary}; {text}"))
                .affecting(&members.first)
        };
        problems.entry((kind.name, name.clone())).or_insert_with(problem);
    }
    problems.into_values().collect()
}

/// Describes a service's loss of instances.
pub(crate) fn of_loss(name: &str, (baseline, since): (u64, Timestamp), counts: InstanceCounts) -> Problem {
    let lost = match counts.remaining() {
        0 if baseline == 1 => "its only instance".to_owned(),
        0 => format!("all {baseline} instances"),
        remaining => format!("{} of {baseline} instances", baseline.saturating_sub(remaining)),
    };
    let summary = format!("service {name} has lost {lost}");
    let (gone, unhealthy) =
        (baseline.saturating_sub(counts.total as u64), counts.total as u64 - counts.remaining());
    let detail = format!("{summary}: {gone} gone, {unhealthy} unhealthy, {} available", counts.available);
    Problem { since: Some(since), ..Problem::new(&kinds::INSTANCES_LOST, name, summary).with_detail(&detail) }
}

/// Returns each series of deaths whose members are still missing, with the tags that set them apart.
pub(crate) fn of_deaths(registry: &Registry, now: Timestamp) -> Vec<Problem> {
    let deaths = registry.deaths().map(|it| (it.record.stages.proposed, it.record.dead, it.epoch));
    let deaths: Vec<_> = deaths
        .filter(|(at, dead, _)| now.since(*at) < KEPT_FOR && registry.at(dead.address).is_none())
        .collect();
    let mut problems = Vec::new();
    for series in deaths.chunk_by(|first, second| second.0.since(first.0) < DEATHS_WITHIN) {
        let (since, _, epoch) = series[0];
        let dead: BTreeMap<Address, _> = series.iter().map(|(_, dead, _)| (dead.address, *dead)).collect();
        let last_join = || dead.values().map(|it| it.incarnation.0).max().map_or(epoch, Epoch);
        let surge_from = registry.epoch_before(epoch, DEATHS_WITHIN);
        if dead.len() < 2
            || has_regrown(
                registry,
                [surge_from, epoch, series[series.len() - 1].2],
                last_join() < surge_from,
            )
        {
            continue;
        }
        let mut tags =
            registry.former_tags().filter(|(id, _)| dead.get(&id.address) == Some(id)).map(|(_, tags)| tags);
        let mut shared: Tags = tags.next().cloned().unwrap_or_default();
        tags.for_each(|own| shared.retain(|key, value| own.get(key) == Some(value)));
        shared.retain(|key, value| registry.members().any(|it| it.tags.get(key) != Some(value)));
        let is_gone = |(key, value)| registry.members().all(|it| it.tags.get(key) != Some(value));
        if dead.len() < DEATHS_MIN && !shared.iter().any(is_gone) {
            continue;
        }
        let with = if shared.is_empty() { String::new() } else { format!(" with{}", format_tags(&shared)) };
        let mut members = Affected::default();
        dead.into_keys().for_each(|address| members.add(address));
        let text = format!("{with} have died or were cut off");
        let problem = of_members(&kinds::MEMBERS_LOST, &epoch.to_string(), &members, ["", "members"], &text);
        problems.push(Problem { since: Some(since), ..problem });
    }
    problems
}

/// Returns whether the cluster has been as large after the epoch `last` as it was before `first`. An orchestrator replaces
/// members at new addresses, and the restart of another member replaces none.
///
/// A rolling update starts new members first, so the growth from the epoch `surge_from` on counts too. Unless the dead `are_older`
/// than that, the cluster may only just have started. No more then count than have joined between the deaths.
fn has_regrown(registry: &Registry, [surge_from, first, last]: [Epoch; 3], are_older: bool) -> bool {
    let all = registry.members().map(|it| it.id).chain(registry.ended().map(|it| it.id));
    let changes = all.map(|id| (id.incarnation.0, 1)).chain(registry.ended().map(|it| (it.epoch.0, -1)));
    let mut changes: Vec<(u64, i32)> = changes.filter(|(epoch, _)| *epoch >= surge_from.0).collect();
    changes.sort_unstable();
    let (before, after) = changes.split_at(changes.partition_point(|(epoch, _)| *epoch < first.0));
    let surge: i32 = before.iter().map(|(_, change)| change).sum();
    let between =
        after.iter().filter(|(epoch, change)| *epoch < last.0 && *change > 0).map(|(_, change)| change).sum();
    let mut growth = if are_older { surge } else { surge.min(between) }.max(0);
    // The deaths of one entry count together.
    after.chunk_by(|one, other| one.0 == other.0).any(|entry| {
        growth += entry.iter().map(|(_, change)| change).sum::<i32>();
        entry[0].0 >= last.0 && growth >= 0
    })
}

/// Returns the note about the `shards` of `group` that their owners keep releasing, if there are any.
pub(crate) fn of_releases(group: &str, shards: impl Iterator<Item = (u32, MemberId)>) -> Option<Problem> {
    let (shards, owners): (Vec<u32>, BTreeSet<Address>) =
        shards.map(|(shard, owner)| (shard, owner.address)).unzip();
    let summary = format!("shard group {group} has shards that their owner keeps releasing");
    let detail = format!("{summary}: {} on {}", listed(&shards, 8), listed(&Vec::from_iter(owners), 3));
    (!shards.is_empty()).then(|| Problem::new(&kinds::SHARD_RELEASED, group, summary).with_detail(&detail))
}

/// Returns the notes about drains, one for each reason.
pub(crate) fn of_drains(registry: &Registry) -> impl Iterator<Item = Problem> {
    let mut all = BTreeMap::new();
    for (member, cause) in registry.drains() {
        let (since, members) = all.entry(cause.reason()).or_insert((cause.since, Affected::default()));
        *since = cause.since.min(*since);
        members.add(member.address);
    }
    all.into_iter().map(|(reason, (since, members))| {
        let text = reason.map_or_default(|reason| format!(": {reason}"));
        Problem {
            since: Some(since),
            ..of_members(&kinds::DRAIN, &text, &members, ["is drained", "members are drained"], &text)
        }
    })
}

/// Returns the note about the seeds' last outage, while that is recent.
pub(crate) fn of_past_outage(outage: &SeedOutage, now: Timestamp) -> Option<Problem> {
    let [length, age] = [outage.until.since(outage.from), now.since(outage.until)];
    let summary = format!("the seeds had no quorum for {} from {}", rough_duration(length), outage.from);
    (age < KEPT_FOR)
        .then(|| Problem { since: Some(outage.from), ..Problem::new(&kinds::PAST_OUTAGE, "", summary) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_settings_name_the_minority_or_every_tied_seed() {
        let named = |leases: &[&str]| {
            let report = |lease: &&str| SeedReport {
                settings: [("--lease".to_owned(), (*lease).to_owned())].into(),
                ..SeedReport::default()
            };
            let reports: Vec<_> = leases.iter().map(report).collect();
            let state = |(name, report)| SeedState {
                id: coterie_common::wire::message::SeedId(0),
                name,
                is_voter: true,
                is_available: true,
                report: Some(report),
                observations: None,
            };
            let seeds: Vec<_> = ["a", "b", "c"].into_iter().zip(&reports).map(state).collect();
            let problems = of_seeds(&seeds, 3);
            problems.into_iter().find(|it| it.kind == kinds::SETTINGS_DIFFER.name).unwrap().names
        };
        assert_eq!(named(&["1s", "2s", "1s"]), ["b"]);
        assert_eq!(named(&["1s", "2s"]), ["a", "b"]);
    }
}
