//! Finds the member that a word on the command line stands for.

use coterie_common::identity::seed_list::{parse_host, parse_port, split_host_port};
use coterie_common::net::Failure;
use coterie_common::net::observer::Observer;
use coterie_common::net::resolve::resolve_all;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Address, Ending, MemberId, Tags};

use crate::seed_client::{AnySeed, find_member};

/// Resolves an address, a host name with a port, the name of a `coterie up` node, or a current member's `name` tag.
pub(crate) async fn resolve_member(seed: &AnySeed, word: &str) -> Result<Address, Failure> {
    if let Some(address) = resolve_address(seed, word).await? {
        return Ok(address);
    }
    let (roster, _) = seed.members().await?;
    let named = roster.members.iter().filter(|(member, _)| has_name(&member.tags, word));
    let addresses: Vec<Address> = named.map(|(member, _)| member.id.address).collect();
    match addresses[..] {
        [address] => Ok(address),
        [] => Err(Failure::usage(format!(
            "{word:?} is not an address such as 10.0.0.7:6001, and no member has that name; see `coterie members`"
        ))),
        _ => Err(Failure::usage(format!(
            "several members have the name {word:?}; give one of these addresses: {}",
            join(&addresses)
        ))),
    }
}

/// Resolves an address, a host name with a port, or a node name such as `p3` if `coterie up` created the seed list.
pub(crate) async fn resolve_address(seed: &AnySeed, word: &str) -> Result<Option<Address>, Failure> {
    if let Ok(address) = word.parse() {
        return Ok(Some(address));
    }
    if let Ok((host, port)) = split_host_port(word)
        && let (Ok(host), Ok(port)) = (parse_host(host), parse_port(port))
    {
        let addresses = resolve_all(&host, port).await.map_err(Failure::running)?;
        return choose_member(seed, word, addresses).await.map(Some);
    }
    Ok(seed
        .list_directory()
        .map_or(Ok(None), |directory| coterie_local_cluster::address_of(&directory, word))?)
}

/// Returns the one of a host name's `addresses` that is meant. Of several addresses, exactly one must be a member's.
async fn choose_member(seed: &AnySeed, name: &str, mut addresses: Vec<Address>) -> Result<Address, Failure> {
    let all = join(&addresses);
    if addresses.len() > 1 {
        let (roster, _) = seed.members().await?;
        addresses.retain(|&address| find_member(&roster, address).is_ok());
    }
    match addresses[..] {
        [address] => Ok(address),
        _ => Err(Failure::usage(format!("{name} resolves to {all}; give one of these addresses"))),
    }
}

/// Returns the member with the `name` tag `name` that died last, as far as the seeds remember the tags.
pub(crate) async fn find_dead_member(seed: &AnySeed, name: &str) -> Result<Option<MemberId>, Failure> {
    let request = async |mut session: Observer| {
        let mut deaths = Vec::new();
        let is_complete = |message| {
            let SessionMessage::Past(part) = message else { return None };
            let ended = part.iter().flat_map(|past| &past.ended);
            let named =
                ended.filter(|(end, tags)| matches!(end.how, Ending::Died(_)) && has_name(tags, name));
            deaths.extend(named.map(|(end, _)| (end.epoch, end.id)));
            part.is_empty().then_some(())
        };
        session.request(SessionMessage::PastRequest, is_complete).await?;
        Ok(deaths.into_iter().max().map(|(_, id)| id))
    };
    seed.query(request).await
}

fn has_name(tags: &Tags, name: &str) -> bool {
    tags.get("name").is_some_and(|tag| tag == name)
}

fn join(addresses: &[Address]) -> String {
    addresses.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
}
