//! Generates teams with scoped tokens, and attempts of their applications to exceed the scope and the quotas.
//!
//! It has its own RNG, so that it does not change the other faults of a plan.

use std::time::Duration;

use coterie_common::{Pattern, Quota, Scope};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::Plan;
use super::elections::{failure, pause};
use super::fault::{Fault, Worker};

/// The share of plans with teams, among those with a secure cluster that has the latest version throughout.
const HAS_TEAMS: f64 = 0.75;

/// The share of quotas that are small enough for a team to reach them.
const IS_SMALL: f64 = 0.5;

/// An upper bound on the size of a member's tags after [`Fault::SetTags`], including its team's fixed tag.
const TAG_BYTES_PER_MEMBER: usize = 32;

/// The peers that share one scoped token.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Team {
    /// The peers. The last ones may exceed the quota of members, and then stop when fault injection ends.
    pub peers: Vec<usize>,
    /// The seed that signs the token.
    pub signer: usize,
    /// The token's scope.
    pub scope: Scope,
}

impl Team {
    /// Creates a team with the fixed tag `team=NAME`. It may use the service `web`, the elections `e0` and `e1`, the
    /// group `g0`, and the tags of [`Fault::SetTags`].
    pub fn new(name: &str, peers: Vec<usize>) -> Self {
        let mut scope = Scope {
            services: vec!["web".into()],
            elections: vec!["e0".into(), "e1".into()],
            shard_groups: vec!["g0".into()],
            fixed_tags: [("team".to_owned(), name.to_owned())].into(),
            allowed_tags: vec![("turn".into(), "*".into())],
            ..Scope::default()
        };
        scope.quotas[Quota::TagBytes] = peers.len() * TAG_BYTES_PER_MEMBER;
        Team { peers, signer: 0, scope }
    }

    fn generate(rng: &mut ChaCha8Rng, name: &str, peers: Vec<usize>, signer: usize) -> Self {
        let size = peers.len();
        let mut scope = Team::new(name, peers.clone()).scope;
        let mut sometimes = |pattern: &str| rng.random_bool(0.5).then(|| Pattern::from(pattern));
        scope.services.extend(sometimes("a*"));
        scope.elections.extend(sometimes("e*"));
        scope.shard_groups.extend(sometimes("g*"));
        scope.addresses.extend(rng.random_bool(0.5).then(|| "192.0.2.0/24".to_owned()));
        for (quota, range) in [
            (Quota::Members, size - 1..=size),
            (Quota::Instances, 1..=3),
            (Quota::InstanceBytes, 20..=80),
            (Quota::Elections, 1..=2),
            (Quota::ShardGroups, 1..=1),
            (Quota::Shards, 2..=12),
            (Quota::Candidacies, 1..=3),
        ] {
            if rng.random_bool(IS_SMALL) {
                scope.quotas[quota] = rng.random_range(range);
            }
        }
        Team { peers, signer, scope }
    }
}

/// Decides whether `plan` has teams. If so, adds them to its options and returns the additional faults, unsorted.
pub(super) fn generate(plan: &mut Plan) -> Vec<(u64, Fault)> {
    let rng = &mut ChaCha8Rng::seed_from_u64(plan.rng_seed.rotate_left(32) ^ 13);
    let has = |wanted: &dyn Fn(&Fault) -> bool| plan.faults.iter().any(|(_, fault)| wanted(fault));
    let is_mixed = !plan.swarm.old_programs.is_empty() || has(&|fault| matches!(fault, Fault::Install(..)));
    // The removal of a seed invalidates its tokens.
    let signer = (0..plan.swarm.seeds).find(|seed| !has(&|fault| *fault == Fault::RemoveSeed(*seed)));
    let Some(signer) = signer.filter(|_| plan.swarm.is_secure && !is_mixed && rng.random_bool(HAS_TEAMS))
    else {
        return Vec::new();
    };
    // The first five peers are the candidates of elections and shard groups, and the first of them is Byzantine.
    let first = usize::from(rng.random_bool(0.2));
    let teams = [("a", (first..3).collect()), ("b", vec![3, 4])];
    let count = rng.random_range(1..=teams.len());
    let teams = teams.into_iter().take(count).map(|(name, peers)| Team::generate(rng, name, peers, signer));
    plan.swarm.teams = teams.collect();

    let peers: Vec<usize> = plan.swarm.teams.iter().flat_map(|team| team.peers.clone()).collect();
    let until = plan.swarm.chaos.as_millis() as u64;
    let mut faults = Vec::new();
    for _ in 0..rng.random_range(10..=30) {
        let (at, peer) = (rng.random_range(1_000..until), peers[rng.random_range(0..peers.len())]);
        faults.extend(action(rng, plan, at, peer));
    }
    faults.retain(|(at, _)| *at < until);
    faults
}

/// Generates an action of a team's application, and sometimes a later one that frees its part of a quota.
fn action(rng: &mut ChaCha8Rng, plan: &Plan, at: u64, peer: usize) -> Vec<(u64, Fault)> {
    let (begin, end) = match rng.random_range(0..10) {
        0..3 => (Fault::Advertise(peer, rng.random()), Fault::Advertise(peer, 0)),
        3..5 => {
            let election = rng.random_range(0..3);
            (Fault::Campaign(peer, election), Fault::Resign(peer, election))
        }
        5..7 => {
            let group = rng.random_range(0..2);
            let planned = plan.faults.iter().find_map(|(_, fault)| match fault {
                Fault::JoinGroup(_, worker) if worker.group == group => Some(worker.shards),
                _ => None,
            });
            let release_delay = Duration::from_millis(10);
            let worker = Worker { group, shards: planned.unwrap_or(5), release_delay, hangs: false };
            (Fault::JoinGroup(peer, worker), Fault::WithdrawFromGroup(peer, group))
        }
        7 => (Fault::SetForbiddenTags(peer), Fault::SetTags(peer)),
        8 => (Fault::SetLargeTags(peer), Fault::SetTags(peer)),
        _ => return failure(rng, &plan.swarm, at, peer),
    };
    [(at, begin)].into_iter().chain(rng.random_bool(0.5).then(|| (at + pause(rng), end))).collect()
}
