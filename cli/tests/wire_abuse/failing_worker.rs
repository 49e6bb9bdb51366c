//! The outputs for a worker that declines its shards. A real member would end each pause, so a stub sends the record.

use coterie_common::state::record::Record;
use coterie_common::state::shard_group::{Candidacy, FailingCandidacies};
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::scoped_client::{StubPeer, tags};
use crate::cluster::failures::{assert_contains, output};
use crate::common::http::{get, http_address, json, member_count};
use crate::common::{LONG_TIMEOUTS, TestCluster, wait_until};

fn candidacy(released: Vec<(u32, u64)>) -> Vec<Candidacy> {
    vec![Candidacy { number: 1, group: "jobs".to_owned(), shards: 4, is_withdrawing: false, released }]
}

#[test]
fn failing_worker_is_an_outage_alone_and_a_warning_beside_another() {
    let seed_args = [&["--http", "0"], &LONG_TIMEOUTS[..]].concat();
    let peer_args = [&["--shard-group", "jobs:4"], &LONG_TIMEOUTS[..]].concat();
    let mut cluster = TestCluster::prepare(1, 0, &seed_args, &peer_args);
    cluster.start_all();
    let seed = http_address(&cluster, 0);
    let runtime = Runtime::new().unwrap();
    let mut member = runtime.block_on(async {
        let stub = StubPeer::start(&cluster);
        let mut member = stub.join(cluster.address(0), stub.joiner(None, tags(&[]))).await.unwrap();
        assert_eq!(member.refused_items(Record::ShardGroups(candidacy(Vec::new()))).await, []);
        member
    });
    wait_until("the view", || member_count(seed) == 1);
    let owners = json(seed, "/v1/shard-groups/jobs/owners");
    let token = |shard: u32| owners["owners"][shard as usize]["owner"]["token"].as_u64().unwrap();
    let record = Record::FailingShardGroups(Box::new(FailingCandidacies {
        candidacies: candidacy((0..4).map(|shard| (shard, token(shard))).collect()),
        declined: vec![(1, (0..4).collect())],
        failed: Vec::new(),
    }));
    assert_eq!(runtime.block_on(member.refused_items(record)), []);

    let worker = format!("failing candidate {} (4 shards)", member.id.address);
    let outage = format!("shard group jobs: no owner for 4 of 4 shards; failing shards 0, 1, 2, 3; {worker}");
    assert_contains(&output(&cluster, "doctor"), &[&format!("WARN  {outage}\n")]);
    assert_contains(&output(&cluster, "status"), &[&format!("{outage} (OUTAGE)\n")]);
    assert_contains(&output(&cluster, "top"), &["OUTAGE: shard group jobs has shards without an owner\n"]);
    assert_eq!(output(&cluster, "shards jobs --shard 3"), "jobs shard=3 owner=none failing\n");
    let group = json(seed, "/v1/shard-groups/jobs");
    assert_eq!(
        (&group["failing_shards"], &group["candidates"][0]["failing"]),
        (&json!([0, 1, 2, 3]), &json!(4))
    );
    assert_eq!(serde_json::from_str::<Value>(&output(&cluster, "shards jobs --json")).unwrap(), group);

    cluster.add_peer();
    let warning = format!("shard group jobs: 4 shards on 2 candidates; {worker}");
    wait_until("the other owner", || output(&cluster, "doctor").contains(&format!("WARN  {warning}\n")));
    assert_contains(&output(&cluster, "status"), &[&format!("{warning} (WARNING)\n")]);
    assert_contains(
        &output(&cluster, "top"),
        &["WARNING: shard group jobs has a failing candidate\n", &worker],
    );
    assert_contains(&output(&cluster, "shards jobs"), &[" failing\n", " owned=0 releasing=0 failing=4\n"]);
    let status: Value = serde_json::from_str(&output(&cluster, "status --format json")).unwrap();
    let group = &status["shard_groups"][0];
    assert_eq!((&group["failing_candidates"], &group["failing_shards"]), (&json!(1), &json!([])));
    assert_contains(
        &get(seed, "/metrics").2,
        &["\ncoterie_shard_group_candidates_failing{group=\"jobs\"} 1\n"],
    );
}
