//! `coterie reach`: checks that every node answers from this host.

use std::time::Duration;

use coterie_common::Role;
use coterie_common::base::clock::Clock;
use coterie_common::net::check::check;
use coterie_common::net::{Failure, Identity};
use tokio::task::JoinSet;

use crate::seed_client::{AnySeed, print};

/// The maximum number of nodes that are checked concurrently.
const CONCURRENT_CHECKS_MAX: usize = 64;

/// Gets the seeds and members from one seed, checks each, and lists those that do not answer or are not ready.
pub async fn reach(seed: AnySeed) -> Result<(), Failure> {
    let (roster, status) = seed.members().await?;
    let seeds = status.seeds.into_iter().map(|(seed, _)| (seed, None));
    let members = roster.members.into_iter().map(|(member, _)| {
        let address = member.id.address;
        (address.to_string(), Some(Identity::Member(address, member.life, member.wire)))
    });
    let nodes: Vec<_> = seeds.chain(members).collect();
    let auth = seed.auth()?;
    let clock = Clock::start();
    let mut failures = Vec::new();
    let mut longest = Duration::ZERO;
    for batch in nodes.chunks(CONCURRENT_CHECKS_MAX) {
        let mut answers = JoinSet::new();
        for (node, member) in batch.iter().cloned() {
            let auth = auth.clone();
            let sent_at = clock.now();
            answers.spawn(async move {
                let role = if member.is_some() { Role::Peer } else { Role::Seed };
                (sent_at, check(&auth, role, &node, member.unwrap_or(Identity::Seed(&node))).await)
            });
        }
        while let Some(answer) = answers.join_next().await {
            match answer.map_err(Failure::running)? {
                (sent_at, Ok(())) => longest = longest.max(clock.now().since(sent_at)),
                (_, Err(failure)) => failures.push(failure.to_string()),
            }
        }
    }
    failures.sort();
    failures.iter().try_for_each(|line| print(line).map(drop))?;
    let summary = format!("{} of {} nodes are ready", nodes.len() - failures.len(), nodes.len());
    if failures.is_empty() {
        print(&format!("{summary}; the slowest answered in {:.1} ms", longest.as_secs_f64() * 1e3)).map(drop)
    } else {
        Err(Failure::running(summary))
    }
}
