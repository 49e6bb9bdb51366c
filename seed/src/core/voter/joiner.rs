//! The cheap checks of a joiner, which run before it is probed.
//!
//! Each voter checks against its own registry, which is at least as new as the leader's was when it opened the ballot.
//! These checks enforce limits and reject early. The registry repeats those on which all seeds must agree.

use coterie_common::base::limits::{MEMBERS_MAX, TAG_BYTES_MAX};
use coterie_common::wire::message::{Joiner, RegisterProposal, SeedRecord};
use coterie_common::{Incarnation, RejectReason, Rejection, tag_bytes};

use crate::core::context::Context;
use crate::core::registry::Registry;

/// Checks the size of a joiner's tags. The receiving seed calls this before forwarding, because the request might not
/// fit in a frame. Every voter checks again.
pub(crate) fn check_tags(joiner: &Joiner) -> Result<(), Rejection> {
    match tag_bytes(&joiner.member_tags()) {
        bytes if bytes > TAG_BYTES_MAX => Err(Rejection::new(
            RejectReason::Limit,
            format!("the tags are too large: {bytes} bytes, at most {TAG_BYTES_MAX}"),
        )),
        _ => Ok(()),
    }
}

/// Validates a join proposal against this seed's registry.
pub(super) fn check(cx: &Context, registry: &Registry, proposal: &RegisterProposal) -> Result<(), Rejection> {
    let joiner = &proposal.joiner;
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
    registry.check_bar(joiner.address, cx.system_time())?;
    registry.check_restriction(joiner)?;
    // The registry records a scope, so it must be authentic even where a joiner needs no token.
    if (cx.config.keys.requires_tokens || joiner.scope().is_some()) && registry.is_secure() {
        registry.check_token(joiner, cx.system_time())?;
    }
    registry.check_scope(joiner)?;
    check_tags(joiner)?;
    // A joiner that replaces a member does not increase the count.
    if registry.at(joiner.address).is_none() && registry.members().len() >= MEMBERS_MAX {
        return Err(Rejection::new(
            RejectReason::Limit,
            format!("the cluster already has the maximum of {MEMBERS_MAX} members"),
        ));
    }
    registry.check_view_size(joiner.address, &joiner.member_tags())?;
    if registry.is_ended(joiner.address, joiner.run_id) {
        return Err(RejectReason::Ended.into());
    }
    let present = registry.at(joiner.address).map_or(Incarnation::NONE, |member| member.id.incarnation);
    if present == proposal.replaces { Ok(()) } else { Err(RejectReason::Superseded.into()) }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use coterie_common::wire::message::{BallotId, ClusterId, SeedId};
    use coterie_common::{Address, Instant, SecretKey, Timeouts, Timestamp, Token, Version};

    use super::*;
    use crate::core::config::{Config, Keys};
    use crate::core::entry::{Body, Entry};

    fn hours(hours: u64) -> Timestamp {
        Timestamp::default().after(Duration::from_secs(hours * 3_600))
    }

    /// A host can boot with a wrong clock, which NTP corrects after the seed has started.
    #[test]
    fn token_expires_by_the_corrected_system_clock() {
        let key = SecretKey::from_bytes([1; 32]);
        let address = |port| Address::new([10, 0, 0, 1].into(), port);
        let seed =
            SeedRecord { address: "seed:1".to_owned(), directory_id: Some(1), key: Some(key.public()) };
        let mut registry = Registry::default();
        registry.set_voter_sets(0, vec![[SeedId(0)].into()]);
        let bootstrap = Body::Bootstrap { cluster: ClusterId([7; 16]), seeds: [(SeedId(0), seed)].into() };
        registry.apply(1, &Entry::new(bootstrap));

        let token = Some(Box::new(Token::signed(&key, 1, hours(10), 1)));
        let proposal = RegisterProposal {
            ballot: BallotId { term: 1, number: 1 },
            joiner: Joiner { token, ..Joiner::new(address(2), key.public().run_id(address(2))) },
            replaces: Incarnation::NONE,
            commit: 1,
        };
        let config = Config {
            id: SeedId(0),
            address: address(1),
            seeds: [(SeedId(0), "seed:1".to_owned())].into(),
            directory_id: 1,
            cluster: None,
            requests_from: 0,
            patience: Timeouts::default(),
            pause_tolerance: Some(Duration::ZERO),
            printed: 0,
            started: hours(20),
            keys: Keys { requires_tokens: true, ..Keys::default() },
            lease: Duration::ZERO,
            max_version: Version::LATEST,
        };
        let mut cx = Context::new(config, [0; 32]);
        let is_expired = |cx: &Context| match check(cx, &registry, &proposal) {
            Ok(()) => false,
            Err(rejection) => {
                assert!(rejection.detail.contains("expired"), "{rejection}");
                true
            }
        };
        assert!(is_expired(&cx));
        cx.set_system_time(Instant::START, hours(9));
        assert!(!is_expired(&cx));
        cx.begin(Instant::START + Duration::from_secs(2 * 3_600));
        assert!(is_expired(&cx));
    }
}
