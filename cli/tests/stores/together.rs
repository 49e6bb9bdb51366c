//! The three seeds of an archive start together, settle their logs through Raft, and are upgraded.
//!
//! A store fixes the addresses of its seeds, so each test has a network namespace.

use std::fs::{self, File};
use std::io::Read;
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};

use coterie_common::Version;
use coterie_local_cluster::NodeProcess;
use serde_json::{Map, Value, json};

use super::archive::{self, Seed, Stored, extract, includes};
use crate::common::{became_true, manifest, wait_until};

/// Moves the calling thread, with its later sockets and children, into a new network namespace.
pub(super) fn enter_new_network() {
    let (mut ready, output) = std::io::pipe().unwrap();
    let arguments = ["--net", "sh", "-c", "ip link set lo up && echo && exec cat"];
    let holder =
        NodeProcess::spawn(Command::new("unshare").args(arguments).stdin(Stdio::piped()).stdout(output));
    ready.read_exact(&mut [0]).expect("a network namespace needs root");
    let holder = holder.unwrap();
    let network = File::open(format!("/proc/{}/ns/net", holder.id())).unwrap();
    rustix::thread::move_into_link_name_space(network.as_fd(), None).unwrap();
}

impl Stored {
    /// Starts the seed at this position of the archive. With this lease it keeps the stored members, which do not run.
    pub(super) fn start_in_place(&self, position: usize) -> Seed {
        let name = self.seeds()[position];
        self.start_at(name.parse().unwrap(), name, &["--failure-timeout=4s", "--lease=60s"])
    }

    fn start_all(&self) -> [Seed; 3] {
        [0, 1, 2].map(|position| self.start_in_place(position))
    }

    /// Checks the members, the history and the cluster ID at each seed, and waits until the seeds have equal state.
    fn assert_one_cluster(&self, seeds: &mut [Seed; 3]) {
        for seed in seeds {
            self.assert_history(seed);
            if let Some(cluster) = self.expected.get("cluster") {
                assert_eq!(&archive::json(seed.http, "/v1/seeds")["cluster"], cluster);
            }
        }
        let report = || String::from_utf8(self.run(&["doctor"]).stdout).unwrap();
        assert!(became_true(|| report().contains("3 seeds have the same state")), "{}", report());
    }

    /// Checks that each seed has the stored leaders and owners, with their fencing tokens.
    fn assert_work(&self, seeds: &[Seed; 3]) {
        for path in ["/v1/elections", "/v1/shard-groups/jobs/owners"] {
            let Some(expected) = self.expected["features"].get(path) else { continue };
            for seed in seeds {
                let read = || archive::json(seed.http, path);
                assert!(
                    became_true(|| includes(&read(), expected)),
                    "{path} is {}, and was {expected}",
                    read()
                );
            }
        }
    }

    /// Raises the cluster version, kills the seeds, and starts them again.
    fn upgrade_and_restart(&self, seeds: [Seed; 3]) -> [Seed; 3] {
        wait_until("the upgrade", || self.run(&["upgrade"]).status.success());
        drop(seeds);
        let mut seeds = self.start_all();
        self.assert_one_cluster(&mut seeds);
        assert_version(&seeds, Version::LATEST);
        seeds
    }

    /// Returns the index and the cluster version of each seed's snapshot, and the index of its last entry.
    fn logs(&self) -> [(u64, Version, u64); 3] {
        [0, 1, 2].map(|position| {
            let store = self.store_of(self.seeds()[position]);
            let snapshot = store.snapshot().unwrap().unwrap();
            (snapshot.applied(), snapshot.version(), store.last_index())
        })
    }
}

fn assert_version(seeds: &[Seed; 3], version: Version) {
    for seed in seeds {
        wait_until("the cluster version", || {
            archive::json(seed.http, "/v1/versions")["cluster_version"] == version.0
        });
    }
}

#[test]
fn three_released_stores_form_their_cluster_and_upgrade() {
    enter_new_network();
    for release in manifest::RELEASES {
        for name in ["open", "secure"] {
            println!("{release}/{name}");
            let stored = Stored::unpack(release, name);
            let mut seeds = stored.start_all();
            stored.assert_one_cluster(&mut seeds);
            stored.assert_work(&seeds);
            stored.assert_work(&stored.upgrade_and_restart(seeds));
        }
    }
}

/// Unpacks an archive of the first release, which has `members.txt` in place of `expected.json`.
fn unpack_first_release(name: &str) -> Stored {
    let directory = extract("b7a2f8a", name);
    let [list, view] =
        ["config.csv", "members.txt"].map(|it| fs::read_to_string(directory.path().join(it)).unwrap());
    let member = |line: &str| {
        let (address, words) = line.split_once(' ').unwrap();
        let pairs = words.split(' ').filter_map(|word| word.split_once('='));
        let mut tags: Map<String, Value> = pairs.map(|(key, value)| (key.to_owned(), value.into())).collect();
        let incarnation: Value = tags.remove("incarnation").unwrap().as_str().unwrap().parse().unwrap();
        tags.remove("degree");
        json!({"address": address, "incarnation": incarnation, "tags": tags})
    };
    let epoch: Value = view.split([' ', ',']).nth(1).unwrap().parse().unwrap();
    let members: Vec<_> = view.lines().skip(1).map(member).collect();
    let seeds: Vec<_> = list.lines().map(|line| line.replace(',', ":")).collect();
    Stored {
        directory,
        expected: json!({"seeds": seeds, "view": {"epoch": epoch, "members": members}, "history": {}}),
    }
}

#[test]
fn three_stores_of_the_first_release_form_their_cluster_and_upgrade() {
    enter_new_network();
    for name in ["open", "snapshot"] {
        let stored = unpack_first_release(name);
        let mut seeds = stored.start_all();
        stored.assert_one_cluster(&mut seeds);
        stored.upgrade_and_restart(seeds);
    }
}

/// Returns the number of members that have left since the archive's view.
fn leaves_since(stored: &Stored, seed: &Seed) -> usize {
    let (ended, last) = (archive::json(seed.http, "/v1/ended"), stored.expected["view"]["epoch"].as_u64());
    ended
        .as_array()
        .unwrap()
        .iter()
        .filter(|end| end["epoch"].as_u64() > last && end["how"] == "left")
        .count()
}

/// Starts the first seed with the `second`, and the remaining one once those two serve a view. The cluster must then
/// have this `version`, and this number of `leaves` after the stored view.
///
/// The last seed of the archive was the leader, and only its log has the tail. If it is among the first two, it must win
/// the election and commit the tail. Otherwise it must drop it.
fn assert_tail_is_settled(name: &str, second: usize, version: Version, leaves: usize) {
    enter_new_network();
    let stored = Stored::unpack("64252871", name);
    let (first, second_seed) = (stored.start_in_place(0), stored.start_in_place(second));
    wait_until("a view", || {
        TcpStream::connect(first.http).is_ok() && archive::get(first.http, "/v1/view").0 == 200
    });
    let mut seeds = [first, second_seed, stored.start_in_place(3 - second)];
    stored.assert_one_cluster(&mut seeds);
    assert_version(&seeds, version);
    let seeds = stored.upgrade_and_restart(seeds);
    for seed in &seeds {
        assert_eq!(leaves_since(&stored, seed), leaves);
    }
    if leaves == 0 {
        stored.assert_work(&seeds);
    }
}

#[test]
fn archives_of_an_upgrade_have_unequal_logs() {
    let [lagging, follower, leader] = Stored::unpack("64252871", "missed-upgrade").logs();
    assert_eq!([lagging.1, follower.1, leader.1], [Version::FIFTH, Version::EIGHTH, Version::EIGHTH]);
    assert!(lagging.2 < follower.0 && follower.2 + 2 <= leader.2, "{lagging:?} {follower:?} {leader:?}");

    let [first, second, leader] = Stored::unpack("64252871", "uncommitted-upgrade").logs();
    assert_eq!([first.1, second.1, leader.1], [Version::FIFTH; 3]);
    assert!(first.0 != leader.0 && first.2.max(second.2) < leader.2, "{first:?} {second:?} {leader:?}");
}

#[test]
fn seed_that_missed_the_upgrade_follows_a_seed_without_the_tail() {
    assert_tail_is_settled("missed-upgrade", 1, Version::EIGHTH, 0);
}

#[test]
fn seed_that_missed_the_upgrade_follows_the_seed_with_the_tail() {
    assert_tail_is_settled("missed-upgrade", 2, Version::EIGHTH, 1);
}

#[test]
fn uncommitted_upgrade_is_dropped_if_another_seed_leads() {
    assert_tail_is_settled("uncommitted-upgrade", 1, Version::FIFTH, 0);
}

#[test]
fn uncommitted_upgrade_is_committed_if_its_seed_leads() {
    assert_tail_is_settled("uncommitted-upgrade", 2, Version::EIGHTH, 0);
}
