//! Unpacks the archives of the releases and starts their seeds. `cli/tests/stores` uses this module too.
//!
//! An archive holds the files of a cluster and `expected.json`, the answers of the release just before it was killed.

use std::io::Write;
use std::net::SocketAddr;
use std::process::{Command, Output, Stdio};

use coterie_common::Address;
use coterie_common::net::platform::private_file;
use coterie_common::net::ports;
use coterie_local_cluster::{NodeProcess, Tail};
use coterie_seed::raft::Store;
use serde_json::Value;
use tempfile::TempDir;

use crate::common::http::http_request;
use crate::common::{became_true, command, manifest, unique_ip};

/// The token of every HTTP port, and the option that names its file in an unpacked archive.
const HTTP_TOKEN: &str = "the-secret-of-the-guard";
pub(super) const HTTP_TOKEN_OPTION: &str = "--http-token=http.secret";

/// An unpacked archive.
pub(super) struct Stored {
    pub(super) directory: TempDir,
    pub(super) expected: Value,
}

/// A running seed on a stored data directory.
pub(super) struct Seed {
    process: NodeProcess,
    pub(super) address: Address,
    pub(super) http: SocketAddr,
    pub(super) log: Tail,
}

impl Seed {
    /// Waits until the seed knows a leader.
    pub(super) fn wait_for_leader(&mut self) {
        self.wait_through_replay("a leader", |seed| seed.log.events().iter().any(|it| it.event == "LEADER"));
    }

    /// Polls `done`, and fails after a whole deadline in which the seed applies no entry. On a busy machine, the replay of
    /// thousands of stored entries can take longer than one deadline.
    fn wait_through_replay(&mut self, description: &str, mut done: impl FnMut(&mut Self) -> bool) {
        let mut applied = 0;
        // A faulty seed could commit new entries for ever.
        for _ in 0..10 {
            if became_true(|| {
                assert!(self.process.is_alive(), "the seed has exited; its stderr has the reason");
                done(self)
            }) {
                return;
            }
            let before = std::mem::replace(&mut applied, self.applied());
            assert!(applied > before, "waited for {description}, and the seed stays at entry {applied}");
        }
        panic!("waited ten deadlines for {description}, and the seed has reached entry {applied}");
    }

    /// Returns the index of the last entry that the seed has applied.
    fn applied(&self) -> u64 {
        let metrics = get(self.http, "/metrics").2;
        let value = metrics.lines().find_map(|line| line.strip_prefix("coterie_applied "));
        value.unwrap_or_else(|| panic!("no applied index in {metrics}")).parse().unwrap()
    }
}

/// Sends a GET request with the token.
pub(super) fn get(node: SocketAddr, path: &str) -> (u16, String, String) {
    http_request(node, &format!("GET {path} HTTP/1.1\r\nAuthorization: Bearer {HTTP_TOKEN}"), "")
}

/// Unpacks an archive, and adds the file of the HTTP token.
pub(super) fn extract(release: &str, name: &str) -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    let archive = manifest::path(&format!("{release}/stores/{name}.tar.gz"));
    let tar = Command::new("tar").arg("-xzf").arg(archive).current_dir(directory.path()).status();
    assert!(tar.unwrap().success());
    private_file(&directory.path().join("http.secret")).unwrap().write_all(HTTP_TOKEN.as_bytes()).unwrap();
    directory
}

/// Returns the first answer other than 503, which must be a success. A seed's HTTP server has a low priority, so on a busy
/// machine its own session with the seed can time out.
pub(super) fn json(seed: SocketAddr, path: &str) -> Value {
    let mut answer = None;
    became_true(|| answer.insert(get(seed, path)).0 != 503);
    let (status, _, body) = answer.unwrap();
    assert_eq!(status, 200, "{path}: {body}");
    body.parse().unwrap()
}

/// Returns whether `actual` has every key and item of `expected`. Later releases may add keys.
pub(super) fn includes(actual: &Value, expected: &Value) -> bool {
    match (actual, expected) {
        (Value::Object(actual), Value::Object(expected)) => {
            expected.iter().all(|(key, value)| actual.get(key).is_some_and(|found| includes(found, value)))
        }
        (Value::Array(actual), Value::Array(expected)) => {
            // The items keep their order, and new ones may come between them.
            let mut actual = actual.iter();
            expected.iter().all(|item| actual.any(|found| includes(found, item)))
        }
        _ => actual == expected,
    }
}

/// Appends each service's `other_instances` to its `instances`. Releases up to 0.5.0 answered with two lists.
fn merge_instance_lists(expected: &mut Value) {
    // In a JSON pointer, `~1` stands for a slash.
    let Some(Value::Array(services)) = expected.pointer_mut("/features/~1v1~1services/services") else {
        return;
    };
    for service in services {
        if let Some(Value::Array(others)) = service.as_object_mut().unwrap().remove("other_instances") {
            service["instances"].as_array_mut().unwrap().extend(others);
        }
    }
}

/// Renames the stage `carried` of each death to `passed`. Releases up to 0.5.0 answered with that name, or with both.
fn rename_stages(value: &mut Value) {
    let Value::Object(object) = value else { return };
    if let Some(at) = object.remove("carried") {
        assert_eq!(*object.entry("passed").or_insert(at.clone()), at);
    }
    object.values_mut().for_each(rename_stages);
}

impl Stored {
    pub(super) fn unpack(release: &str, name: &str) -> Self {
        let directory = extract(release, name);
        let expected = std::fs::read(directory.path().join("expected.json")).unwrap();
        let mut expected: Value = serde_json::from_slice(&expected).unwrap();
        merge_instance_lists(&mut expected);
        rename_stages(&mut expected);
        Stored { directory, expected }
    }

    pub(super) fn run(&self, arguments: &[&str]) -> Output {
        command().args(arguments).current_dir(self.directory.path()).output().unwrap()
    }

    pub(super) fn seeds(&self) -> Vec<&str> {
        self.expected["seeds"].as_array().unwrap().iter().map(|seed| seed.as_str().unwrap()).collect()
    }

    /// Opens the store of a seed that does not run.
    pub(super) fn store_of(&self, name: &str) -> Store {
        Store::open(&self.directory.path().join(format!("data/seed_{}", name.replace(':', "_")))).unwrap()
    }

    /// Starts a seed with the default names of its seed list, data directory and key file.
    pub(super) fn start_at(&self, address: Address, name: &str, arguments: &[&str]) -> Seed {
        let http = ports::free(unique_ip(), 1).unwrap()[0];
        let log = self.directory.path().join(format!("{}-{}.log", http.ip(), http.port()));
        let mut command = command();
        command.args(["seed", name, "--listen", &address.to_string(), "--http", &http.to_string()]);
        command.arg(HTTP_TOKEN_OPTION).arg("--log-file").arg(&log).args(arguments);
        command.current_dir(self.directory.path()).stdout(Stdio::null());
        let process = NodeProcess::spawn(&mut command).unwrap();
        Seed { process, address, http: http.socket(), log: Tail::from_start(&log) }
    }

    /// Checks the members, the ended members, the epochs, the evidence of deaths and the events.
    pub(super) fn assert_history(&self, seed: &mut Seed) {
        seed.wait_for_leader();
        let last_epoch = self.expected["view"]["epoch"].as_u64();
        seed.wait_through_replay("the last stored epoch", |seed| {
            json(seed.http, "/v1/view")["epoch"].as_u64() >= last_epoch
        });
        let view = json(seed.http, "/v1/view");
        let ended = json(seed.http, "/v1/ended");
        // The stored members do not run, so the seed may have removed them by now.
        let removed_since = ended.as_array().unwrap().iter().filter(|end| end["epoch"].as_u64() > last_epoch);
        let members: Vec<&Value> = view["members"].as_array().unwrap().iter().chain(removed_since).collect();
        // A peer that has restarted appears with two incarnations.
        let addresses: std::collections::BTreeSet<_> =
            members.iter().map(|it| it["address"].as_str()).collect();
        let expected = self.expected["view"]["members"].as_array().unwrap();
        assert_eq!(addresses.len(), expected.len(), "{members:?}");
        for member in expected {
            // The record of a removed member has only these keys.
            let is_same = |found: &&Value| {
                ["address", "incarnation", "tags"].iter().all(|key| found[key] == member[key])
            };
            assert!(members.iter().any(is_same), "{member} is not in {members:?}");
        }
        for (path, expected) in self.expected["history"].as_object().unwrap() {
            assert!(includes(&json(seed.http, path), expected), "{path} has lost or changed stored data");
        }
        self.assert_events(seed);
    }

    /// Checks the history of events, which a store has from cluster version 6 on.
    pub(super) fn assert_events(&self, seed: &Seed) {
        let Some(expected) = self.expected.get("events") else { return };
        let read = || get(seed.http, "/v1/history").2;
        let is_kept = became_true(|| includes(&read().parse().unwrap_or_default(), expected));
        assert!(is_kept, "the history is {}, and was {expected}", read());
    }
}
