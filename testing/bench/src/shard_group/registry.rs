//! Builds a registry with one balanced shard group from log entries, and times the entry that removes a candidate.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::base::clock::Clock;
use coterie_common::base::limits::RELEASES_PER_UPDATE_MAX;
use coterie_common::net::Failure;
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::state::shard_group::{Candidacy, ShardTable};
use coterie_common::wire::message::{
    BallotId, Cause, ClusterId, Joiner, OwnAction, OwnRequest, SeedId, SeedRecord, Stages, Subject, Vote,
};
use coterie_common::{Address, Finding, Incarnation, Instant, MemberId, RunId, SecretKey, Timestamp};
use coterie_seed::core::entry::{Body, DeathRecord};
use coterie_seed::core::{Entry, Registry};

const GROUP: &str = "bench";

/// The only seed, whose vote is a quorum.
const SEED: SeedId = SeedId(0);

/// A registry in which every member is a candidate of one group, and no shard is moving.
pub(super) struct BalancedGroup {
    registry: Registry,
    shards: u32,
    members: Vec<MemberId>,
}

impl BalancedGroup {
    pub(super) fn new(shards: u32, candidates: u16) -> Result<Self, Failure> {
        let mut group = BalancedGroup { registry: Registry::default(), shards, members: Vec::new() };
        group.registry.set_voter_sets(0, vec![[SEED].into()]);
        let seed = SeedRecord { address: "127.0.0.1:5011".to_owned(), directory_id: Some(1), key: None };
        group.apply(Body::Bootstrap { cluster: ClusterId([1; 16]), seeds: [(SEED, seed)].into() });
        group.apply(Body::Upgrade(coterie_common::Version::LATEST));
        (1..=candidates).for_each(|port| group.add_candidate(port));
        // The first candidate got every shard, and must release all but its share.
        let table = table(&group.registry);
        let requested = table.owners().filter(|(_, owner)| owner.is_release_requested);
        let requested: Vec<(u32, u64)> = requested.map(|(shard, owner)| (shard, owner.token)).collect();
        for released in requested.chunks(RELEASES_PER_UPDATE_MAX) {
            group.update_record(group.members[0], released.to_vec());
        }
        check_balance(&group.registry, candidates.into())?;
        Ok(group)
    }

    /// Returns how long a copy of the registry takes to apply a death. Each `round` has another victim.
    ///
    /// Fails unless exactly the victim's shards move, and the group is balanced again.
    pub(super) fn time_death(&self, round: usize) -> Result<Duration, Failure> {
        let (dead, ballot) = (self.members[round % self.members.len()], self.next_ballot());
        let entry = Entry::new(Body::Deaths(vec![DeathRecord {
            dead,
            ballot,
            votes: vec![Vote::new(SEED, ballot, Subject::Death(dead), Finding::Refused)],
            found_at: BTreeMap::new(),
            cause: Cause::ConnectionLost,
            reporter: None,
            jurors: Vec::new(),
            stages: Stages::default(),
        }]));
        let mut registry = self.registry.clone();
        let clock = Clock::start();
        registry.apply(registry.applied() + 1, &entry);
        let time = clock.now().since(Instant::START);
        check_balance(&registry, self.members.len() - 1)?;
        let after = table(&registry);
        for (shard, old) in table(&self.registry).owners() {
            if (after.owner(shard) != Some(old)) != (old.candidate.member == dead) {
                return Err(Failure::running(format!("shard {shard} has a wrong owner after {dead} died")));
            }
        }
        Ok(time)
    }

    fn add_candidate(&mut self, port: u16) {
        let (address, ballot) = (Address::new([127, 0, 0, 1].into(), port), self.next_ballot());
        let (joiner, replaces) = (Joiner::new(address, RunId(port.into())), Incarnation::NONE);
        let votes = vec![Vote::new(SEED, ballot, Subject::admission(&joiner, replaces), Finding::Alive)];
        self.apply(Body::Join { ballot, joiner, replaces, votes });
        let member = MemberId { address, incarnation: Incarnation(self.registry.applied()) };
        self.members.push(member);
        self.update_record(member, Vec::new());
    }

    fn update_record(&mut self, member: MemberId, released: Vec<(u32, u64)>) {
        let candidacy = Candidacy {
            number: 1,
            group: GROUP.to_owned(),
            shards: self.shards,
            is_withdrawing: false,
            released,
        };
        let record = Record::ShardGroups(vec![candidacy]);
        let update = RecordUpdate { member, sequence: self.registry.applied(), record };
        // The registry of an insecure cluster checks no signature.
        self.apply(Body::Own(OwnRequest::new(&SecretKey::from_bytes([1; 32]), OwnAction::Record(update))));
    }

    fn next_ballot(&self) -> BallotId {
        BallotId { term: 1, number: self.registry.applied() }
    }

    fn apply(&mut self, body: Body) {
        self.registry.apply(self.registry.applied() + 1, &Entry::new(body));
    }
}

fn table(registry: &Registry) -> ShardTable {
    registry.records().shard_groups().table(GROUP)
}

/// Checks that the group has `count` candidates, which share all shards evenly and must release none.
fn check_balance(registry: &Registry, count: usize) -> Result<(), Failure> {
    let groups = registry.records().shard_groups().summaries(Timestamp::default());
    let is_balanced = groups.first().is_some_and(|group| {
        let share = group.shards / count as u32;
        group.unowned == 0
            && group.candidates.len() == count
            && group.candidates.iter().all(|it| it.releasing == 0 && (share..=share + 1).contains(&it.owned))
    });
    if is_balanced {
        Ok(())
    } else {
        Err(Failure::running(format!("{count} candidates do not share the shards evenly")))
    }
}
