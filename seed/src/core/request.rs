//! The ID of a request that a seed has forwarded to the leader, and the origin of an operator's request.
//!
//! The forwarding seed assigns the number, because it retries the request across leader changes.

use std::collections::VecDeque;

use coterie_common::history::Actor;
use coterie_common::wire::codec::encoded_size;
use coterie_common::wire::message::SeedId;

/// The number of operators' requests whose origin a seed keeps, and the maximum size of each origin in bytes.
const ACTORS_KEPT: usize = 256;
const ACTOR_BYTES_MAX: usize = 1 << 10;

/// The identity of a forwarded request at the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId {
    /// The seed that forwarded the request and retries it.
    pub(crate) seed: SeedId,
    /// The request's number at that seed. A retry keeps the number, so the leader answers once. Each run of a seed
    /// starts at a random number, so that numbers are not reused.
    pub(crate) number: u64,
}

/// The origins of the latest requests of operators, oldest first. A request without one has no actor in the history.
#[derive(Clone, Debug, Default)]
pub(crate) struct Actors(VecDeque<(RequestId, Actor)>);

impl Actors {
    pub(crate) fn insert(&mut self, request: RequestId, actor: Actor) {
        if self.get(request).is_none() && encoded_size(&actor) <= ACTOR_BYTES_MAX {
            self.0.drain(..self.0.len().saturating_sub(ACTORS_KEPT - 1));
            self.0.push_back((request, actor));
        }
    }

    pub(crate) fn get(&self, request: RequestId) -> Option<&Actor> {
        self.0.iter().find(|(it, _)| *it == request).map(|(_, actor)| actor)
    }
}
