//! The updates of members whose cost `benchmark instructions` compares with and without a scope.

use std::sync::Arc;

use clap::ValueEnum;
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::state::shard_group::Candidacy;
use coterie_common::wire::message::{
    BallotId, ClusterId, Joiner, OwnAction, OwnRequest, SeedId, SeedRecord, Subject, TagUpdate, Vote,
};
use coterie_common::{
    Address, Advertisement, CampaignUpdate, Finding, Incarnation, MemberId, Pattern, Restriction, Rights,
    Scope, SecretKey, Service, ServiceInstance, ServiceUpdate, Tags, Timestamp, Token, Version,
};
use coterie_seed::core::entry::{Applied, Body};
use coterie_seed::core::{Entry, Registry};

/// The number of updates in the shorter run. The longer one applies twice as many.
pub(super) const UPDATES: usize = 50;

/// The number of members. They share one token, and each has a record of the measured kind.
const MEMBERS: u8 = 2 * UPDATES as u8;

/// The number of names in each list of the scope. Only the last one matches.
const PATTERNS: usize = 10;

const CLUSTER: ClusterId = ClusterId([3; 16]);

/// A kind of update.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(super) enum Update {
    /// A member changes one tag.
    Tags,
    /// The health of two advertised services changes.
    Services,
    /// The health of two registered instances changes.
    Instances,
    /// A member campaigns in a further election.
    Campaigns,
    /// A member becomes a candidate in a further shard group.
    Shards,
}

impl Update {
    /// Applies one update each of `times` members. The preparation does not depend on `times`.
    pub(super) fn run(self, is_scoped: bool, times: usize) {
        let seed_key = SecretKey::from_bytes([0; 32]);
        let mut registry = secure_registry(&seed_key);
        let token = token(&seed_key, is_scoped);
        let mut entries = Vec::new();
        for number in 1..=MEMBERS {
            let key = SecretKey::from_bytes([number; 32]);
            let member = join(&mut registry, &seed_key, &token, &key, number);
            let entry = |registry: &Registry, sequence| {
                Entry::new(Body::Own(OwnRequest::new(&key, self.action(registry, member, sequence))))
            };
            let first = entry(&registry, 1);
            assert_eq!(apply(&mut registry, &first), Applied::Updated);
            entries.push(entry(&registry, 2));
        }
        for entry in entries.iter().take(times) {
            assert_eq!(apply(&mut registry, entry), Applied::Updated);
        }
    }

    /// Returns the first or the second update of `member`.
    fn action(self, registry: &Registry, member: MemberId, sequence: u64) -> OwnAction {
        let is_healthy = sequence == 1;
        let services = ["a-admin", "a-web"];
        // The members spread over 13 names, so some updates name one that the token does not hold yet.
        let names =
            (1..=sequence).map(|number| (number, format!("a-{number}-{}", member.incarnation.0 % 13)));
        let record = |record| OwnAction::Record(RecordUpdate { member, sequence, record });
        match self {
            Update::Tags => {
                let mut tags = team_tags();
                tags.insert("a-version".to_owned(), sequence.to_string());
                let after = registry.member(member).map_or_default(|member| member.updated);
                OwnAction::Update(TagUpdate { member, after, tags })
            }
            Update::Services => {
                let services =
                    services.map(|name| (name.to_owned(), Service { port: 80, is_healthy })).into();
                let advertisement = Advertisement { services, is_draining: false };
                OwnAction::Services(ServiceUpdate::new(member, sequence, advertisement))
            }
            Update::Instances => record(Record::Instances(
                services.map(|name| ServiceInstance::new(name, 80).with_health(is_healthy.into())).into(),
            )),
            Update::Campaigns => {
                OwnAction::Campaigns(CampaignUpdate { member, sequence, campaigns: names.collect() })
            }
            Update::Shards => {
                let candidacy = |(number, group)| Candidacy {
                    number,
                    group,
                    shards: 16,
                    is_withdrawing: false,
                    released: Vec::new(),
                };
                record(Record::ShardGroups(names.map(candidacy).collect()))
            }
        }
    }
}

fn apply(registry: &mut Registry, entry: &Entry) -> Applied {
    registry.apply(registry.applied() + 1, entry).applied
}

/// Returns the registry of a secure cluster with one seed.
fn secure_registry(seed_key: &SecretKey) -> Registry {
    let mut registry = Registry::default();
    registry.set_voter_sets(0, vec![[SeedId(0)].into()]);
    let seed = SeedRecord {
        address: "10.0.0.1:5011".to_owned(),
        directory_id: Some(77),
        key: Some(seed_key.public()),
    };
    apply(
        &mut registry,
        &Entry::new(Body::Bootstrap { cluster: CLUSTER, seeds: [(SeedId(0), seed)].into() }),
    );
    apply(&mut registry, &Entry::new(Body::Upgrade(Version::LATEST)));
    registry
}

fn team_tags() -> Tags {
    [("team".to_owned(), "a".to_owned())].into()
}

fn token(seed_key: &SecretKey, is_scoped: bool) -> Token {
    let token = Token::signed(seed_key, 1, Timestamp::from_micros(1), Token::REUSABLE);
    if !is_scoped {
        return token;
    }
    let patterns: Vec<Pattern> =
        (1..PATTERNS).map(|number| format!("other-{number}").into()).chain(["a-*".into()]).collect();
    let scope = Scope {
        allowed_tags: patterns.iter().map(|key| (key.clone(), "*".into())).collect(),
        services: patterns.clone(),
        elections: patterns.clone(),
        shard_groups: patterns,
        fixed_tags: team_tags(),
        ..Scope::default()
    };
    token.restricted(seed_key, Restriction { name: None, rights: Rights::Scoped(Arc::new(scope)) })
}

fn join(
    registry: &mut Registry,
    seed_key: &SecretKey,
    token: &Token,
    key: &SecretKey,
    number: u8,
) -> MemberId {
    let address = Address::new([10, 1, 0, number].into(), 7_000);
    let joiner = Joiner {
        tags: team_tags(),
        token: Some(Box::new(token.clone())),
        ..Joiner::new(address, key.public().run_id(address))
    };
    let (ballot, replaces) = (BallotId { term: 1, number: number.into() }, Incarnation::NONE);
    let vote = Vote::new(SeedId(0), ballot, Subject::admission(&joiner, replaces), Finding::Alive);
    let votes = vec![vote.signed(CLUSTER, seed_key)];
    match apply(registry, &Entry::new(Body::Join { ballot, joiner, replaces, votes })) {
        Applied::Joined(incarnation) => MemberId { address, incarnation },
        other => panic!("the registry did not admit {address}: {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A refused update would be cheaper than an accepted one.
    #[test]
    fn scope_refuses_no_measured_update() {
        let [seed_key, key] = [0, 1].map(|number| SecretKey::from_bytes([number; 32]));
        let [unscoped, scoped] = [false, true].map(|is_scoped| {
            let mut registry = secure_registry(&seed_key);
            let member = join(&mut registry, &seed_key, &token(&seed_key, is_scoped), &key, 1);
            assert_eq!(registry.scope_of(member).is_some(), is_scoped);
            for update in Update::value_variants() {
                let request = OwnRequest::new(&key, update.action(&registry, member, 2));
                assert_eq!(apply(&mut registry, &Entry::new(Body::Own(request))), Applied::Updated);
            }
            (registry.services_of(member).unwrap().1.clone(), registry.leaders(), registry.records().clone())
        });
        assert_eq!(scoped, unscoped);
    }
}
