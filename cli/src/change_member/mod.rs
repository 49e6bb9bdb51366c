//! `coterie drain` and `coterie tag`: ask a member to change its own state.

mod host;
mod request;
mod successors;

use std::time::Duration;

use clap::Args;
use coterie_common::Member;
use coterie_common::base::clock::Clock;
use coterie_common::base::limits::OPERATOR_REASON_BYTES_MAX;
use coterie_common::identity::seed_list::parse_host;
use coterie_common::net::Failure;
use coterie_common::net::diagnostics::print_line;
use coterie_common::net::options::parse_duration;
use coterie_common::wire::message::{ChangeRequest, MemberChange, SeedStatus, TagEdits};
use coterie_peer::tokio_shell::parse_tag;

use crate::hand_over::OwnedShards;
use crate::member_name::resolve_member;
use crate::seed_client::{AnySeed, find_member, print};
use request::Requester;
use successors::wait_for_successors;

/// Command-line options of `coterie drain`.
#[derive(Args, Debug)]
pub struct DrainArgs {
    /// The member: an address, a `name` tag, or a node name from `coterie up` such as p3
    #[arg(value_name = "MEMBER", required_unless_present = "host")]
    member: Option<String>,
    /// Drain every member at this IP address or host name instead, with its leaderships
    ///
    /// If a member refuses, the command drains the rest and exits with status 1.
    #[arg(long, value_name = "HOST", value_parser = parse_host, conflicts_with = "member", help_heading = "Change")]
    host: Option<String>,
    /// The reason that `coterie members`, the history and the web page show; at most 80 bytes
    #[arg(long, value_name = "TEXT", value_parser = parse_reason, conflicts_with = "undo", help_heading = "Change")]
    reason: Option<String>,
    /// End maintenance mode
    #[arg(long, help_heading = "Change")]
    undo: bool,
    /// Also move the member's leaderships to other candidates, and keep it from winning new ones
    ///
    /// Each leader stops its work first. The command returns when the member leads no election.
    #[arg(long, conflicts_with = "undo", help_heading = "Change")]
    resign: bool,
    /// How long to wait for the member's shards to move, and with --resign for its leaders to stop their work
    #[arg(long, value_name = "TIME", default_value = "1m", value_parser = parse_duration, conflicts_with = "undo")]
    #[arg(help_heading = "Change")]
    timeout: Duration,
    #[command(flatten)]
    seed: AnySeed,
}

/// Command-line options of `coterie tag`.
#[derive(Args, Debug)]
pub struct TagArgs {
    /// The member: an address, a `name` tag, or a node name from `coterie up` such as p3
    #[arg(value_name = "MEMBER")]
    member: String,
    /// The tags to set
    #[arg(value_name = "KEY=VALUE", value_parser = parse_tag)]
    set: Vec<(String, String)>,
    /// Remove the tag with this key; repeatable
    #[arg(long, value_name = "KEY", help_heading = "Change")]
    remove: Vec<String>,
    #[command(flatten)]
    seed: AnySeed,
}

fn parse_reason(text: &str) -> Result<String, String> {
    if text.len() > OPERATOR_REASON_BYTES_MAX || text.contains(char::is_control) {
        return Err(format!("expected one line of at most {OPERATOR_REASON_BYTES_MAX} bytes"));
    }
    Ok(text.trim().to_owned())
}

/// Starts or ends the maintenance mode of a member or a host.
pub async fn drain(
    DrainArgs { member, host, reason, undo, resign, timeout, seed }: DrainArgs,
) -> Result<(), Failure> {
    let change = if undo {
        MemberChange::Draining(false)
    } else {
        MemberChange::Drain { resigns: resign || host.is_some() }
    };
    let request = ChangeRequest { reason: reason.unwrap_or_default(), persists: true, ..change.into() };
    if let Some(host) = host {
        return host::drain(&seed, &host, &request, timeout).await;
    }
    let (member, status) = look_up(&seed, &member.unwrap_or_default()).await?;
    let requester = Requester::new(&seed, &status).await?;
    // An idle member releases its shards at once, so count them first.
    let shards = if undo { None } else { Some(OwnedShards::read(&seed, member.id).await?) };
    let campaigns = requester.drain(&member, &request).await?;
    let clock = Clock::start();
    if resign {
        wait_for_successors(&seed, member.id, &campaigns, &clock, timeout).await?;
    } else if !campaigns.is_empty() {
        let state = |(election, leads): (&String, &bool)| {
            format!("{election} ({})", if *leads { "leading" } else { "waiting" })
        };
        let list = campaigns.iter().map(state).collect::<Vec<_>>().join(", ");
        print_line(&format!("the drain leaves these campaigns alone: {list}; --resign moves them"));
    }
    match shards {
        Some(shards) => shards.wait_until_moved(&seed, &clock, timeout).await,
        None => Ok(()),
    }
}

/// Sets and removes tags of a member.
pub async fn tag(TagArgs { member, set, remove, seed }: TagArgs) -> Result<(), Failure> {
    let mut edits: TagEdits = set.into_iter().map(|(key, value)| (key, Some(value))).collect();
    for key in remove {
        if edits.insert(key.clone(), None).flatten().is_some() {
            return Err(Failure::usage(format!("the tag {key:?} is both set and removed; choose one")));
        }
    }
    if edits.is_empty() {
        return Err(Failure::usage("nothing to change; pass KEY=VALUE or --remove KEY"));
    }
    let (member, status) = look_up(&seed, &member).await?;
    Requester::new(&seed, &status).await?.tag(&member, edits).await?;
    print(&format!("changed the tags of {}", member.id.address)).map(drop)
}

/// Looks up the member `name` at a seed. Also returns that seed's status.
async fn look_up(seed: &AnySeed, name: &str) -> Result<(Member, SeedStatus), Failure> {
    let address = resolve_member(seed, name).await?;
    let (roster, status) = seed.members().await?;
    Ok((find_member(&roster, address)?.clone(), status))
}
