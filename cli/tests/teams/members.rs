//! What a scoped member's application sees through the library and through `lead`.

use std::fmt::Debug;
use std::path::Path;

use coterie::{Error, Health, LocalMember, ServiceInstance};
use coterie_common::{Amounts, Quota, Scope};
use coterie_local_cluster::directory::seed_list_path;

use super::write_scoped_token;
use crate::common::backup::{lose_seeds, restore, save};
use crate::common::{LONG_TIMEOUTS, TestCluster, became_true, run, wait_for_success};
use crate::elections::library::with_deadline;

/// Returns the scope of team b: the names `b-*`, the fixed tag `team=b`, and any `zone`.
pub(super) fn team_b() -> Scope {
    Scope {
        services: vec!["b-*".into()],
        elections: vec!["b-*".into()],
        shard_groups: vec!["b-*".into()],
        fixed_tags: [("team".to_owned(), "b".to_owned())].into(),
        allowed_tags: vec![("zone".into(), "*".into())],
        ..Scope::default()
    }
}

/// Returns the default quotas, with a limit of 1 for each of `quotas`.
fn one_of_each(quotas: &[Quota]) -> Amounts {
    let mut limits = Amounts::default_limits();
    quotas.iter().for_each(|quota| limits[*quota] = 1);
    limits
}

fn text(path: &Path) -> String {
    path.to_str().unwrap().to_owned()
}

fn joiner(cluster: &TestCluster, token: &Path) -> coterie::Join {
    coterie::join(format!("{}:0", cluster.ip)).seed_list(seed_list_path(cluster.path())).token_file(token)
}

/// Runs `coterie` with the cluster's seed list, and returns the exit status and stderr.
fn run_in(cluster: &TestCluster, command: &str, args: &[&str]) -> (Option<i32>, String) {
    let output = run(&[&[command, "--config", &text(&seed_list_path(cluster.path()))], args].concat());
    (output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned())
}

#[track_caller]
fn assert_forbidden<T: Debug>(result: Result<T, Error>, expected: &str) {
    assert_eq!(result.unwrap_err(), Error::NotAllowed(format!("the token {expected}")));
}

#[track_caller]
fn assert_over_quota<T: Debug>(result: Result<T, Error>, subject: &str, quota: Quota) {
    assert_eq!(result.unwrap_err(), Error::Limit(quota.exceeded(subject, 1).detail));
}

fn own_tags(member: &LocalMember) -> String {
    let view = member.view();
    let tags = view.at(member.address()).into_iter().flat_map(|own| &own.tags);
    tags.map(|(key, value)| format!("{key}={value}")).collect::<Vec<_>>().join(" ")
}

/// Asserts that team b can use its own service and cannot use those of team a.
async fn assert_confined(b: &LocalMember) {
    with_deadline(b.register(ServiceInstance::new("b-api", 81))).await.unwrap();
    let instance = ServiceInstance::new("web", 80).with_id("b-web");
    assert_forbidden(b.register(instance).await, "does not allow service web; it allows b-*");
    assert!(b.catalog().endpoints("web").iter().all(|endpoint| Some(endpoint.member) != b.id()));
}

async fn replay_the_trial(options: &[&str]) {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    if !options.is_empty() {
        cluster.restart_seed(&[&LONG_TIMEOUTS[..], options].concat());
    }
    let team_a = Scope {
        services: vec!["web".into()],
        elections: vec!["cron".into()],
        shard_groups: vec!["queue".into()],
        ..Scope::default()
    };
    let a = with_deadline(joiner(&cluster, &write_scoped_token(&cluster, "a", team_a))).await.unwrap();
    let token = write_scoped_token(&cluster, "b", team_b());
    let b = with_deadline(joiner(&cluster, &token).tag("zone", "1")).await.unwrap();
    a.register(ServiceInstance::new("web", 80)).await.unwrap();
    let own_leadership = with_deadline(b.election("b-cron").campaign()).await.unwrap();
    let mut own_group = with_deadline(b.shard_group("b-queue", 1).join()).await.unwrap();
    let own_shard = with_deadline(own_group.next()).await.unwrap();

    assert_confined(&b).await;
    let no_cron = "does not allow election cron; it allows b-*";
    assert_forbidden(with_deadline(b.election("cron").campaign()).await, no_cron);
    let no_queue = "does not allow shard group queue; it allows b-*";
    assert_forbidden(with_deadline(b.shard_group("queue", 4).join()).await, no_queue);
    // `lead` campaigns before it has joined, so the seeds refuse it.
    let (status, stderr) = run_in(&cluster, "lead", &["cron", "--token-file", &text(&token), "--", "true"]);
    assert!(
        status == Some(1) && stderr.contains(&format!("cannot campaign in cron: the token {no_cron}")),
        "{stderr}"
    );
    let foreign = ServiceInstance::new("b-db", 5432).with_address("192.0.2.1");
    let own_address = format!("it allows the member's own address {}", cluster.ip);
    assert_forbidden(
        b.register(foreign).await,
        &format!("does not allow an instance of service b-db at 192.0.2.1; {own_address}"),
    );

    assert_eq!(own_tags(&b), "team=b zone=1");
    assert_forbidden(
        b.set_tags([("name", "db")]).await,
        "does not allow the tag name=db; it allows zone=*, team=b",
    );
    assert_forbidden(
        b.set_tags([("team", "a")]).await,
        "fixes the tag team=b, so it cannot be changed or removed",
    );
    b.set_tags([("zone", "2")]).await.unwrap();
    assert_eq!(own_tags(&b), "team=b zone=2");

    // The refusals have not affected the member's other records.
    assert!(own_leadership.is_leader() && own_shard.is_owner());
    b.set_instance_health("b-api", Health::Unhealthy).await.unwrap();
    assert!(b.catalog().available_endpoints("b-api").is_empty());
    b.register(ServiceInstance::new("b-db", 5432)).await.unwrap();
    b.set_instance_health("b-db", Health::Degraded).await.unwrap();
    drop(own_shard);
    b.set_draining(true).await.unwrap();
    assert!(b.catalog().available_endpoints("b-db").is_empty());

    assert!(with_deadline(a.election("cron").campaign()).await.unwrap().is_leader());
    let mut queue = with_deadline(a.shard_group("queue", 4).join()).await.unwrap();
    let mut shards = Vec::new();
    while shards.len() < 4 {
        shards.push(with_deadline(queue.next()).await.unwrap());
    }
    assert_eq!(Vec::from_iter(a.catalog().endpoints("web").iter().map(|it| Some(it.member))), [a.id()]);
}

#[tokio::test(flavor = "multi_thread")]
async fn team_cannot_take_the_work_of_another() {
    replay_the_trial(&[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn team_cannot_take_the_work_of_another_with_leases() {
    replay_the_trial(&["--lease", "10s"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn members_of_a_token_share_its_quotas() {
    let cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    let quotas = one_of_each(&[Quota::Instances, Quota::Elections, Quota::ShardGroups]);
    let token = write_scoped_token(&cluster, "b", Scope { quotas, ..team_b() });
    let first = with_deadline(joiner(&cluster, &token)).await.unwrap();
    let second = with_deadline(joiner(&cluster, &token)).await.unwrap();
    first.register(ServiceInstance::new("b-1", 80)).await.unwrap();
    let leadership = with_deadline(first.election("b-1").campaign()).await.unwrap();
    let _candidacy = with_deadline(first.shard_group("b-1", 1).join()).await.unwrap();
    for member in [&first, &second] {
        assert_over_quota(
            member.register(ServiceInstance::new("b-2", 80)).await,
            "an instance of service b-2",
            Quota::Instances,
        );
        assert_over_quota(
            with_deadline(member.election("b-2").campaign()).await,
            "election b-2",
            Quota::Elections,
        );
        let joined = with_deadline(member.shard_group("b-2", 1).join()).await;
        assert_over_quota(joined, "shard group b-2", Quota::ShardGroups);
    }
    assert!(leadership.is_leader());
    first.set_instance_health("b-1", Health::Unhealthy).await.unwrap();

    first.deregister("b-1").await.unwrap();
    leadership.resign().await.unwrap();
    second.register(ServiceInstance::new("b-2", 80)).await.unwrap();
    assert!(with_deadline(second.election("b-2").campaign()).await.unwrap().is_leader());
}

#[tokio::test(flavor = "multi_thread")]
async fn rejoin_adopts_the_scope_of_the_renewed_token() {
    let cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    let token = write_scoped_token(&cluster, "b", team_b());
    let member = with_deadline(joiner(&cluster, &token).tag("zone", "1")).await.unwrap();
    member.register(ServiceInstance::new("b-api", 81)).await.unwrap();
    member.register(ServiceInstance::new("b-old", 82)).await.unwrap();
    let renewed = Scope {
        services: vec!["b-api".into()],
        fixed_tags: [("team".to_owned(), "c".to_owned())].into(),
        allowed_tags: vec![("rack".into(), "*".into())],
        ..Scope::default()
    };
    write_scoped_token(&cluster, "b", renewed);
    member.set_tags([("zone", "2")]).await.expect("a member keeps the scope that admitted it");

    let former = member.id();
    let (status, stderr) = run_in(&cluster, "revoke", &[&member.address().to_string()]);
    assert_eq!(status, Some(0), "{stderr}");
    assert!(became_true(|| member.id().is_some() && member.id() != former));
    member.set_instance_health("b-api", Health::Unhealthy).await.unwrap();
    assert_eq!(own_tags(&member), "team=c");
    assert_eq!(Vec::from_iter(member.catalog().endpoint_names()), ["b-api"]);
    assert_forbidden(
        member.set_instance_health("b-old", Health::Healthy).await,
        "does not allow service b-old; it allows b-api",
    );
    member.set_tags([("rack", "7")]).await.unwrap();
    assert_eq!(own_tags(&member), "rack=7 team=c");
}

#[tokio::test(flavor = "multi_thread")]
async fn scope_survives_a_restart_a_recovery_and_a_restore() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    let b = with_deadline(joiner(&cluster, &write_scoped_token(&cluster, "b", team_b()))).await.unwrap();
    assert_confined(&b).await;
    let backup = save(&cluster);
    let seed = cluster.address(0).to_string();
    cluster.restart_seed(&LONG_TIMEOUTS);
    wait_for_success(&["seed", "--check", &seed, "--config", &text(&seed_list_path(cluster.path()))]);
    assert_confined(&b).await;

    let former = b.view().cluster().unwrap();
    cluster.restart_seed(&["--force-new-cluster", &former.to_string()]);
    assert!(became_true(|| b.view().cluster() != Some(former)));
    assert_confined(&b).await;

    let former = b.id();
    lose_seeds(&mut cluster);
    cluster.cluster.layout.seed_args.clear();
    restore(&mut cluster, &backup);
    assert!(became_true(|| b.id().is_some() && b.id() != former));
    assert_confined(&b).await;
    b.set_tags([("zone", "1")]).await.unwrap();
    assert_eq!(own_tags(&b), "team=b zone=1");
}

#[test]
fn peer_exits_with_the_reason_why_it_cannot_join() {
    let cluster = TestCluster::form_secure(1, 0);
    let token = text(&write_scoped_token(&cluster, "b", team_b()));
    let address = coterie_common::net::ports::free(cluster.ip, 1).unwrap()[0].to_string();
    let args = [address.as_str(), "--token-file", &token, "--log-file", "none", "--tag", "name=db"];
    let (status, stderr) = run_in(&cluster, "peer", &args);
    let reason = "the token does not allow the tag name=db; it allows zone=*, team=b";
    assert!(status == Some(1) && stderr.contains(reason), "{status:?}: {stderr}");
}
