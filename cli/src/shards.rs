//! `coterie shards`: lists the shard groups, the candidates of one, or the owners of its shards.

use std::sync::Arc;

use clap::{Args, ValueEnum};
use coterie_common::health::problems::GroupState;
use coterie_common::health::wording::mark;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, diagnostics};
use coterie_common::state::record::{Topic, TopicContent, TopicState};
use coterie_common::state::shard_group::{
    CandidateSummary, GroupSummary, Owner, ShardTable, check_group_name,
};
use coterie_common::wire::message::{Failures, SessionMessage};
use coterie_common::{MemberId, View};
use coterie_integrations::{ShardGroupJson, ShardGroupsJson, ShardOwnersJson, ShardSelection};
use serde::Serialize;

use crate::elections::{format_name_tag, format_program};
use crate::seed_client::unconfirmed_warning;
use crate::seed_client::{AnySeed, print};
use crate::snapshot::observe;

/// Command-line options of `coterie shards`.
#[derive(Args, Debug)]
pub struct ShardsArgs {
    /// Show this group with its candidates [default: a line for each group]
    #[arg(value_name = "GROUP", value_parser = parse_name)]
    group: Option<String>,
    /// Show the owner of each shard of the group
    #[arg(long, requires = "group", conflicts_with_all = ["shard", "key"], help_heading = "Output")]
    owners: bool,
    /// Show the owner of the shard with this index, from 0
    #[arg(long, value_name = "N", requires = "group", help_heading = "Output")]
    shard: Option<u32>,
    /// Show the owner of the shard that contains this key
    #[arg(long, value_name = "KEY", requires = "group", help_heading = "Output")]
    key: Option<String>,
    #[command(flatten)]
    seed: AnySeed,
    /// Confirm with the leader that the answer includes every change committed so far; needs a quorum
    #[arg(long, help_heading = "Connection")]
    linearizable: bool,
    /// Output format
    #[arg(long, value_name = "FORMAT", default_value = "text", help_heading = "Output")]
    format: ShardsFormat,
    /// The same as --format json
    #[arg(long, conflicts_with = "format", help_heading = "Output")]
    json: bool,
}

/// Output formats of `coterie shards`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ShardsFormat {
    /// One line per group, candidate or shard
    Text,
    /// The JSON of the matching `/v1/shard-groups` route in the HTTP API
    Json,
}

fn parse_name(name: &str) -> Result<String, String> {
    check_group_name(name).map(|()| name.to_owned()).map_err(|rejection| rejection.detail)
}

/// Prints the groups or the owners that one seed knows.
pub async fn shards(args: ShardsArgs) -> Result<(), Failure> {
    let ShardsArgs { group, owners, shard, key, seed, linearizable, format, json } = args;
    let is_json = json || format == ShardsFormat::Json;
    let output = match group {
        Some(name) if owners || shard.is_some() || key.is_some() => {
            let (view, failures, state) =
                fetch(&seed, linearizable, async |session| subscribe(session, &name).await).await?;
            let TopicContent::ShardGroup(table) = &state.content;
            let shards = ShardSelection { shard, key }.shards(&name, table).map_err(Failure::running)?;
            if is_json {
                to_json(&ShardOwnersJson::new(&name, &state, &shards, &view))?
            } else {
                format_owners(&name, table, &shards, &failures, &view)
            }
        }
        group => {
            let (view, failures, groups) =
                fetch(&seed, linearizable, async |session| session.shard_groups().await).await?;
            match group {
                Some(name) if is_json => to_json(&ShardGroupJson::new(&name, &groups, &failures, &view))?,
                Some(name) => format_candidates(&name, &groups, &failures, &view),
                None if is_json => to_json(&ShardGroupsJson::new(&groups, &failures, &view))?,
                None if groups.is_empty() => "the cluster has no shard group".to_owned(),
                None => groups.iter().map(|it| format_group(it, &failures)).collect::<Vec<_>>().join("\n"),
            }
        }
    };
    print(&output).map(drop)
}

/// Returns the view, the failures and the result of `read` from the first seed that serves all.
async fn fetch<T>(
    seed: &AnySeed,
    linearizable: bool,
    read: impl AsyncFn(&mut Observer) -> Result<T, Failure>,
) -> Result<(View, Failures, T), Failure> {
    let query = async |mut session| {
        let snapshot = observe(&mut session, linearizable).await?;
        let answer = read(&mut session).await?;
        Ok((snapshot, session.failures().clone(), answer))
    };
    let (snapshot, failures, answer) = seed.query(query).await?;
    if let Some(warning) = unconfirmed_warning(&snapshot.status, "owners") {
        diagnostics::print_line(&warning);
    }
    Ok((snapshot.roster.view(), failures, answer))
}

/// Returns the first push of the topic of `group`.
async fn subscribe(session: &mut Observer, group: &str) -> Result<Arc<TopicState>, Failure> {
    let whole = |message| {
        let SessionMessage::Topic(update) = message else { return None };
        let mut state = None;
        TopicState::apply(&mut state, &update);
        state
    };
    session.request(SessionMessage::Subscribe(Topic::shard_group(group)), whole).await
}

fn to_json(value: &impl Serialize) -> Result<String, Failure> {
    serde_json::to_string(value).map_err(Failure::running)
}

fn format_absent(name: &str) -> String {
    format!("shard group {name} does not exist; its first candidate creates it")
}

fn format_group(group: &GroupSummary, failures: &Failures) -> String {
    let GroupSummary { name, epoch, shards, unowned, candidates, .. } = group;
    let state = GroupState::new(group.clone(), failures);
    let marks = [
        mark(group.hanging().is_some(), "hanging"),
        mark(state.has_failing_candidate(), "failing"),
        mark(!state.unreachable_owners.is_empty(), "unreachable"),
        mark(candidates.is_empty(), "stopped"),
    ]
    .concat();
    let (candidates, releasing) = (candidates.len(), group.releasing());
    format!(
        "{name} shards={shards} candidates={candidates} unowned={unowned} releasing={releasing} epoch={epoch}{marks}"
    )
}

fn format_candidates(name: &str, groups: &[GroupSummary], failures: &Failures, view: &View) -> String {
    let Some(group) = groups.iter().find(|group| group.name == name) else { return format_absent(name) };
    let failing = failures.of_group(name).map_or(&[][..], |it| &it.candidates);
    let lines = group.candidates.iter().map(|candidate| {
        let CandidateSummary { id, owned, releasing, releasing_for, is_withdrawing } = *candidate;
        let MemberId { address, incarnation } = id.member;
        let age = if releasing > 0 {
            format!(" releasing_for={}s", releasing_for.as_secs())
        } else {
            String::new()
        };
        let declined = failing.iter().find(|(other, _)| *other == id);
        let marks = [
            mark(candidate.is_hanging(), "hanging"),
            mark(is_withdrawing, "withdrawing"),
            declined.map_or_default(|(_, shards)| format!(" failing={shards}")),
            mark(failures.unreachable.contains(&id.member), "unreachable"),
        ]
        .concat();
        let name = format_program(group.programs.get(&id)) + &format_name_tag(view, id.member);
        format!("{address} incarnation={incarnation} owned={owned} releasing={releasing}{age}{marks}{name}")
    });
    [format_group(group, failures)].into_iter().chain(lines).collect::<Vec<_>>().join("\n")
}

fn format_owners(name: &str, table: &ShardTable, shards: &[u32], failures: &Failures, view: &View) -> String {
    if table.count() == 0 {
        return format_absent(name);
    }
    let failing = failures.of_group(name).map_or(&[][..], |it| &it.unowned);
    let line = |shard: &u32| {
        let Some(&Owner { candidate, token, is_release_requested }) = table.owner(*shard) else {
            return format!(
                "{name} shard={shard} owner=none{}",
                mark(failing.binary_search(shard).is_ok(), "failing")
            );
        };
        let MemberId { address, incarnation } = candidate.member;
        let releasing = mark(is_release_requested, "releasing");
        let unreachable = mark(failures.unreachable.contains(&candidate.member), "unreachable");
        let tag = format_program(table.program(candidate)) + &format_name_tag(view, candidate.member);
        format!(
            "{name} shard={shard} owner={address} incarnation={incarnation} token={token}{releasing}{unreachable}{tag}"
        )
    };
    shards.iter().map(line).collect::<Vec<_>>().join("\n")
}
