//! `coterie drain` and `coterie tag`: ask a member to change its own state.

mod json_drain;

use std::cell::Cell;
use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use coterie_common::clock::Clock;
use coterie_common::message::{CloseReason, LinkMessage, MemberChange, SeedStatus, SessionMessage, TagEdits};
use coterie_common::net::diagnostics::print_line;
use coterie_common::net::dial::is_hang_up;
use coterie_common::net::observer::ANSWER_TIME_MAX;
use coterie_common::net::options::parse_duration;
use coterie_common::net::probe::read_message;
use coterie_common::net::{Failure, Identity};
use coterie_common::{Address, Instant, Member, MemberId, Message, Version, Wire};
use coterie_peer::tokio_shell::parse_tag;
use tokio::time::timeout;

use crate::hand_over::OwnedShards;
use crate::member_name::resolve_member;
use crate::seed_client::{AnySeed, find_member, print};
use crate::snapshot::observe;
use crate::versions::survey_all;

/// How long the command waits for the result. A member needs at most 3 s for DNS lookups and 10 s for the commit.
const RESULT_TIME_MAX: Duration = Duration::from_secs(15);

const OWN_PROGRAM: &str = "this member uses the JSON protocol, so only its own program can change it";

/// Command-line options of `coterie drain`.
#[derive(Args, Debug)]
pub struct DrainArgs {
    /// The member: an address, a `name` tag, or a node name from `coterie up` such as p3
    #[arg(value_name = "MEMBER")]
    member: String,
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

/// The elections in which a member campaigns, each with whether it leads.
type Campaigns = BTreeMap<String, bool>;

/// Starts or ends a member's maintenance mode.
pub async fn drain(DrainArgs { member, undo, resign, timeout, seed }: DrainArgs) -> Result<(), Failure> {
    let (member, status) = look_up(&seed, &member).await?;
    let address = member.id.address;
    // An older member closes the connection, and logs a warning, if it cannot decode the request.
    let is_json = member.wire == Wire::Json;
    let versions =
        if undo && !is_json { None } else { survey_all(&seed, &status).await?.stated_versions(member.id) };
    if is_json && versions.is_none_or(|versions| versions.max < Version::SEVENTH) {
        return Err(Failure::running(format!(
            "{address}: {OWN_PROGRAM}; a Python member can allow a drain from release 0.4.0, with `cryptography`"
        )));
    }
    let change = match versions.map(|versions| versions.max >= Version::FIFTH) {
        Some(false) if resign => {
            return Err(Failure::running(format!(
                "{address}: --resign needs a member of release 0.2.0 or later; nothing was changed"
            )));
        }
        is_new if resign || (is_new == Some(true) && !undo) => MemberChange::Drain { resigns: resign },
        _ => MemberChange::Draining(!undo),
    };
    // An idle member releases its shards at once, so count them first.
    let shards = if undo { None } else { Some(OwnedShards::read(&seed, member.id).await?) };
    let campaigns = request(&seed, &status, &member, change).await?;
    let clock = Clock::start();
    print(&format!("{address} is {}", if undo { "not draining" } else { "draining" }))?;
    match campaigns {
        _ if undo => {}
        Some(campaigns) if resign => {
            wait_for_successors(&seed, member.id, &campaigns, &clock, timeout).await?;
        }
        Some(campaigns) if campaigns.is_empty() => {}
        Some(campaigns) => {
            let state = |(election, leads): (&String, &bool)| {
                format!("{election} ({})", if *leads { "leading" } else { "waiting" })
            };
            let list = campaigns.iter().map(state).collect::<Vec<_>>().join(", ");
            print_line(&format!("the drain leaves these campaigns alone: {list}; --resign moves them"));
        }
        None => {
            print_line(
                "the drain leaves the member's campaigns alone; `coterie elections` shows the leaders",
            );
        }
    }
    match shards {
        Some(shards) => shards.wait_until_moved(&seed, &clock, timeout).await,
        None => Ok(()),
    }
}

/// Waits until the seeds name `member` as the leader of no election, and prints what has become of its `campaigns`.
async fn wait_for_successors(
    seed: &AnySeed,
    member: MemberId,
    campaigns: &Campaigns,
    clock: &Clock,
    time_max: Duration,
) -> Result<(), Failure> {
    let (mut session, mut leaders) = seed
        .query(async |mut session| {
            let leaders = observe(&mut session, true).await?.leaders;
            Ok((session, leaders))
        })
        .await?;
    loop {
        let led = leaders.elections.iter().filter(|(_, leader)| leader.member == member);
        let led = led.map(|(election, _)| election.as_str()).collect::<Vec<_>>().join(", ");
        if led.is_empty() {
            break;
        }
        let is_leaders = |message| match message {
            SessionMessage::Leaders { leaders, .. } => Some(leaders),
            _ => None,
        };
        let left = time_max.saturating_sub(clock.now().since(Instant::START));
        let cause = match timeout(left, session.wait_for(time_max + ANSWER_TIME_MAX, is_leaders)).await {
            Ok(Ok(next)) => {
                leaders = next;
                continue;
            }
            Ok(Err(failure)) => failure.to_string(),
            Err(_) => format!("its work has not stopped within {time_max:?}"),
        };
        return Err(Failure::running(format!(
            "{} still leads {led}: {cause}; it resigns when the work has stopped, so check `coterie elections`",
            member.address
        )));
    }
    for election in campaigns.keys() {
        print(&match leaders.elections.get(election) {
            Some(leader) => format!("{election} is led by {}", leader.member.address),
            None => format!("{election} has no leader, because it has no other candidate"),
        })?;
    }
    Ok(())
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
    request(&seed, &status, &member, MemberChange::Tags(edits)).await?;
    print(&format!("changed the tags of {}", member.id.address)).map(drop)
}

/// Looks up the member `name` at a seed. Also returns that seed's status.
async fn look_up(seed: &AnySeed, name: &str) -> Result<(Member, SeedStatus), Failure> {
    let address = resolve_member(seed, name).await?;
    let (roster, status) = seed.members().await?;
    Ok((find_member(&roster, address)?.clone(), status))
}

/// Sends `change` to `member`, and waits for the commit. Returns the member's campaigns if it has listed them.
async fn request(
    seed: &AnySeed,
    status: &SeedStatus,
    member: &Member,
    change: MemberChange,
) -> Result<Option<Campaigns>, Failure> {
    let address = member.id.address;
    let failure = |problem: &str| Failure::running(format!("{address}: {problem}"));
    let needed = if matches!(change, MemberChange::Drain { .. }) { Version::FIFTH } else { Version::FOURTH };
    let auth = seed.auth_for(&status.seed)?;
    let key = match (member.wire, &change) {
        (Wire::Json, MemberChange::Tags(_)) => return Err(failure(OWN_PROGRAM)),
        (Wire::Json, _) => seed.seed_key(&auth, &status.seed)?,
        (Wire::Native, _) => None,
    };
    let identity = Identity::Member(address, member.life, member.wire);
    let dialled = auth.dial_named(&address.to_string(), identity, ANSWER_TIME_MAX).await;
    let mut stream =
        dialled.map_err(|problem| failure(&format!("{problem}; this host must reach the member's port")))?;
    let campaigns = Cell::new(None);
    let result = |message| match message {
        Message::Link(LinkMessage::Campaigns(listed)) => {
            campaigns.set(Some(listed));
            None
        }
        Message::Link(LinkMessage::ChangeResult(result)) => {
            Some(result.map_err(|rejection| rejection.message().to_owned()))
        }
        Message::Close(CloseReason::Rejected(reason)) => Some(Err(reason)),
        Message::Close(reason) => Some(Err(format!("closed the connection: {reason}"))),
        _ => None,
    };
    let exchange = async {
        if member.wire == Wire::Json {
            let (is_draining, resigns) =
                (change != MemberChange::Draining(false), change == MemberChange::Drain { resigns: true });
            let answer = json_drain::exchange(&mut stream, member, key, is_draining, resigns).await?;
            return Ok(Some(answer.map(|listed| campaigns.set(Some(listed)))));
        }
        let me = Address::from(stream.local_addr()?);
        stream.send_message(&Message::Link(LinkMessage::ChangeRequest(change)), Wire::Native, me).await?;
        read_message(&mut stream, result).await
    };
    let problem = match timeout(RESULT_TIME_MAX, exchange).await {
        Ok(Ok(Some(Ok(())))) => return Ok(campaigns.take()),
        Ok(Ok(Some(Err(problem)))) => problem,
        Ok(Err(error)) if !is_hang_up(&error) => error.to_string(),
        Ok(Ok(None) | Err(_)) => format!(
            "closed the connection; the member has stopped, or does not support version {needed} (see \
             `coterie members --versions`)"
        ),
        Err(_) => "no answer; the change may still take effect, so check `coterie members`".to_owned(),
    };
    Err(failure(&problem))
}
