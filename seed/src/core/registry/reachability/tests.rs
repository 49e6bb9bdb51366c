use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::limits::{EIGHTH_ELECTIONS_MAX, EMPTY_GROUP_KEPT_FOR};
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::state::shard_group::{Candidacy, FailingCandidacies};
use coterie_common::wire::message::{Cause, Lapse, OwnAction, Reachability, Stages};
use coterie_common::{
    Advertisement, CampaignUpdate, Catalog, Epoch, Finding, Health, InstanceChanges, MemberId, Service,
    ServiceInstance, ServiceUpdate,
};

use super::*;
use crate::core::entry::{Body, DeathRecord};
use crate::core::registry::test_cluster::{BALLOT, Cluster};

fn add_member(cluster: &mut Cluster, port: u16) -> MemberId {
    cluster.join(port, &cluster.token(u64::from(port), 1)).unwrap()
}

fn entry(change: Reachability, votes: Vec<Vote>) -> Body {
    Body::Reachability(vec![ReachabilityRecord { change, ballot: BALLOT, votes }])
}

/// Returns the entry that sets the mark of `member`, or clears it if it has one.
fn next_entry(cluster: &Cluster, member: MemberId) -> Body {
    let change = cluster.registry.marks.next_change(member);
    let finding = if change.is_reachable { Finding::Alive } else { Finding::Refused };
    entry(change, cluster.votes(&Subject::Reachability(change), finding))
}

fn toggle(cluster: &mut Cluster, member: MemberId) {
    let change = cluster.registry.marks.next_change(member);
    assert_eq!(cluster.apply(next_entry(cluster, member)), Applied::ReachabilityChanged(vec![change]));
}

fn death(dead: MemberId, votes: Vec<Vote>) -> Body {
    let (found_at, jurors, stages) = ([].into(), Vec::new(), Stages::default());
    let cause = Cause::ConnectionLost;
    Body::Deaths(vec![DeathRecord {
        dead,
        ballot: BALLOT,
        votes,
        found_at,
        cause,
        reporter: None,
        jurors,
        stages,
    }])
}

fn kill(cluster: &mut Cluster, member: MemberId) {
    cluster.apply(death(member, cluster.votes(&Subject::Death(member), Finding::Refused)));
}

fn send(cluster: &mut Cluster, member: MemberId, sequence: u64, record: Record) -> Applied {
    cluster.request(member, OwnAction::Record(RecordUpdate { member, sequence, record }))
}

fn campaign(cluster: &mut Cluster, member: MemberId, names: &[&str], failed: &[u64]) {
    let campaigns = (1..).zip(names.iter().map(|name| (*name).to_owned())).collect();
    let update = CampaignUpdate { member, sequence: cluster.registry.applied(), campaigns };
    assert_eq!(cluster.request(member, OwnAction::campaigns(update, failed.to_vec())), Applied::Updated);
}

/// Returns the health of each endpoint, and the number of available services.
fn published(cluster: &Cluster, member: MemberId) -> (Vec<Health>, usize) {
    let whole = cluster.registry.whole_catalog().unwrap();
    let mut catalog = Catalog::default();
    catalog.merge(&whole, |_| true);
    let health = catalog.endpoints_of(member).iter().map(|it| it.instance.health).collect();
    (health, catalog.endpoints_of(member).iter().filter(|it| it.is_available()).count())
}

#[test]
fn mark_hides_the_health_of_instances_until_it_is_cleared() {
    let mut cluster = Cluster::new();
    let member = add_member(&mut cluster, 1);
    let services = [("api".to_owned(), Service { port: 81, is_healthy: true })].into();
    let advertisement = Advertisement { services, is_draining: false };
    cluster.request(member, OwnAction::Services(ServiceUpdate::new(member, 1, advertisement)));
    toggle(&mut cluster, member);
    assert_eq!(cluster.registry.last_withdrawal(), cluster.registry.epoch());
    let web = ServiceInstance::new("web", 80).with_health(Health::Degraded);
    send(&mut cluster, member, 1, Record::Instances(vec![web]));
    assert_eq!(published(&cluster, member), (vec![Health::Unhealthy; 2], 0));
    toggle(&mut cluster, member);
    assert_eq!(published(&cluster, member), (vec![Health::Healthy, Health::Degraded], 2));
}

/// The member sees its instances as unhealthy, so its changes omit one that has really become unhealthy.
#[test]
fn changes_of_instances_do_not_apply_across_a_mark() {
    let mut cluster = Cluster::new();
    let member = add_member(&mut cluster, 1);
    let changes = |base| {
        let changed = vec![Arc::new(ServiceInstance::new("api", 81))];
        Record::InstanceChanges(InstanceChanges { base, changed, removed: Vec::new() })
    };
    send(&mut cluster, member, 1, Record::Instances(Vec::new()));
    toggle(&mut cluster, member);
    send(&mut cluster, member, 2, Record::Instances(Vec::new()));
    std::assert_matches!(send(&mut cluster, member, 3, changes(2)), Applied::Rejected(_));
    toggle(&mut cluster, member);
    std::assert_matches!(send(&mut cluster, member, 3, changes(2)), Applied::Rejected(_));
    send(&mut cluster, member, 4, Record::Instances(Vec::new()));
    assert_eq!(send(&mut cluster, member, 5, changes(4)), Applied::Updated);
}

#[test]
fn votes_for_a_mark_remove_nothing() {
    let mut cluster = Cluster::new();
    let member = add_member(&mut cluster, 1);
    campaign(&mut cluster, member, &["a"], &[]);
    let leaders = cluster.registry.leaders();
    let votes =
        cluster.votes(&Subject::Reachability(cluster.registry.marks.next_change(member)), Finding::Refused);
    toggle(&mut cluster, member);
    cluster.apply(death(member, votes.clone()));
    let lapse = Lapse { member, sequence: cluster.registry.lapse_sequence(member).unwrap() };
    cluster.apply(Body::Lapse { ballot: BALLOT, lapse, votes: votes.clone() });
    let joiner = cluster.joiner(1, &cluster.token(9, 1));
    cluster.apply(Body::Join { ballot: BALLOT, joiner, replaces: member.incarnation, votes });
    assert!(cluster.registry.member(member).is_some());
    assert_eq!(cluster.registry.leaders(), leaders);
    kill(&mut cluster, member);
    assert_eq!(cluster.registry.marks, Marks::default());
}

#[test]
fn change_needs_a_majority_of_new_signed_votes_with_matching_probes() {
    let mut cluster = Cluster::new();
    let member = add_member(&mut cluster, 1);
    let used = next_entry(&cluster, member);
    (0..2).for_each(|_| toggle(&mut cluster, member));
    let change = cluster.registry.marks.next_change(member);
    let valid = cluster.votes(&Subject::Reachability(change), Finding::Silent);
    let invalid = [
        valid[..1].to_vec(),
        valid.iter().map(|vote| Vote { signature: None, ..vote.clone() }).collect(),
        cluster.votes(&Subject::Reachability(change), Finding::Alive),
        cluster.votes(&Subject::Reachability(change), Finding::CannotProbe),
        cluster.votes(&Subject::Death(member), Finding::Silent),
    ];
    for body in invalid.map(|votes| entry(change, votes)).into_iter().chain([used]) {
        assert_eq!(cluster.apply(body), Applied::ReachabilityChanged(Vec::new()));
    }
    cluster.apply(entry(change, valid));
    assert_eq!(cluster.registry.marks.marked_at(member), Some(Epoch(cluster.registry.applied())));
}

#[test]
fn declined_shards_survive_a_snapshot() {
    let mut cluster = Cluster::new();
    let member = add_member(&mut cluster, 1);
    let candidacy =
        Candidacy { number: 1, group: "jobs".to_owned(), shards: 2, is_withdrawing: false, released: vec![] };
    send(&mut cluster, member, 1, Record::ShardGroups(vec![candidacy.clone()]));
    let candidacies = vec![Candidacy { released: vec![(1, cluster.registry.applied())], ..candidacy }];
    let record = FailingCandidacies { candidacies, declined: vec![(1, vec![1])], failed: Vec::new() };
    // `apply` compares the registry with its snapshot.
    send(&mut cluster, member, 2, Record::FailingShardGroups(Box::new(record)));
    assert_eq!(cluster.registry.records().shard_groups().failures()[0].unowned, [1]);
}

fn stopped(cluster: &Cluster) -> Vec<&str> {
    cluster.registry.stopped_elections(cluster.now).map(String::as_str).collect()
}

#[test]
fn election_is_stopped_only_after_its_last_candidate_has_failed() {
    let mut cluster = Cluster::new();
    let [first, second, third] = [1, 2, 3].map(|port| add_member(&mut cluster, port));
    campaign(&mut cluster, first, &["failed", "resigned", "shared"], &[]);
    campaign(&mut cluster, second, &["shared", "left"], &[]);
    campaign(&mut cluster, third, &["died"], &[]);
    campaign(&mut cluster, first, &[], &[1, 3]);
    cluster.leave(second);
    kill(&mut cluster, third);
    assert_eq!(stopped(&cluster), ["died", "failed"]);
    campaign(&mut cluster, first, &["failed"], &[]);
    campaign(&mut cluster, first, &[], &[]);
    assert_eq!(stopped(&cluster), ["died"]);
    cluster.now = cluster.now.after(EMPTY_GROUP_KEPT_FOR - Duration::from_secs(1));
    campaign(&mut cluster, first, &[], &[]);
    assert_eq!(stopped(&cluster), ["died"]);
    cluster.now = cluster.now.after(Duration::from_secs(1));
    assert_eq!(stopped(&cluster), [""; 0]);
    campaign(&mut cluster, first, &[], &[]);
    assert_eq!(cluster.registry.elections.stopped.names().count(), 0);
}

#[test]
fn oldest_stopped_elections_give_way() {
    let mut stopped = crate::core::registry::stopped_elections::StoppedElections::default();
    for number in (0..=EIGHTH_ELECTIONS_MAX as u64).rev() {
        stopped.insert(&format!("{number:03}"));
        stopped.finish_entry(coterie_common::Timestamp::from_micros(1_000 - number));
    }
    assert_eq!(stopped.names().count(), EIGHTH_ELECTIONS_MAX);
    assert_eq!(stopped.names().last().unwrap(), "255");
}
