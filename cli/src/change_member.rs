//! `coterie drain` and `coterie tag`: ask a member to change its own state.

use std::time::Duration;

use clap::Args;
use coterie_common::message::{CloseReason, LinkMessage, MemberChange, TagEdits};
use coterie_common::net::dial::is_hang_up;
use coterie_common::net::observer::ANSWER_TIME_MAX;
use coterie_common::net::probe::read_message;
use coterie_common::net::{Authenticator, Failure, Identity};
use coterie_common::{Address, Member, Message, Wire};
use coterie_peer::tokio_shell::parse_tag;
use tokio::time::timeout;

use crate::seed_client::{AnySeed, find_member, print};

/// How long the command waits for the result. A member needs at most 3 s for DNS lookups and 10 s for the commit.
const RESULT_TIME_MAX: Duration = Duration::from_secs(15);

/// Command-line options of `coterie drain`.
#[derive(Args, Debug)]
pub struct DrainArgs {
    /// The member: an address, or a node name from `coterie up` such as p3
    #[arg(value_name = "MEMBER")]
    member: String,
    /// End maintenance mode
    #[arg(long, help_heading = "Change")]
    undo: bool,
    #[command(flatten)]
    seed: AnySeed,
}

/// Command-line options of `coterie tag`.
#[derive(Args, Debug)]
pub struct TagArgs {
    /// The member: an address, or a node name from `coterie up` such as p3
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

/// Starts or ends a member's maintenance mode.
pub async fn drain(DrainArgs { member, undo, seed }: DrainArgs) -> Result<(), Failure> {
    let address = change_member(&seed, &member, MemberChange::Draining(!undo)).await?;
    print(&format!("{address} is {}", if undo { "not draining" } else { "draining" })).map(drop)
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
    let address = change_member(&seed, &member, MemberChange::Tags(edits)).await?;
    print(&format!("changed the tags of {address}")).map(drop)
}

/// Looks up the member `name` at a seed, and sends it `change`. Returns its address once the change is committed.
async fn change_member(seed: &AnySeed, name: &str, change: MemberChange) -> Result<Address, Failure> {
    let address = seed.resolve_node(name, "").await?;
    let (roster, status) = seed.members().await?;
    let member = find_member(&roster, address)?;
    let result = request(&seed.auth_for(&status.seed)?, member, change).await;
    result.map(|()| address).map_err(|problem| Failure::running(format!("{address}: {problem}")))
}

async fn request(auth: &Authenticator, member: &Member, change: MemberChange) -> Result<(), String> {
    let address = member.id.address;
    if member.wire == Wire::Json {
        return Err("this member uses the JSON protocol, so only its own program can change it".to_owned());
    }
    let identity = Identity::Member(address, member.life, member.wire);
    let dialled = auth.dial_named(&address.to_string(), identity, ANSWER_TIME_MAX).await;
    let mut stream =
        dialled.map_err(|problem| format!("{problem}; this host must reach the member's port"))?;
    let result = |message| match message {
        Message::Link(LinkMessage::ChangeResult(result)) => {
            Some(result.map_err(|rejection| rejection.message().to_owned()))
        }
        Message::Close(CloseReason::Rejected(reason)) => Some(Err(reason)),
        Message::Close(reason) => Some(Err(format!("closed the connection: {reason}"))),
        _ => None,
    };
    let exchange = async {
        let me = Address::from(stream.local_addr()?);
        stream.send_message(&Message::Link(LinkMessage::ChangeRequest(change)), Wire::Native, me).await?;
        read_message(&mut stream, result).await
    };
    match timeout(RESULT_TIME_MAX, exchange).await {
        Ok(Ok(Some(result))) => result,
        Ok(Err(error)) if !is_hang_up(&error) => Err(error.to_string()),
        Ok(Ok(None) | Err(_)) => {
            Err("closed the connection; the member has stopped, or does not support version 4 \
                                      (see `coterie members --versions`)"
                .to_owned())
        }
        Err(_) => Err("no answer; the change may still take effect, so check `coterie members`".to_owned()),
    }
}
