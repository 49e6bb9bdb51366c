//! The three seeds of an archive start together, settle their logs through Raft, and raise their version.
//!
//! A store fixes the addresses of its seeds, so each test has a network namespace.

use std::fs::{self, File};
use std::io::Read;
use std::net::TcpStream;
use std::os::fd::AsFd;
use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::thread::Builder;

use coterie_common::Version;
use coterie_common::base::clock::wall;
use coterie_local_cluster::NodeProcess;
use serde_json::{Map, Value, json};

use super::archive::{self, Seed, Stored, extract, includes};
use crate::common::{became_true, command, manifest, wait_until};

/// With this lease the seeds keep the stored members, which do not run.
const LONG_LEASE: &str = "--lease=60s";

/// With this lease the seeds remove the stored members after about 10 s. Until then, a candidate blocks the upgrade.
const SHORT_LEASE: &str = "--lease=1s";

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
    /// Starts the seed at this position of the archive. It keeps the stored members.
    pub(super) fn start_in_place(&self, position: usize) -> Seed {
        self.start_with(position, LONG_LEASE)
    }

    fn start_with(&self, position: usize, lease: &str) -> Seed {
        let name = self.seeds()[position];
        self.start_at(name.parse().unwrap(), name, &["--failure-timeout=4s", lease])
    }

    pub(super) fn start_all(&self) -> [Seed; 3] {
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

    /// Checks that each stored token allows a read unless it was revoked.
    fn assert_tokens(&self) {
        if !self.directory.path().join("revoked.token").exists() {
            return;
        }
        // Beside this copy of the seed list, the command finds no seed's key.
        let (files, laptop) = (self.directory.path(), tempfile::tempdir().unwrap());
        fs::copy(files.join("config.csv"), laptop.path().join("config.csv")).unwrap();
        for (token, is_valid) in
            [("join.token", true), ("revoked.token", false), ("revoked-member.token", false)]
        {
            fs::copy(files.join(token), laptop.path().join("file")).unwrap();
            let output =
                command().args(["status", "--token-file=file"]).current_dir(laptop.path()).output().unwrap();
            let is_revoked = String::from_utf8_lossy(&output.stderr).contains("revoked");
            assert_eq!((output.status.success(), is_revoked), (is_valid, !is_valid), "{token}: {output:?}");
        }
    }

    /// Starts the seeds. Checks that they reach `version` with large views, and that they have the recorded state.
    pub(super) fn start_and_check(&self, version: Version) -> [Seed; 3] {
        let mut seeds = self.start_all();
        self.assert_one_cluster(&mut seeds);
        assert_raised(&seeds, version);
        self.assert_work(&seeds);
        self.assert_tokens();
        seeds
    }

    fn has_candidates(&self) -> bool {
        self.expected["features"]["/v1/elections"]["elections"].as_array().is_some_and(|it| !it.is_empty())
    }

    /// The stored candidates do not run, so no seed can give them a lease.
    fn assert_upgrade_is_refused(&self) {
        wait_until("the refusal that names a candidate", || {
            let output = self.run(&["upgrade"]);
            assert!(!output.status.success(), "{output:?}");
            String::from_utf8_lossy(&output.stderr).contains("and has no lease")
        });
    }

    fn upgrade(&self) {
        wait_until("the upgrade", || self.run(&["upgrade"]).status.success());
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

fn assert_raised(seeds: &[Seed; 3], version: Version) {
    let lines = [format!("\ncoterie_cluster_version {version}\n"), "\ncoterie_large_views 1\n".to_owned()];
    for seed in seeds {
        wait_until("the cluster version and large views", || {
            let metrics = archive::get(seed.http, "/metrics").2;
            lines.iter().all(|line| metrics.contains(line))
        });
    }
}

/// Returns the first event of this `kind` in a seed's history of the cluster.
pub(super) fn first_event(seed: &Seed, kind: &str) -> Value {
    let history = archive::json(seed.http, "/v1/history?cluster=true");
    let event = history["events"].as_array().unwrap().iter().find(|event| event["kind"] == kind);
    event.unwrap_or_else(|| panic!("no {kind} in {history}")).clone()
}

/// The release that has only `members.txt` in its archives. A seed translates its stores when it opens them.
pub(super) const FIRST_RELEASE: &str = "b7a2f8a";

/// Returns the release and the name of each archive of three seeds.
pub(super) fn archives() -> impl Iterator<Item = (&'static str, &'static str)> {
    let later = manifest::RELEASES.into_iter().flat_map(|release| [(release, "open"), (release, "secure")]);
    [(FIRST_RELEASE, "open"), (FIRST_RELEASE, "snapshot")].into_iter().chain(later)
}

/// Unpacks and checks each of `archives` in its own network. A few run at once, because most of the time is an election.
pub(super) fn check_each(
    archives: impl Iterator<Item = (&'static str, &'static str)> + Send,
    check: fn(&Stored),
) {
    let archives = Mutex::new(archives);
    let next = || archives.lock().unwrap().next();
    std::thread::scope(|threads| {
        for _ in 0..3 {
            threads.spawn(|| {
                while let Some((release, name)) = next() {
                    let run = move || {
                        enter_new_network();
                        let is_first = release == FIRST_RELEASE;
                        check(&if is_first {
                            unpack_first_release(name)
                        } else {
                            Stored::unpack(release, name)
                        });
                    };
                    // A panic prints the thread's name.
                    Builder::new().name(format!("{release}/{name}")).spawn(run).unwrap().join().unwrap();
                }
            });
        }
    });
}

/// The seeds are killed after both entries of the raise, and again after `coterie upgrade` if no stored candidate blocks it.
#[test]
fn three_released_stores_raise_their_cluster_and_upgrade() {
    check_each(archives(), |stored| {
        drop(stored.start_and_check(Version::OLDEST));
        let seeds = stored.start_and_check(Version::OLDEST);
        if stored.has_candidates() {
            return stored.assert_upgrade_is_refused();
        }
        stored.upgrade();
        drop(seeds);
        stored.start_and_check(Version::LATEST);
    });
}

#[test]
fn three_released_stores_upgrade_after_the_removal_of_their_candidates() {
    check_each(archives(), |stored| {
        if !stored.has_candidates() {
            return;
        }
        let mut seeds = [0, 1, 2].map(|position| stored.start_with(position, SHORT_LEASE));
        stored.assert_one_cluster(&mut seeds);
        stored.upgrade();
        drop(seeds);
        let mut seeds = stored.start_all();
        stored.assert_one_cluster(&mut seeds);
        assert_raised(&seeds, Version::LATEST);
        stored.assert_tokens();
    });
}

/// Unpacks an archive of the first release, which has `members.txt` in place of `expected.json`.
fn unpack_first_release(name: &str) -> Stored {
    let directory = extract(FIRST_RELEASE, name);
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
/// have this number of `leaves` after the stored view. It has the archive's entry for version 8 if it `keeps_upgrade`.
///
/// The last seed of the archive was the leader, and only its log has the tail. If it is among the first two, it must win
/// the election and commit the tail. Otherwise it must drop it.
fn assert_tail_is_settled(name: &str, second: usize, keeps_upgrade: bool, leaves: usize) {
    enter_new_network();
    for version in [Version::OLDEST, Version::LATEST] {
        settle_tail_and_restart(name, second, keeps_upgrade, leaves, version);
    }
}

/// Restarts the settled cluster at `version`. It keeps its stored work only without the upgrade, which that work blocks.
fn settle_tail_and_restart(name: &str, second: usize, keeps_upgrade: bool, leaves: usize, version: Version) {
    let keeps_work = version == Version::OLDEST;
    let lease = if keeps_work { LONG_LEASE } else { SHORT_LEASE };
    let stored = Stored::unpack("64252871", name);
    let started = wall().to_string();
    let (first, second_seed) = (stored.start_with(0, lease), stored.start_with(second, lease));
    wait_until("a view", || {
        TcpStream::connect(first.http).is_ok() && archive::get(first.http, "/v1/view").0 == 200
    });
    let mut seeds = [first, second_seed, stored.start_with(3 - second, lease)];
    stored.assert_one_cluster(&mut seeds);
    assert_raised(&seeds, Version::OLDEST);
    let upgrade = first_event(&seeds[0], "cluster_upgraded");
    assert_eq!(upgrade["at"].as_str().unwrap() < started.as_str(), keeps_upgrade, "{upgrade}");
    if keeps_work {
        stored.assert_upgrade_is_refused();
    } else {
        stored.upgrade();
    }
    drop(seeds);
    let mut seeds = stored.start_all();
    stored.assert_one_cluster(&mut seeds);
    assert_raised(&seeds, version);
    for seed in &seeds {
        assert_eq!(leaves_since(&stored, seed), leaves);
    }
    if keeps_work && leaves == 0 {
        stored.assert_work(&seeds);
    }
}

#[test]
fn archives_of_an_upgrade_have_unequal_logs() {
    let [lagging, follower, leader] = Stored::unpack("64252871", "missed-upgrade").logs();
    assert_eq!([lagging.1, follower.1, leader.1], [Version(5), Version::EIGHTH, Version::EIGHTH]);
    assert!(lagging.2 < follower.0 && follower.2 + 2 <= leader.2, "{lagging:?} {follower:?} {leader:?}");

    let [first, second, leader] = Stored::unpack("64252871", "uncommitted-upgrade").logs();
    assert_eq!([first.1, second.1, leader.1], [Version(5); 3]);
    assert!(first.0 != leader.0 && first.2.max(second.2) < leader.2, "{first:?} {second:?} {leader:?}");
}

#[test]
fn seed_that_missed_the_upgrade_follows_a_seed_without_the_tail() {
    assert_tail_is_settled("missed-upgrade", 1, true, 0);
}

#[test]
fn seed_that_missed_the_upgrade_follows_the_seed_with_the_tail() {
    assert_tail_is_settled("missed-upgrade", 2, true, 1);
}

#[test]
fn uncommitted_upgrade_is_dropped_if_another_seed_leads() {
    assert_tail_is_settled("uncommitted-upgrade", 1, false, 0);
}

#[test]
fn uncommitted_upgrade_is_committed_if_its_seed_leads() {
    assert_tail_is_settled("uncommitted-upgrade", 2, true, 0);
}
