//! `coterie reach`: checks that every node answers from this host.

use std::time::Duration;

use coterie_common::Role;
use coterie_common::clock::Clock;
use coterie_common::net::check::check;
use coterie_common::net::{Failure, Whom};
use tokio::task::JoinSet;

use crate::ask::{AnySeed, print};

/// The maximum number of nodes that are checked concurrently.
const ASKED_AT_ONCE: usize = 64;

/// Gets the seeds and members from one seed, checks each, and lists those that do not answer or are not ready.
pub async fn reach(seed: AnySeed) -> Result<(), Failure> {
    let (roster, status) = seed.members(false).await?;
    let seeds = status.seeds.into_iter().map(|(seed, _)| (seed, None));
    let members = roster.members.into_iter().map(|(member, _)| {
        let address = member.id.address;
        (address.to_string(), Some(Whom::Life(address, member.life, member.wire)))
    });
    let nodes: Vec<_> = seeds.chain(members).collect();
    let guard = seed.guard()?;
    let clock = Clock::start();
    let mut silent = Vec::new();
    let mut longest = Duration::ZERO;
    for some in nodes.chunks(ASKED_AT_ONCE) {
        let mut answers = JoinSet::new();
        for (node, member) in some.iter().cloned() {
            let guard = guard.clone();
            let asked = clock.now();
            answers.spawn(async move {
                let role = if member.is_some() { Role::Peer } else { Role::Seed };
                (asked, check(&guard, role, (&node, member.unwrap_or(Whom::Seed(&node)))).await)
            });
        }
        while let Some(answer) = answers.join_next().await {
            match answer.map_err(Failure::running)? {
                (asked, Ok(())) => longest = longest.max(clock.now().since(asked)),
                (_, Err(failure)) => silent.push(failure.to_string()),
            }
        }
    }
    silent.sort();
    silent.iter().try_for_each(|line| print(line).map(drop))?;
    let all = nodes.len();
    let well = nodes.len() - silent.len();
    let said = format!("{well} of {all} nodes are ready");
    if silent.is_empty() {
        print(&format!("{said}; the slowest answered in {:.1} ms", longest.as_secs_f64() * 1e3)).map(drop)
    } else {
        Err(Failure::running(said))
    }
}
