use std::time::Duration;

use coterie_common::history::{
    Claims, ClusterEvent, HistoryPart, HistoryQuery, HistorySubject, SeedOutage, ShardsChange, UpdateKind,
};
use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::state::shard_group::Candidacy;
use coterie_common::wire::message::{Cause, Lapse, Note, OwnAction, OwnRequest, SeedId, Stages, Subject};
use coterie_common::{
    Advertisement, CampaignUpdate, Certainty, Epoch, Finding, Health, MemberId, Service, ServiceInstance,
    ServiceUpdate, Timestamp,
};

use super::*;
use crate::core::entry::{Applied, Body, DeathRecord, Entry, ReachabilityRecord};
use crate::core::registry::test_cluster::{BALLOT, Cluster};
use crate::core::registry::{restored_from, successor_of};

const DIED: MemberEvent = MemberEvent::Died(Cause::ConnectionLost, Certainty::Refused);

fn with_members<const N: usize>() -> (Cluster, [MemberId; N]) {
    let mut cluster = Cluster::new();
    let token = cluster.token(1, 100);
    let members = std::array::from_fn(|position| cluster.join(position as u16 + 1, &token).unwrap());
    (cluster, members)
}

fn kill(cluster: &mut Cluster, dead: MemberId) {
    let votes = cluster.votes(&Subject::Death(dead), Finding::Refused);
    let (found_at, jurors, stages, cause) = ([].into(), Vec::new(), Stages::default(), Cause::ConnectionLost);
    let record = DeathRecord { dead, ballot: BALLOT, votes, found_at, cause, reporter: None, jurors, stages };
    cluster.apply(Body::Deaths(vec![record]));
}

fn own(member: MemberId, action: OwnAction, claims: Claims) -> Body {
    Body::Own(OwnRequest::with_claims(&Cluster::member_key(member.incarnation.0), action, claims))
}

fn record(cluster: &Cluster, member: MemberId, record: Record) -> OwnAction {
    OwnAction::Record(RecordUpdate { member, sequence: cluster.registry.applied(), record })
}

fn register(cluster: &mut Cluster, member: MemberId, instances: &[&ServiceInstance]) {
    let instances = Record::Instances(instances.iter().copied().cloned().collect());
    assert_eq!(cluster.request(member, record(cluster, member, instances)), Applied::Updated);
}

fn campaign(cluster: &mut Cluster, member: MemberId, is_running: bool, claims: Claims) {
    let campaigns = is_running.then(|| (1, "cron".to_owned())).into_iter().collect();
    let update = CampaignUpdate { member, sequence: cluster.registry.applied(), campaigns };
    let failed = if claims.is_empty() { Vec::new() } else { vec![1] };
    assert_eq!(cluster.apply(own(member, OwnAction::campaigns(update, failed), claims)), Applied::Updated);
}

fn stand(cluster: &mut Cluster, member: MemberId, released: Vec<(u32, u64)>) -> Epoch {
    let candidacy =
        Candidacy { number: 1, group: "jobs".to_owned(), shards: 2, is_withdrawing: false, released };
    cluster.request(member, record(cluster, member, Record::ShardGroups(vec![candidacy])));
    Epoch(cluster.registry.applied())
}

fn query(cluster: &Cluster, subject: HistorySubject) -> HistoryPart {
    cluster.registry.history(&HistoryQuery { subject, ..HistoryQuery::default() })
}

fn events(cluster: &Cluster, subject: HistorySubject) -> Vec<(EventKind, EventCause)> {
    query(cluster, subject).events.into_iter().map(|(_, event)| (event.kind, event.cause)).collect()
}

fn instance_changes(cluster: &Cluster, service: &str) -> Vec<(InstanceChange, Option<String>, EventCause)> {
    let change = |(kind, cause)| match kind {
        EventKind::Instance(it) => (it.change, it.reason, cause),
        other => panic!("{other:?}"),
    };
    events(cluster, HistorySubject::Service(service.to_owned())).into_iter().map(change).collect()
}

fn failing(instance: &ServiceInstance, reason: &str) -> ServiceInstance {
    let mut failing = instance.clone().with_health(Health::Unhealthy);
    failing.reason = Some(reason.to_owned());
    failing
}

#[test]
fn large_views_without_an_actor_are_a_decision_of_the_seeds() {
    let mut cluster = Cluster::new();
    cluster.apply(Body::LargeViews);
    let enabled = (EventKind::Cluster(ClusterEvent::LargeViewsEnabled), EventCause::Seeds);
    assert_eq!(events(&cluster, HistorySubject::All).last(), Some(&enabled));
}

#[test]
fn replacement_removes_the_instances_of_the_previous_member() {
    let (mut cluster, [member]) = with_members();
    register(&mut cluster, member, &[&ServiceInstance::new("web", 80)]);
    cluster.join(1, &cluster.token(1, 100)).unwrap();
    let removed = (InstanceChange::Removed, None, EventCause::Member(member, MemberEvent::Replaced));
    assert_eq!(instance_changes(&cluster, "web")[1..], [removed]);
}

#[test]
fn each_change_of_a_leader_has_its_cause() {
    let (mut cluster, [a, b, c]) = with_members();
    [a, b, c].into_iter().for_each(|member| campaign(&mut cluster, member, true, Claims::default()));
    campaign(&mut cluster, a, false, Claims::single("cron", "exit status 3"));
    cluster.now = cluster.now.after(Duration::from_secs(10));
    kill(&mut cluster, b);
    campaign(&mut cluster, c, false, Claims::default());
    let subject = HistorySubject::Election("cron".to_owned());
    let leaders = |part: HistoryPart| -> Vec<_> {
        let leader = |(_, event): (Moment, HistoryEvent)| match event.kind {
            EventKind::Leader { leader, .. } => (leader.map(|it| it.0), event.cause, event.claim),
            other => panic!("{other:?}"),
        };
        part.events.into_iter().map(leader).collect()
    };
    let expected = [
        (Some(a), EventCause::Update(a, UpdateKind::Started), None),
        (Some(b), EventCause::Update(a, UpdateKind::Failed), Some("exit status 3".to_owned())),
        (Some(c), EventCause::Member(b, DIED), None),
        (None, EventCause::Update(c, UpdateKind::Ended), None),
    ];
    assert_eq!(leaders(query(&cluster, subject.clone())), expected);
    let all = HistoryQuery { subject, ..HistoryQuery::default() };
    let answer = |query: HistoryQuery| cluster.registry.history(&query);
    // The first event of a range shows who led at its start.
    assert_eq!(leaders(answer(HistoryQuery { since: Some(cluster.now), ..all.clone() })), expected[1..]);
    assert_eq!(
        leaders(answer(HistoryQuery { until: Some(Timestamp::from_micros(5)), ..all.clone() })),
        expected[..2]
    );
    let limited = answer(HistoryQuery { limit: Some(1), ..all });
    assert!(limited.has_more);
    assert_eq!(leaders(limited), expected[3..]);
}

#[test]
fn each_move_of_a_shard_links_to_its_cause() {
    let (mut cluster, [a, b]) = with_members();
    let granted = stand(&mut cluster, a, Vec::new());
    let requested = stand(&mut cluster, b, Vec::new());
    let last = events(&cluster, HistorySubject::Shards("jobs".to_owned(), None)).pop();
    let Some((EventKind::Shards { shards, .. }, _)) = last else { panic!("{last:?}") };
    stand(&mut cluster, a, vec![(shards[0], granted.0)]);
    kill(&mut cluster, b);
    kill(&mut cluster, a);
    let of_shard = |change| EventKind::Shards { group: "jobs".to_owned(), change, shards: shards.clone() };
    assert_eq!(
        events(&cluster, HistorySubject::Shards("jobs".to_owned(), Some(shards[0]))),
        [
            (of_shard(ShardsChange::Granted(a)), EventCause::Update(a, UpdateKind::Started)),
            (of_shard(ShardsChange::Requested(a)), EventCause::Update(b, UpdateKind::Started)),
            (
                of_shard(ShardsChange::Granted(b)),
                EventCause::Update(a, UpdateKind::ReleasedOnRequest(requested))
            ),
            (of_shard(ShardsChange::Granted(a)), EventCause::Member(b, DIED)),
            (of_shard(ShardsChange::Unowned), EventCause::Member(a, DIED)),
        ]
    );
}

#[test]
fn instances_show_their_reasons_drains_and_ends() {
    let (mut cluster, [member]) = with_members();
    let web = ServiceInstance::new("web", 80);
    let services = [("api".to_owned(), Service { port: 81, is_healthy: false })].into();
    let mut update = ServiceUpdate::new(member, 1, Advertisement { services, is_draining: false });
    update.reasons.insert("api".to_owned(), "tcp check: timed out".to_owned());
    cluster.request(member, OwnAction::Services(update.clone()));
    for instance in [&web, &failing(&web, "ready: status 503"), &web, &web, &web.clone().with_tag("v2")] {
        register(&mut cluster, member, &[instance]);
    }
    (update.sequence, update.advertisement.is_draining) = (2, true);
    cluster.apply(own(member, OwnAction::Services(update), Claims::single(Claims::MEMBER, "by 10.0.0.9")));
    let drain = query(&cluster, HistorySubject::Cluster).events.pop().unwrap().1;
    assert_eq!(
        (drain.kind, drain.claim.as_deref()),
        (EventKind::Member(member, MemberEvent::Drained), Some("by 10.0.0.9"))
    );
    kill(&mut cluster, member);
    let updated = EventCause::Update(member, UpdateKind::Services);
    assert_eq!(
        instance_changes(&cluster, "web"),
        [
            (InstanceChange::Added, None, updated),
            (InstanceChange::Health, Some("ready: status 503".to_owned()), updated),
            (InstanceChange::Health, None, updated),
            (InstanceChange::Definition, None, updated),
            (InstanceChange::Drain, None, EventCause::Member(member, MemberEvent::Drained)),
            (InstanceChange::Removed, None, EventCause::Member(member, DIED)),
        ]
    );
    assert_eq!(instance_changes(&cluster, "api")[0].1.as_deref(), Some("tcp check: timed out"));
}

#[test]
fn actor_belongs_only_to_the_next_entry() {
    let (mut cluster, []) = with_members();
    let actor = Box::new(Actor { address: Some("10.0.0.9".to_owned()), ..Actor::default() });
    let last_actor =
        |cluster: &Cluster| query(cluster, HistorySubject::Cluster).events.pop().unwrap().1.actor;
    cluster.apply(Body::Actor(actor.clone()));
    cluster.apply(Body::LargeViews);
    assert_eq!(last_actor(&cluster), Some(actor.clone()));
    cluster.apply(Body::Actor(actor));
    let member = cluster.join(1, &cluster.token(1, 1)).unwrap();
    assert_eq!(last_actor(&cluster), None);
    cluster.support(0, coterie_common::wire::message::Revoked::Member(member));
    assert_eq!(last_actor(&cluster), None);
}

#[test]
fn flapping_instance_pushes_out_only_its_own_service() {
    let (mut cluster, [member]) = with_members();
    let (web, mut api) =
        (ServiceInstance::new("web", 80).with_id("w".repeat(250)), ServiceInstance::new("api", 81));
    let mut drained = web.clone();
    (api.is_draining, drained.is_draining) = (true, true);
    register(&mut cluster, member, &[&api, &web]);
    register(&mut cluster, member, &[&api, &drained]);
    let others = [HistorySubject::Cluster, HistorySubject::Service("api".to_owned())];
    let before = others.clone().map(|subject| query(&cluster, subject));
    for round in 0..1_200 {
        let flapping = if round % 2 == 0 { failing(&drained, "timed out") } else { drained.clone() };
        let action = record(&cluster, member, Record::Instances(vec![api.clone(), flapping]));
        cluster
            .registry
            .apply(cluster.registry.applied() + 1, &Entry::new(own(member, action, Claims::default())));
    }
    register(&mut cluster, member, &[&api]);
    assert_eq!(others.map(|subject| query(&cluster, subject)), before);
    let changes = instance_changes(&cluster, "web");
    assert_eq!((changes[0].0, changes.last().unwrap().0), (InstanceChange::Drain, InstanceChange::Removed));
    let part = query(&cluster, HistorySubject::Service("web".to_owned()));
    let [gap] = &part.gaps[..] else { panic!("{:?}", part.gaps) };
    assert_eq!((gap.subject.as_str(), gap.until.epoch.0 + 1), ("service web", part.events[1].0.epoch.0));
}

#[test]
fn many_names_stay_within_the_limit_of_their_class() {
    let mut history = History::default();
    for number in 1..5_000 {
        let kind = EventKind::Leader { election: format!("{number:064}"), leader: None, former: None };
        let event = HistoryEvent { kind, cause: EventCause::Seeds, claim: None, actor: None, program: None };
        history.push(Moment { epoch: Epoch(number), at: Timestamp::default() }, &event);
        assert!(history.logs[Class::Elections as usize].bytes <= Class::Elections.bytes_max());
    }
    assert_eq!(history.check(), Ok(()));
    let log = &history.logs[Class::Elections as usize];
    let oldest = log.streams.values().map(|it| it.index[0].0.epoch.0).min();
    assert_eq!(log.dropped.map(|it| it.epoch.0 + 1), oldest);
    assert!(coterie_common::wire::codec::to_bytes(&history).len() < Class::Elections.bytes_max());
}

#[test]
fn recovery_and_restore_keep_the_history_and_appear_under_every_subject() {
    let (mut cluster, [member]) = with_members();
    campaign(&mut cluster, member, true, Claims::default());
    let subject = HistorySubject::Election("cron".to_owned());
    let (before, old) = (events(&cluster, subject.clone()), cluster.registry.clone());
    let (seed, index) = (old.seeds()[&SeedId(0)].clone(), old.applied() + 1_000);
    for (registry, event) in [
        (successor_of(old.clone(), seed.clone(), index, cluster.now), ClusterEvent::Recovered),
        (restored_from(old, seed, index, cluster.now), ClusterEvent::Restored),
    ] {
        cluster.registry = registry;
        let expected = [before[0].clone(), (EventKind::Cluster(event), EventCause::Operator)];
        assert_eq!(events(&cluster, subject.clone()), expected);
    }
}

/// Lets `member` lead until the seeds end its work for lack of a lease.
fn lead_and_lapse(cluster: &mut Cluster, member: MemberId) {
    campaign(cluster, member, true, Claims::default());
    let lapse = Lapse { member, sequence: cluster.registry.lapse_sequence(member).unwrap() };
    let votes = cluster.votes(&Subject::Lapse(lapse), Finding::CannotProbe);
    assert_eq!(cluster.apply(Body::Lapse { ballot: BALLOT, lapse, votes }), Applied::CampaignsEnded);
}

/// Returns the cause of each vacancy of the election, after the attribution to deaths.
fn causes_of_vacancies(cluster: &Cluster) -> Vec<EventCause> {
    let mut part = query(cluster, HistorySubject::Election("cron".to_owned()));
    cluster.registry.attribute_to_deaths(&mut part);
    part.events.retain(|(_, event)| matches!(event.kind, EventKind::Leader { leader: None, .. }));
    part.events.iter().map(|(_, event)| event.cause).collect()
}

#[test]
fn death_explains_no_lapse_that_the_member_has_outlived() {
    let (mut cluster, [member]) = with_members();
    lead_and_lapse(&mut cluster, member);
    lead_and_lapse(&mut cluster, member);
    kill(&mut cluster, member);
    let expected = [MemberEvent::NoLease, DIED].map(|it| EventCause::Member(member, it));
    assert_eq!(causes_of_vacancies(&cluster), expected);
}

#[test]
fn death_explains_no_lapse_before_a_cleared_mark() {
    let (mut cluster, [member]) = with_members();
    lead_and_lapse(&mut cluster, member);
    for finding in [Finding::Refused, Finding::Alive] {
        let change = cluster.registry.marks.next_change(member);
        let votes = cluster.votes(&Subject::Reachability(change), finding);
        cluster.apply(Body::Reachability(vec![ReachabilityRecord { change, ballot: BALLOT, votes }]));
    }
    kill(&mut cluster, member);
    assert_eq!(causes_of_vacancies(&cluster), [EventCause::Member(member, MemberEvent::NoLease)]);
}

#[test]
fn lapse_has_the_death_that_soon_follows_it_as_its_cause() {
    let (mut cluster, members @ [early, late, _]) = with_members();
    for member in members {
        lead_and_lapse(&mut cluster, member);
    }
    for dead in [early, late] {
        cluster.now = cluster.now.after(Duration::from_secs(10));
        kill(&mut cluster, dead);
    }
    let mut expected = members.map(|member| EventCause::Member(member, MemberEvent::NoLease));
    expected[0] = EventCause::Member(early, DIED);
    assert_eq!(causes_of_vacancies(&cluster), expected);
}

#[test]
fn lost_lease_has_the_latest_outage_that_covers_it_as_its_cause() {
    let at = |seconds| Timestamp::default().after(Duration::from_secs(seconds));
    let mut cluster = Cluster::new();
    let member = cluster.join(1, &cluster.token(1, 1)).unwrap();
    cluster.apply(Body::Lease(Duration::from_secs(4)));
    let outage =
        |from, until| Note::Outage(SeedOutage { from: at(from), until: at(until), ..SeedOutage::default() });
    let notes = [
        (14, outage(10, 14)),
        (20, outage(16, 20)),
        (50, Note::LeasesStopped(Vec::new())),
        (70, Note::LeasesResumed),
        (90, Note::LeasesStopped(Vec::new())),
    ];
    let lapses = [15, 21, 40, 47, 69, 75, 999];
    let mut steps: Vec<_> = notes.map(|(second, note)| (second, Some(note))).into();
    steps.extend(lapses.map(|second| (second, None)));
    steps.sort_by_key(|(second, _)| *second);
    for (second, note) in steps {
        cluster.now = at(second);
        if let Some(note) = note {
            cluster.apply(Body::Note(Box::new(note)));
        } else {
            campaign(&mut cluster, member, true, Claims::default());
            campaign(&mut cluster, member, false, Claims::single("cron", Claims::LEASE_LAPSED));
        }
    }
    let mut part = query(&cluster, HistorySubject::Election("cron".to_owned()));
    cluster.registry.attribute_to_outages(&mut part);
    part.events.retain(|(_, event)| matches!(event.kind, EventKind::Leader { leader: None, .. }));
    let own = EventCause::Update(member, UpdateKind::Failed);
    let expected = [
        EventCause::Outage(member, at(10), at(14)),
        EventCause::Outage(member, at(16), at(20)),
        own,
        EventCause::LeasesStopped(member, at(50)),
        EventCause::LeasesStopped(member, at(50)),
        own,
        own,
    ];
    assert_eq!(part.events.iter().map(|(_, event)| event.cause).collect::<Vec<_>>(), expected);
}
