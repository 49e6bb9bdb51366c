//! The cheap checks of a joiner, which run before it is probed.
//!
//! Each voter checks against its own registry, which is at least as new as the leader's was when it opened the ballot.
//! These checks enforce limits and reject early. The registry repeats those on which all seeds must agree.

use coterie_common::limits::{MEMBERS_MAX, TAG_BYTES_MAX};
use coterie_common::message::{Candidate, RegisterProposal, SeedRecord};
use coterie_common::{Incarnation, RejectReason, Rejection, tag_bytes};

use crate::core::context::Context;
use crate::core::registry::Registry;

/// Checks the size of a joiner's tags. The receiving seed calls this before forwarding, because the request might not
/// fit in a frame. Every voter checks again.
pub(crate) fn check_tags(joiner: &Candidate) -> Result<(), Rejection> {
    match tag_bytes(&joiner.tags) {
        bytes if bytes > TAG_BYTES_MAX => Err(Rejection::new(
            RejectReason::Limit,
            format!("the tags are too large: {bytes} bytes, at most {TAG_BYTES_MAX}"),
        )),
        _ => Ok(()),
    }
}

/// Validates a join proposal against this seed's registry.
pub(super) fn check(cx: &Context, registry: &Registry, proposal: &RegisterProposal) -> Result<(), Rejection> {
    let joiner = &proposal.candidate;
    let me = cx.config.address;
    if !joiner.address.is_reachable_in_principle() {
        return Err(Rejection::new(
            RejectReason::BadRequest,
            format!(
                "{} is not a routable address; join with an address that other nodes can reach",
                joiner.address
            ),
        ));
    }
    // Other seeds that are listed by host name are not recognised here.
    let is_seed = |seed: &SeedRecord| seed.address.parse() == Ok(joiner.address);
    if joiner.address == me || registry.seeds().values().any(is_seed) {
        return Err(Rejection::new(
            RejectReason::BadRequest,
            format!("{} is a seed's address; choose another address for the peer", joiner.address),
        ));
    }
    if cx.config.keys.requires_tokens && !registry.is_secure() && cx.config.keys.own.is_some() {
        return Err(Rejection::new(
            RejectReason::NoQuorum,
            "the cluster is switching to secure mode; retry later",
        ));
    }
    registry.check_bar(joiner.address, cx.wall_time(cx.now))?;
    if cx.config.keys.requires_tokens && registry.is_secure() {
        registry.check_token(joiner, cx.wall_time(cx.now))?;
    }
    check_tags(joiner)?;
    // A joiner that replaces a member does not increase the count.
    if registry.at(joiner.address).is_none() && registry.members().len() >= MEMBERS_MAX {
        return Err(Rejection::new(
            RejectReason::Limit,
            format!("the cluster already has the maximum of {MEMBERS_MAX} members"),
        ));
    }
    if !joiner.tags.is_empty() {
        // The tags of the replaced member still count, which is slightly too strict but simple.
        registry.check_all_tags(tag_bytes(&joiner.tags))?;
    }
    if registry.is_ended(joiner.address, joiner.run_id) {
        return Err(RejectReason::Ended.into());
    }
    let present = registry.at(joiner.address).map_or(Incarnation::NONE, |member| member.id.incarnation);
    if present == proposal.replaces { Ok(()) } else { Err(RejectReason::Superseded.into()) }
}
