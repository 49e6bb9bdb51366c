//! Queries the nodes for the time at which each learned of a death.

use coterie_common::base::clock::wall;
use coterie_common::net::request::request_node;
use coterie_common::net::{Authenticator, Identity};
use coterie_common::wire::message::SeedStatus;
use coterie_common::{Member, MemberId, Message, Timestamp, Wire};
use futures_util::future::join_all;

/// The maximum number of nodes to query. A longer list would be too long to read.
const NODES_MAX: usize = 100;

/// Asks the seeds in `status` and the `members` when they learned of the death of `dead`.
///
/// Returns the times converted to the leader's clock. Omits nodes that do not answer or have no record.
pub fn query_confirmation_times<'a, M: Iterator<Item = &'a Member>>(
    auth: &Authenticator,
    status: &SeedStatus,
    members: M,
    dead: MemberId,
) -> impl Future<Output = Vec<(String, Timestamp)>> + Send + use<'a, M> {
    let members = members.filter(|member| member.wire == Wire::Native);
    let seeds = status.seeds.iter().map(|(seed, _)| QueriedNode { address: seed.clone(), member: None });
    let nodes = seeds.chain(members.map(|member| QueriedNode {
        address: member.id.address.to_string(),
        member: Some(Identity::Member(member.id.address, member.life, Wire::Native)),
    }));
    query_all(auth.clone(), nodes.take(NODES_MAX).collect(), status.leader.clone(), dead)
}

/// One node's answer: when it learned of the death, and how many microseconds its clock is ahead of this host's.
struct Confirmation {
    node: String,
    at: Option<Timestamp>,
    ahead: i64,
}

/// A seed or member to query.
struct QueriedNode {
    address: String,
    /// The identity that a member must have. `None` for a seed.
    member: Option<Identity<'static>>,
}

async fn query_all(
    auth: Authenticator,
    nodes: Vec<QueriedNode>,
    leader: Option<String>,
    dead: MemberId,
) -> Vec<(String, Timestamp)> {
    let answers: Vec<Option<Confirmation>> =
        join_all(nodes.into_iter().map(|node| query_node(&auth, node, dead))).await;
    let of_leader = answers.iter().flatten().find(|answer| Some(&answer.node) == leader.as_ref());
    let leader_offset = of_leader.map_or(0, |answer| answer.ahead);
    let when = |Confirmation { node, at, ahead }: Confirmation| {
        let by_leader = at?.as_micros().saturating_add_signed(leader_offset.saturating_sub(ahead));
        Some((node, Timestamp::from_micros(by_leader)))
    };
    answers.into_iter().flatten().filter_map(when).collect()
}

async fn query_node(auth: &Authenticator, node: QueriedNode, dead: MemberId) -> Option<Confirmation> {
    let extract_answer = |message| match message {
        Message::ConfirmedAt { at, clock } => Some((at, clock)),
        _ => None,
    };
    let sent_at = wall();
    let target = node.member.unwrap_or(Identity::Seed(&node.address));
    let request = Message::ConfirmedRequest(dead);
    let (at, clock) = request_node(auth, &node.address, target, &request, extract_answer).await.ok()?;
    Some(Confirmation { node: node.address, at, ahead: ahead(clock, sent_at, wall()) })
}

/// Returns the smallest offset from this host's clock, in microseconds, that explains the reading `clock`.
///
/// The node read its clock at some moment between the request and the answer.
fn ahead(clock: Timestamp, sent_at: Timestamp, answered: Timestamp) -> i64 {
    let nearest = clock.clamp(sent_at, answered.max(sent_at));
    clock.as_micros().wrapping_sub(nearest.as_micros()).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_offset_is_zero_within_the_round_trip() {
        let at = Timestamp::from_micros;
        let ahead = [5, 10, 15, 20, 26].map(|clock| ahead(at(clock), at(10), at(20)));
        assert_eq!(ahead, [-5, 0, 0, 0, 6]);
    }
}
