//! Fills a cluster's catalog and its log.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};

use coterie_common::base::log_event::hex;
use serde_json::{Value, json};

use super::api::Api;
use super::cluster::{Cluster, NEAR, SETUP_TIMEOUT};
use super::pace::Timer;
use super::point::{CATALOG_BYTES, Case, System};
use coterie_lab::tool::run;
use coterie_lab::within;

/// The number of peers with instances, and the instances of each. One member may have 128, with 64 KiB together.
const OWNERS: usize = 10;
const INSTANCES: usize = 120;

/// The metadata that brings an instance to 500 bytes.
const METADATA_BYTES: usize = 470;

/// The size of the log at which a seed takes a snapshot, and discards the older half of the entries.
pub(super) const SNAPSHOT_AFTER_BYTES: usize = 8 << 20;

/// The number and the size of the metadata values in an entry that only fills the log.
const FILLER_VALUES: (usize, usize) = (60, 500);

/// Returns `count` texts of `length` random letters. The kernel's generator is fast in a development build too.
fn random_texts(count: usize, length: usize) -> io::Result<Vec<String>> {
    let mut bytes = vec![0; count * length];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    for byte in &mut bytes {
        *byte = b'a' + *byte % 26;
    }
    Ok(bytes.chunks(length).map(|text| String::from_utf8_lossy(text).into_owned()).collect())
}

/// Returns `count` random hexadecimal digits.
fn random_digits(count: usize) -> io::Result<String> {
    let mut bytes = vec![0; count / 2];
    File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    Ok(hex(&bytes))
}

/// Returns the metadata of each instance of `service`, as a deployment on Kubernetes would write it. The instances share
/// a build, and differ in their pods and hosts. It is as large as the random metadata.
pub(super) fn realistic_metadata(service: &str) -> io::Result<Vec<Value>> {
    let (commit, digest, replica_set) = (random_digits(40)?, random_digits(64)?, random_digits(10)?);
    let of_instance = |number: usize| {
        let zone = ["a", "b", "c"][number % 3];
        Ok(json!({
            "commit": commit,
            "environment": "production",
            "host": format!("node-{}.eu-west-1{zone}.internal", random_digits(8)?),
            "image": format!("example.com/shop/{service}@sha256:{digest}"),
            "instance_id": format!("i-{}", random_digits(16)?),
            "metrics_path": "/metrics",
            "namespace": "shop-production",
            "pod": format!("{service}-{replica_set}-{}", random_digits(6)?),
            "pod_uid": random_digits(32)?,
            "protocol": "http2",
            "region": "eu-west-1",
            "started_at": format!("2026-03-14T09:{:02}:{:02}Z", number / 4, number * 37 % 60),
            "team": "checkout-and-payments",
            "version": "2.9.3",
            "zone": format!("eu-west-1{zone}"),
        }))
    };
    (0..INSTANCES).map(of_instance).collect()
}

pub(super) fn random_metadata() -> io::Result<Vec<Value>> {
    Ok(random_texts(INSTANCES, METADATA_BYTES)?.into_iter().map(|text| json!({ "data": text })).collect())
}

/// Starts the peers that own the catalog, and waits until `seed` has it. Returns the API of a peer without instances.
pub(super) fn fill(cluster: &mut Cluster, seed: usize) -> io::Result<Api> {
    let writer = cluster.add(NEAR, &[])?;
    let services: Vec<String> = (0..OWNERS).map(|owner| format!("app{owner}")).collect();
    let timer = Timer::start(SETUP_TIMEOUT);
    let wait_for_service = |cluster: &Cluster, name: &str| {
        timer.wait_for("the catalog", || Ok(cluster.nodes[seed].api.instances(name)? == INSTANCES))
    };
    for name in &services {
        let meta =
            if cluster.case == Case::RealisticSite { realistic_metadata(name) } else { random_metadata() }?;
        let define = |number: usize| {
            let id = format!("i{number:03}");
            json!({ "name": name, "id": id, "port": 20_000 + number, "meta": meta[number] })
        };
        cluster.add(NEAR, &(0..INSTANCES).map(define).collect::<Vec<Value>>())?;
        // Peers that start together may resend their records, which would make the log larger than the catalog.
        if cluster.system != System::Consul {
            wait_for_service(cluster, name)?;
        }
    }
    timer.wait_for("the writer to join", || cluster.has_joined(writer, seed))?;
    for name in &services {
        wait_for_service(cluster, name)?;
    }
    if let Some(monitor) = &cluster.nodes[seed].monitor {
        let bytes = monitor.metric(r#"coterie_capacity_used{resource="instance_bytes"}"#)?;
        if bytes.abs_diff(CATALOG_BYTES) > CATALOG_BYTES / 100 {
            return Err(io::Error::other(format!(
                "the catalog has {bytes} bytes instead of {CATALOG_BYTES}"
            )));
        }
    }
    Ok(cluster.nodes[writer].api.clone())
}

/// Registers a service and waits until `seed` has it. A node that lists this service has all earlier changes.
pub(super) fn mark(writer: &Api, seed: &Api, service: &str) -> io::Result<()> {
    writer.register(&json!({ "name": service, "port": 80 }))?.answer()?;
    Timer::start(SETUP_TIMEOUT).wait_for("a registration", || Ok(seed.instances(service)? == 1)).map(drop)
}

/// Makes the leader `seed` take a snapshot with the catalog. Few entries follow that snapshot.
pub(super) fn compact(cluster: &Cluster, writer: &Api, seed: usize) -> io::Result<()> {
    let node = &cluster.nodes[seed];
    if cluster.system == System::Consul {
        return node.api.get("/v1/snapshot").map(drop);
    }
    let (values, value_bytes) = FILLER_VALUES;
    let entries = (SNAPSHOT_AFTER_BYTES - CATALOG_BYTES).div_ceil(values * value_bytes);
    // A resent update can take a second entry, so count the entries and not the requests.
    let last = node.applied()? + entries;
    let timer = Timer::start(SETUP_TIMEOUT);
    while node.applied()? < last {
        if timer.remaining().is_zero() {
            return Err(io::Error::other(format!(
                "the seeds did not commit {entries} entries in {SETUP_TIMEOUT:?}"
            )));
        }
        // The key and the two lengths take 6 bytes.
        let keys = (0..values).map(|key| format!("{key:02}"));
        let meta: BTreeMap<_, _> = keys.zip(random_texts(values, value_bytes - 6)?).collect();
        writer.register(&json!({ "name": "filler", "port": 80, "meta": meta }))?.answer()?;
    }
    // A follower that returns before the purge receives all these entries instead of the snapshot.
    Timer::start(SETUP_TIMEOUT).wait_for("the leader to purge its log", || cluster.has_purged(seed)).map(drop)
}

/// Leaves a gap in Consul's log, by restoring a backup. A server whose log ends before the gap needs a snapshot. Without
/// a gap, it would have to miss more than 10,240 entries.
pub(super) fn break_consul_log(cluster: &Cluster, leader: usize) -> io::Result<()> {
    let (api, backup) = (&cluster.nodes[leader].api, cluster.lab.path().join("backup"));
    let address = format!("-http-addr=127.0.0.1:{}", api.port);
    for action in ["save", "restore"] {
        let args = ["snapshot", action, &address, &backup.to_string_lossy()];
        within(&api.network, || run(&cluster.program.to_string_lossy(), &args))?;
    }
    Ok(())
}
