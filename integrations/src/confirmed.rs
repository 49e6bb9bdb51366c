//! Queries the nodes for the time at which each learned of a death.

use coterie_common::clock::wall;
use coterie_common::message::SeedStatus;
use coterie_common::net::question::ask_node;
use coterie_common::net::{Guard, Whom};
use coterie_common::{Address, Life, Member, MemberId, Message, Timestamp, Wire};
use futures_util::future::join_all;

/// The maximum number of nodes to query. A longer list would be too long to read.
const ASKED_MAX: usize = 100;

/// Asks the seeds in `status` and the `members` when they learned of the death of `dead`.
///
/// Returns the times converted to the leader's clock. Omits nodes that do not answer or have no record.
pub fn when_confirmed<'a, M: Iterator<Item = &'a Member>>(
    guard: &Guard,
    status: &SeedStatus,
    members: M,
    dead: MemberId,
) -> impl Future<Output = Vec<(String, Timestamp)>> + Send + use<'a, M> {
    let members = members.filter(|member| member.wire == Wire::Native);
    let seeds = status.seeds.iter().map(|(seed, _)| (seed.clone(), None));
    let nodes = seeds.chain(members.map(|member| {
        let address = member.id.address;
        (address.to_string(), Some((address, member.life)))
    }));
    ask_all(guard.clone(), nodes.take(ASKED_MAX).collect(), status.leader.clone(), dead)
}

/// One node's answer: when it learned of the death, and how many microseconds its clock is ahead of this host's.
struct Confirmation {
    node: String,
    at: Option<Timestamp>,
    ahead: i64,
}

/// A node to query: its address as text and, for a member, its address and run ID.
type Asked = (String, Option<(Address, Life)>);

async fn ask_all(
    guard: Guard,
    nodes: Vec<Asked>,
    leader: Option<String>,
    dead: MemberId,
) -> Vec<(String, Timestamp)> {
    let answers: Vec<Option<Confirmation>> =
        join_all(nodes.into_iter().map(|node| ask(&guard, node, dead))).await;
    let of_leader = answers.iter().flatten().find(|answer| Some(&answer.node) == leader.as_ref());
    let leaders = of_leader.map_or(0, |answer| answer.ahead);
    let when = |Confirmation { node, at, ahead }: Confirmation| {
        let by_leader = at?.as_micros().saturating_add_signed(leaders.saturating_sub(ahead));
        Some((node, Timestamp::from_micros(by_leader)))
    };
    answers.into_iter().flatten().filter_map(when).collect()
}

async fn ask(guard: &Guard, (node, life): Asked, dead: MemberId) -> Option<Confirmation> {
    let told = |message| match message {
        Message::ConfirmedAt { at, clock } => Some((at, clock)),
        _ => None,
    };
    let asked = wall();
    let whom = life.map_or(Whom::Seed(&node), |(address, life)| Whom::Life(address, life, Wire::Native));
    let question = Message::ConfirmedRequest(dead);
    let (at, clock) = ask_node(guard, (&node, whom), &question, told).await.ok()?;
    Some(Confirmation { node, at, ahead: ahead(clock, (asked, wall())) })
}

/// Returns the smallest offset from this host's clock, in microseconds, that explains the reading `clock`.
///
/// The node read its clock at some moment between the request and the answer.
fn ahead(clock: Timestamp, (asked, answered): (Timestamp, Timestamp)) -> i64 {
    let nearest = clock.clamp(asked, answered.max(asked));
    clock.as_micros().wrapping_sub(nearest.as_micros()).cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_may_agree_does() {
        let at = Timestamp::from_micros;
        let ahead = [5, 10, 15, 20, 26].map(|clock| ahead(at(clock), (at(10), at(20))));
        assert_eq!(ahead, [-5, 0, 0, 0, 6]);
    }
}
