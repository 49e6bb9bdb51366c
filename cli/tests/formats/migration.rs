//! Seeds that each migrate a data directory of b7a2f8a form the same cluster again.
//!
//! A store records the addresses of its seeds, and tests use no fixed ports. The test therefore replaces those
//! addresses in the old rows before a seed sees them.

use std::path::Path;
use std::process::{Command, Stdio};

use coterie_common::Address;
use coterie_common::net::ports;
use coterie_common::wire::codec::to_bytes;
use coterie_local_cluster::NodeProcess;
use redb::{Database, Key, ReadableTable, TableDefinition, WriteTransaction};
use serde_json::Value;

use super::archive::json;
use crate::common::http::get;
use crate::common::{command, unique_ip, wait_until};

const STORED_IP: &str = "127.77.38.1";
const STORED_PORTS: [u16; 3] = [15011, 15012, 15013];

/// The last committed entry in the archive. The leader's log has four more, in which members leave.
const LAST_EPOCH: u64 = 32;

/// Replaces the stored seed addresses with `addresses` in every row of `table`. Returns the rows.
fn move_seeds<K: Key + 'static>(write: &WriteTransaction, table: &str, addresses: &[Address]) -> Vec<u8> {
    let mut table = write.open_table(TableDefinition::<K, &[u8]>::new(table)).unwrap();
    let rows = table.iter().unwrap().map(Result::unwrap);
    let rows: Vec<(Vec<u8>, Vec<u8>)> =
        rows.map(|(key, row)| (K::as_bytes(&key.value()).as_ref().to_vec(), row.value().to_vec())).collect();
    let mut all = Vec::new();
    for (key, mut row) in rows {
        for (port, address) in STORED_PORTS.iter().zip(addresses) {
            let stored = to_bytes(&format!("{STORED_IP}:{port}"));
            if let Some(at) = row.windows(stored.len()).position(|bytes| bytes == stored) {
                row.splice(at..at + stored.len(), to_bytes(&address.to_string()));
            }
        }
        table.insert(K::from_bytes(&key), row.as_slice()).unwrap();
        all.extend(row);
    }
    all
}

/// Unpacks the archive for seeds at `addresses`. Returns the bytes of the old logs in hexadecimal.
fn unpack(directory: &Path, addresses: &[Address]) -> String {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../testing/released/b7a2f8a/stores/snapshot.tar.gz");
    assert!(Command::new("tar").args(["-xzf", archive]).current_dir(directory).status().unwrap().success());
    let list: String = addresses.iter().map(|seed| format!("{},{}\n", seed.ip(), seed.port())).collect();
    std::fs::write(directory.join("config.csv"), list).unwrap();
    let mut logs = Vec::new();
    for port in STORED_PORTS {
        let path = directory.join(format!("data/seed_{STORED_IP}_{port}/log.redb"));
        let database = Database::open(path).unwrap();
        let write = database.begin_write().unwrap();
        logs.extend(move_seeds::<u64>(&write, "log", addresses));
        move_seeds::<&str>(&write, "meta", addresses);
        write.commit().unwrap();
    }
    logs.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn migrated_seeds_with_different_logs_form_one_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let free = ports::free(unique_ip(), 7).unwrap();
    let (seeds, http, peer) = (&free[..3], &free[3..6], free[6]);
    let old_logs = unpack(directory.path(), seeds);
    let spawn = |arguments: &[&str]| {
        let mut command = command();
        command.args(arguments).current_dir(&directory).stdin(Stdio::null()).stdout(Stdio::null());
        NodeProcess::spawn(&mut command).unwrap()
    };
    let start = |seed: usize| {
        let data = format!("data/seed_{STORED_IP}_{}", STORED_PORTS[seed]);
        spawn(&["seed", &seeds[seed].to_string(), "--data-dir", &data, "--http", &http[seed].to_string()])
    };
    let view = |seed: usize| {
        let http = http[seed].socket();
        let is_serving = std::net::TcpStream::connect(http).is_ok() && get(http, "/v1/view").0 == 200;
        is_serving.then(|| json(http, "/v1/view"))
    };
    let has_peer = |view: &Value| view["members"].to_string().contains(&format!("\"{peer}\""));

    // The old follower must lead, and must send its snapshot to the seed that lags.
    let _nodes = [start(1), start(2), spawn(&["peer", &peer.to_string(), "--messages", "0"])];
    wait_until("a join without the old leader", || view(2).is_some_and(|view| has_peer(&view)));
    // The old leader must drop its uncommitted entries.
    let _old_leader = start(0);
    wait_until("one view on all seeds", || {
        let first = view(0);
        first.as_ref().is_some_and(has_peer) && view(1) == first && view(2) == first
    });

    let recorded = std::fs::read_to_string(directory.path().join("members.txt")).unwrap();
    for http in http.iter().map(|http| http.socket()) {
        // The old bootstrap entry has term 2 and index 2. The cluster ID follows three bytes of tags.
        let bootstrap = format!("0202010100{}", json(http, "/v1/seeds")["cluster"].as_str().unwrap());
        assert!(old_logs.contains(&bootstrap), "the cluster ID has changed");
        let members = json(http, "/v1/view")["members"].as_array().unwrap().clone();
        let ended = json(http, "/v1/ended").as_array().unwrap().clone();
        let (before, since): (Vec<Value>, Vec<Value>) =
            ended.into_iter().partition(|end| end["epoch"].as_u64() <= Some(LAST_EPOCH));
        assert!(before.iter().map(|end| &end["epoch"]).eq(&[31, 30, 14, 13, 11, 10]), "{before:?}");
        // The stored members do not run, so the seeds may have declared them dead by now.
        assert!(since.iter().all(|end| end["how"] == "died"), "{since:?}");
        for line in recorded.lines().skip(1) {
            let mut words = line.split(' ');
            let address = words.next().unwrap();
            let member = members.iter().chain(&since).find(|it| it["address"] == address).expect(line);
            for (key, value) in words.filter_map(|word| word.split_once('=')) {
                match key {
                    "incarnation" => assert_eq!(member[key].to_string(), value),
                    "degree" => {}
                    tag => assert_eq!(member["tags"][tag], value),
                }
            }
        }
        let death = json(http, "/v1/deaths/4");
        assert_eq!(death["seeds"][0]["finding"], "refused", "{death}");
    }
}
