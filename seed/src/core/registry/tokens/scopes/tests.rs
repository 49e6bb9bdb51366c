//! Tests of scopes and quotas. `Cluster::apply` also checks the totals and a snapshot after every entry.

use std::collections::BTreeMap;

use coterie_common::base::limits::{ALL_SCOPE_BYTES_MAX, IDLE_TOKENS_KEPT, SCOPE_BYTES_MAX};
use coterie_common::state::shard_group::Candidacy;
use coterie_common::wire::message::{
    Cause, Lapse, OwnAction, Revoked, SeedRecord, Stages, Subject, TagUpdate,
};
use coterie_common::{Advertisement, Finding, Health, Restriction, Rights, Service, ServiceInstance, Token};

use super::*;
use crate::core::entry::{Applied, Body, DeathRecord};
use crate::core::registry::test_cluster::{BALLOT, Cluster, address};
use crate::core::registry::tokens::known_tokens::KnownTokens;
use crate::core::registry::{restored_from, successor_of};

fn tags(pairs: &[(&str, &str)]) -> Tags {
    pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect()
}

/// Returns the scope of team a, with these quotas instead of the default ones.
fn team_a(quotas: &[(Quota, usize)]) -> Scope {
    let mut scope = Scope {
        services: vec!["a-*".into()],
        elections: vec!["a-*".into()],
        shard_groups: vec!["a-*".into()],
        fixed_tags: tags(&[("team", "a")]),
        allowed_tags: vec![("name".into(), "a-*".into())],
        ..Scope::default()
    };
    quotas.iter().for_each(|(quota, limit)| scope.quotas[*quota] = *limit);
    scope
}

fn details(refusals: Refusals) -> Vec<String> {
    refusals.into_iter().map(|(_, rejection)| rejection.detail).collect()
}

fn exceeds(subject: &str, quota: &str) -> String {
    format!("{subject} would exceed the token's quota {quota}, which all its members share")
}

#[track_caller]
fn rejection(applied: Applied) -> (RejectReason, String) {
    let Applied::Rejected(rejection) = applied else { panic!("not rejected: {applied:?}") };
    (rejection.reason, rejection.detail)
}

impl Cluster {
    fn restricted(&self, number: u64, rights: Rights) -> Token {
        self.token(number, Token::REUSABLE).restricted(&self.keys[0], Restriction { name: None, rights })
    }

    fn scoped(&self, number: u64, scope: Scope) -> Token {
        self.restricted(number, Rights::Scoped(Arc::new(scope)))
    }

    /// Returns a cluster, a token with `scope`, and two members of that token.
    fn with_team(scope: Scope) -> (Self, Token, [MemberId; 2]) {
        let mut cluster = Cluster::new();
        let token = cluster.scoped(1, scope);
        let members = [1, 2].map(|port| cluster.join(port, &token).unwrap());
        (cluster, token, members)
    }

    fn usage(&self, token: &Token) -> Amounts {
        self.registry.tokens().into_iter().find(|it| it.id == token.id()).unwrap().usage
    }

    fn set_tags(&mut self, member: MemberId, pairs: &[(&str, &str)]) -> Applied {
        let after = self.registry.member(member).unwrap().updated;
        self.request(member, OwnAction::Update(TagUpdate { member, after, tags: tags(pairs) }))
    }

    /// Advertises services with their health. This and the next functions return the details of the refusals.
    fn advertise(&mut self, member: MemberId, services: &[(&str, bool)]) -> Vec<String> {
        let service =
            |&(name, is_healthy): &(&str, bool)| (name.to_owned(), Service { port: 80, is_healthy });
        let advertisement =
            Advertisement { services: services.iter().map(service).collect(), is_draining: false };
        let update = ServiceUpdate::new(member, self.registry.applied(), advertisement);
        assert_eq!(self.request(member, OwnAction::Services(update.clone())), Applied::Updated);
        self.registry.refused_services(&update).into_iter().map(|(_, it)| it.detail).collect()
    }

    fn advertised(&self, member: MemberId) -> Vec<(&str, bool)> {
        let services = &self.registry.services_of(member).unwrap().1.advertisement.services;
        services.iter().map(|(name, service)| (name.as_str(), service.is_healthy)).collect()
    }

    fn campaign(&mut self, member: MemberId, campaigns: &[(u64, &str)]) -> Vec<String> {
        let campaigns = campaigns.iter().map(|&(number, name)| (number, name.to_owned())).collect();
        let update = CampaignUpdate { member, sequence: self.registry.applied(), campaigns };
        assert_eq!(self.request(member, OwnAction::Campaigns(update.clone())), Applied::Updated);
        details(self.registry.refused_campaigns(&update))
    }

    fn elections(&self) -> Vec<&str> {
        self.registry.elections.queues().keys().map(String::as_str).collect()
    }

    fn record(&mut self, member: MemberId, record: Record) -> Vec<String> {
        let update = RecordUpdate { member, sequence: self.registry.applied(), record };
        assert_eq!(self.request(member, OwnAction::Record(update.clone())), Applied::Updated);
        details(self.registry.refusals(&update))
    }

    fn register(&mut self, member: MemberId, instances: &[ServiceInstance]) -> Vec<String> {
        self.record(member, Record::Instances(instances.to_vec()))
    }

    fn join_groups(&mut self, member: MemberId, groups: &[(u64, &str, u32)]) -> Vec<String> {
        let candidacy = |&(number, group, shards): &(u64, &str, u32)| Candidacy {
            number,
            group: group.to_owned(),
            shards,
            is_withdrawing: false,
            released: Vec::new(),
        };
        self.record(member, Record::ShardGroups(groups.iter().map(candidacy).collect()))
    }

    /// Lets `member` hold some of every quota.
    fn use_every_quota(&mut self, member: MemberId) {
        let refused = [
            self.advertise(member, &[("a-web", true)]),
            self.register(member, &[ServiceInstance::new("a-db", 5432)]),
            self.campaign(member, &[(1, "a-cron")]),
            self.join_groups(member, &[(1, "a-queue", 4)]),
        ];
        assert_eq!(refused.concat(), [""; 0]);
    }
}

#[test]
fn scoped_token_joins_and_a_read_only_token_never_joins() {
    let mut cluster = Cluster::new();
    let token = cluster.scoped(1, team_a(&[]));
    cluster.join(1, &token).unwrap();
    let (reason, detail) = rejection(cluster.commit_join(2, &cluster.restricted(2, Rights::ReadOnly)));
    assert_eq!(reason, RejectReason::NotAllowed);
    assert!(detail.starts_with("the token is read-only"), "{detail}");
}

#[test]
fn member_gets_the_fixed_tags_and_may_set_only_the_allowed_ones() {
    let (mut cluster, token, [member, _]) = Cluster::with_team(team_a(&[]));
    assert_eq!(cluster.registry.member(member).unwrap().tags, tags(&[("team", "a")]));
    let fixed = "the token fixes the tag team=a, so it cannot be changed or removed";
    for (pairs, detail) in [
        (&[("team", "b")][..], fixed),
        (
            &[("team", "a"), ("name", "web")],
            "the token does not allow the tag name=web; it allows name=a-*, team=a",
        ),
        (
            &[("team", "a"), ("role", "a-1")],
            "the token does not allow the tag role=a-1; it allows name=a-*, team=a",
        ),
    ] {
        let expected = (RejectReason::NotAllowed, detail.to_owned());
        assert_eq!(rejection(cluster.set_tags(member, pairs)), expected);
        let joiner = Joiner { tags: tags(pairs), ..cluster.joiner(3, &token) };
        assert_eq!(rejection(cluster.commit_joiner(joiner)), expected);
    }
    assert_eq!(cluster.set_tags(member, &[("team", "a"), ("name", "a-1")]), Applied::Updated);
}

#[test]
fn empty_scope_allows_only_membership() {
    let (mut cluster, _, [member, _]) = Cluster::with_team(Scope::default());
    let refused = [
        cluster.advertise(member, &[("web", true)]),
        cluster.register(member, &[ServiceInstance::new("db", 1)]),
        cluster.campaign(member, &[(1, "cron")]),
        cluster.join_groups(member, &[(1, "queue", 4)]),
        vec![rejection(cluster.set_tags(member, &[("a", "b")])).1],
    ];
    assert_eq!(
        refused.concat(),
        [
            "the token does not allow service web; it allows no service",
            "the token does not allow service db; it allows no service",
            "the token does not allow election cron; it allows no election",
            "the token does not allow shard group queue; it allows no shard group",
            "the token does not allow the tag a=b; it allows none",
        ]
    );
}

#[test]
fn refused_item_leaves_the_other_items_of_its_update() {
    let (mut cluster, _, [member, _]) = Cluster::with_team(team_a(&[]));
    for is_healthy in [true, false] {
        let refused = cluster.advertise(member, &[("a-web", is_healthy), ("web", true)]);
        assert_eq!(refused, ["the token does not allow service web; it allows a-*"]);
        assert_eq!(cluster.advertised(member), [("a-web", is_healthy)]);
        let own = ServiceInstance::new("a-db", 1).with_health(Health::from(is_healthy));
        assert_eq!(cluster.register(member, &[own.clone(), ServiceInstance::new("db", 1)]).len(), 1);
        assert_eq!(cluster.registry.registered_by(member), [Arc::new(own)]);
    }
    assert_eq!(cluster.campaign(member, &[(1, "cron"), (2, "a-cron")]).len(), 1);
    assert_eq!(cluster.elections(), ["a-cron"]);
    assert_eq!(cluster.campaign(member, &[(2, "a-cron")]), [""; 0]);
    assert_eq!(cluster.join_groups(member, &[(1, "queue", 4), (2, "a-queue", 4)]).len(), 1);
    assert_eq!(cluster.registry.records.shard_groups().groups_of(member).collect::<Vec<_>>(), ["a-queue"]);
}

#[test]
fn instance_needs_the_members_address_or_one_that_the_token_names() {
    let scope = Scope { addresses: vec!["10.1.0.0/16".to_owned()], ..team_a(&[]) };
    let (mut cluster, _, [member, _]) = Cluster::with_team(scope);
    let at = |address: &str| ServiceInstance::new("a-db", 1).with_id(address).with_address(address);
    assert_eq!(
        cluster.register(member, &[at("10.0.0.1"), at("10.0.0.2"), at("10.1.2.3")]),
        [
            "the token does not allow an instance of service a-db at 10.0.0.2; it allows the member's own address \
          10.0.0.1, 10.1.0.0/16"
        ]
    );
    // A refused redefinition keeps the earlier address, and takes the new health.
    let moved = at("10.0.0.1").with_address("10.0.0.2").with_health(Health::Unhealthy);
    assert_eq!(cluster.register(member, &[moved]).len(), 1);
    assert_eq!(
        cluster.registry.registered_by(member),
        [Arc::new(at("10.0.0.1").with_health(Health::Unhealthy))]
    );
}

#[test]
fn quota_of_members_admits_a_restart_and_binds_one_token() {
    let (mut cluster, token, [first, _]) = Cluster::with_team(team_a(&[(Quota::Members, 2)]));
    let full = (RejectReason::Limit, exceeds("another member", "members=2"));
    assert_eq!(rejection(cluster.commit_join(3, &token)), full);
    cluster.join(2, &token).unwrap();
    cluster.join(4, &cluster.scoped(2, team_a(&[(Quota::Members, 2)]))).unwrap();
    assert_eq!(rejection(cluster.commit_join(4, &token)), full, "it would replace another token's member");
    cluster.leave(first);
    cluster.join(3, &token).unwrap();
}

#[test]
fn quota_of_tag_bytes_counts_the_fixed_tags_of_all_members() {
    let named = [("team", "a"), ("name", "a-1")];
    let limit = tag_bytes(&tags(&named)) + tag_bytes(&tags(&named[..1]));
    let (mut cluster, token, [first, second]) = Cluster::with_team(team_a(&[(Quota::TagBytes, limit)]));
    let full = (RejectReason::Limit, exceeds("the tags", &format!("tag-bytes={limit}")));
    assert_eq!(cluster.set_tags(first, &named), Applied::Updated);
    assert_eq!(rejection(cluster.set_tags(first, &[("team", "a"), ("name", "a-10")])), full);
    assert_eq!(rejection(cluster.set_tags(second, &named)), full);
    assert_eq!(rejection(cluster.commit_join(3, &token)), full);
    cluster.join(2, &token).expect("a restart frees the tags of the member that it replaces");
}

#[test]
fn quota_of_instances_counts_advertised_and_registered_ones() {
    let (mut cluster, _, [first, second]) = Cluster::with_team(team_a(&[(Quota::Instances, 2)]));
    let db = [ServiceInstance::new("a-db", 1), ServiceInstance::new("a-db", 2).with_id("replica")];
    assert_eq!(cluster.advertise(first, &[("a-web", true)]), [""; 0]);
    assert_eq!(cluster.register(second, &db), [exceeds("an instance of service a-db", "instances=2")]);
    // The service that the member has stays, although the new one sorts before it.
    let refused = cluster.advertise(first, &[("a-api", true), ("a-web", false)]);
    assert_eq!(refused, [exceeds("service a-api", "instances=2")]);
    assert_eq!(cluster.advertised(first), [("a-web", false)]);
    assert_eq!(cluster.advertise(first, &[("a-api", true)]), [""; 0]);
    assert_eq!(cluster.advertise(first, &[]), [""; 0]);
    assert_eq!(cluster.register(second, &db), [""; 0]);
}

#[test]
fn quota_of_instance_bytes_refuses_growth_and_commits_health() {
    let small = ServiceInstance::new("a-db", 1);
    let (mut cluster, _, [member, _]) = Cluster::with_team(team_a(&[(Quota::InstanceBytes, small.size())]));
    assert_eq!(cluster.register(member, std::slice::from_ref(&small)), [""; 0]);
    let failed = small.with_health(Health::Unhealthy);
    assert_eq!(
        cluster.register(member, &[failed.clone().with_tag("x")]),
        [exceeds("an instance of service a-db", &format!("instance-bytes={}", failed.size()))]
    );
    assert_eq!(cluster.registry.registered_by(member), [Arc::new(failed)]);
}

#[test]
fn quota_of_elections_counts_each_name_once() {
    let (mut cluster, _, [first, second]) = Cluster::with_team(team_a(&[(Quota::Elections, 2)]));
    assert_eq!(cluster.campaign(first, &[(1, "a-1"), (2, "a-2")]), [""; 0]);
    assert_eq!(cluster.campaign(second, &[(1, "a-3"), (2, "a-1")]), [exceeds("election a-3", "elections=2")]);
    // The second member keeps a-1 in use, but one update may exchange a-2 for another election.
    assert_eq!(cluster.campaign(first, &[(2, "a-2"), (3, "a-3")]).len(), 1);
    assert_eq!(cluster.campaign(first, &[(4, "a-4")]), [""; 0]);
    assert_eq!(cluster.elections(), ["a-1", "a-4"]);
}

#[test]
fn quotas_of_shard_groups_count_groups_shards_and_candidacies() {
    let quotas = [(Quota::ShardGroups, 2), (Quota::Shards, 10), (Quota::Candidacies, 3)];
    let (mut cluster, _, [first, second]) = Cluster::with_team(team_a(&quotas));
    assert_eq!(
        cluster.join_groups(first, &[(1, "a-1", 8), (2, "a-2", 3), (3, "a-3", 2), (4, "a-4", 1)]),
        [exceeds("shard group a-2", "shards=10"), exceeds("shard group a-4", "shard-groups=2")]
    );
    assert_eq!(
        cluster.join_groups(second, &[(1, "a-1", 8), (2, "a-3", 2)]),
        [exceeds("shard group a-3", "candidacies=3")]
    );
}

#[test]
fn every_end_of_a_member_frees_its_quotas() {
    let ends: [fn(&mut Cluster, MemberId); 4] = [
        Cluster::leave,
        |cluster, member| cluster.revoke(Revoked::MemberOnly(member)),
        |cluster, member| assert!(cluster.join(member.address.port(), &cluster.token(2, 1)).is_ok()),
        |cluster, dead| {
            let record = DeathRecord {
                dead,
                ballot: BALLOT,
                votes: cluster.votes(&Subject::Death(dead), Finding::Refused),
                found_at: BTreeMap::new(),
                cause: Cause::Absent,
                reporter: None,
                jurors: Vec::new(),
                stages: Stages::default(),
            };
            cluster.apply(Body::Deaths(vec![record]));
        },
    ];
    for end in ends {
        let (mut cluster, token, [member, other]) = Cluster::with_team(team_a(&[]));
        cluster.leave(other);
        cluster.use_every_quota(member);
        assert!(Quota::ALL.into_iter().all(|quota| cluster.usage(&token)[quota] > 0));
        end(&mut cluster, member);
        assert_eq!(cluster.usage(&token), Amounts::default());
    }
}

#[test]
fn lapsed_lease_frees_campaigns_and_candidacies() {
    let (mut cluster, token, [member, _]) = Cluster::with_team(team_a(&[]));
    cluster.use_every_quota(member);
    let lapse = Lapse { member, sequence: cluster.registry.lapse_sequence(member).unwrap() };
    let votes = cluster.votes(&Subject::Lapse(lapse), Finding::CannotProbe);
    assert_eq!(cluster.apply(Body::Lapse { ballot: BALLOT, lapse, votes }), Applied::CampaignsEnded);
    let usage = cluster.usage(&token);
    assert_eq!([Quota::Elections, Quota::Candidacies, Quota::Instances].map(|it| usage[it]), [0, 0, 2]);
}

#[test]
fn scope_survives_a_recovery_and_a_restore() {
    let (mut cluster, token, [member, _]) = Cluster::with_team(team_a(&[]));
    cluster.use_every_quota(member);
    let seed =
        SeedRecord { address: "s0:1".to_owned(), directory_id: Some(2), key: Some(cluster.keys[0].public()) };
    let restored = restored_from(cluster.registry.clone(), seed.clone(), 1_000, cluster.now);
    let listed = restored.tokens().pop().unwrap();
    assert_eq!((&listed.restriction, listed.usage), (&token.restriction, Amounts::default()));
    let joiner = Joiner { tags: tags(&[("team", "b")]), ..cluster.joiner(1, &token) };
    assert_eq!(restored.check_scope(&joiner).unwrap_err().reason, RejectReason::NotAllowed);

    cluster.registry = successor_of(cluster.registry, seed, 1_000, coterie_common::Timestamp::default());
    assert_eq!(cluster.campaign(member, &[(2, "cron"), (3, "a-cron")]).len(), 1);
    assert_eq!(cluster.elections(), ["a-cron"]);
}

#[test]
fn member_has_the_scope_of_the_token_of_its_own_join() {
    let (mut cluster, token, _) = Cluster::with_team(team_a(&[]));
    let unscoped = cluster.join(1, &cluster.token(2, 1)).unwrap();
    assert_eq!(cluster.advertise(unscoped, &[("web", true)]), [""; 0]);
    let scoped = cluster.join(1, &token).unwrap();
    assert_eq!(cluster.advertise(scoped, &[("web", true)]).len(), 1);
    let members: Vec<_> = cluster.registry.tokens().into_iter().flat_map(|it| it.members).collect();
    assert_eq!(members, [address(1), address(2)], "only the scoped token has members");
}

#[test]
fn registry_keeps_tokens_with_members_and_a_limited_number_of_idle_ones() {
    let cluster = Cluster::new();
    let mut known = KnownTokens::default();
    let mut token = cluster.token(0, 1);
    known.add_member(&token, address(1), &Amounts::default());
    let in_use = token.id();
    for _ in 0..=IDLE_TOKENS_KEPT {
        token.until = token.until.after(std::time::Duration::from_secs(1));
        known.add_member(&token, address(2), &Amounts::default());
        known.remove_member(address(2), &Amounts::default());
    }
    assert_eq!(known.ids().count(), IDLE_TOKENS_KEPT + 1);
    assert!(known.get(in_use).is_some() && known.get(token.id()).is_some());
}

#[test]
fn scopes_of_all_tokens_in_use_are_limited() {
    let cluster = Cluster::new();
    let large = Scope { fixed_tags: tags(&[("a", &"x".repeat(SCOPE_BYTES_MAX - 100))]), ..Scope::default() };
    let template = cluster.scoped(0, large);
    let token = |number: u16| Token { number: number.into(), ..template.clone() };
    let fitting = u16::try_from(ALL_SCOPE_BYTES_MAX / template.restriction.as_ref().unwrap().size()).unwrap();
    let mut known = KnownTokens::default();
    let check =
        |known: &KnownTokens, token: Token| known.check_capacity(token.id(), &token).map_err(|it| it.reason);
    for number in 1..=fitting {
        assert_eq!(check(&known, token(number)), Ok(()));
        known.add_member(&token(number), address(number), &Amounts::default());
    }
    assert_eq!((check(&known, token(0)), check(&known, token(1))), (Err(RejectReason::Limit), Ok(())));
    known.remove_member(address(1), &Amounts::default());
    assert_eq!(check(&known, token(0)), Ok(()));
}
