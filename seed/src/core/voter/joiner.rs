//! The cheap checks of somebody who wants to be a member, before it is probed.
//!
//! Each seed checks by its own registry, which is at least as new as the leader's when it asked. These are limits and
//! early answers: what all seeds must agree on is checked again by the registry.

use coterie_common::limits::{MEMBERS_MAX, TAG_BYTES_MAX};
use coterie_common::message::{Candidate, RegisterProposal, Seat};
use coterie_common::{Incarnation, Refusal, Why, tag_bytes};

use crate::core::context::Context;
use crate::core::registry::Registry;

/// Tags that are too long are refused where they come in: passed on, they might not fit a frame. Checked again by every
/// voter.
pub(crate) fn check_tags(joiner: &Candidate) -> Result<(), Refusal> {
    match tag_bytes(&joiner.tags) {
        bytes if bytes > TAG_BYTES_MAX => Err(Refusal::new(
            Why::Limit,
            format!("the tags are too large: {bytes} bytes, at most {TAG_BYTES_MAX}"),
        )),
        _ => Ok(()),
    }
}

/// Whether a proposal to admit somebody makes sense, by this seed's registry.
pub(super) fn check(cx: &Context, registry: &Registry, proposal: &RegisterProposal) -> Result<(), Refusal> {
    let joiner = &proposal.candidate;
    let me = cx.config.address;
    if !joiner.address.is_reachable_in_principle() {
        return Err(Refusal::new(
            Why::BadRequest,
            format!(
                "{} is not a routable address; join with an address that other nodes can reach",
                joiner.address
            ),
        ));
    }
    // By the addresses that can be compared: a seed that the list names by a host name is not recognised, but for this
    // one itself.
    let is_seed = |seed: &Seat| seed.address.parse() == Ok(joiner.address);
    if joiner.address == me || registry.seeds().values().any(is_seed) {
        return Err(Refusal::new(
            Why::BadRequest,
            format!("{} is a seed's address; choose another address for the peer", joiner.address),
        ));
    }
    if cx.config.keys.wants_tokens && !registry.is_closed() && cx.config.keys.own.is_some() {
        return Err(Refusal::new(Why::NoQuorum, "the cluster is switching to secure mode; retry later"));
    }
    if cx.config.keys.wants_tokens && registry.is_closed() {
        registry.check_token(joiner, cx.wall(cx.now))?;
    }
    check_tags(joiner)?;
    // A life that takes another's place adds nobody.
    if registry.at(joiner.address).is_none() && registry.members().len() >= MEMBERS_MAX {
        return Err(Refusal::new(
            Why::Limit,
            format!("the cluster already has the maximum of {MEMBERS_MAX} members"),
        ));
    }
    if !joiner.tags.is_empty() {
        // The tags of a life that it would replace are counted with the others: a little too strict, and simple.
        registry.check_all_tags(tag_bytes(&joiner.tags))?;
    }
    if registry.is_ended(joiner.address, joiner.life) {
        return Err(Why::Ended.into());
    }
    let present = registry.at(joiner.address).map_or(Incarnation::NONE, |member| member.id.incarnation);
    match present == proposal.replaces {
        true => Ok(()),
        false => Err(Why::Superseded.into()),
    }
}
