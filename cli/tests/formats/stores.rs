//! The current program opens data directories and backups that the releases wrote, without losing data.
//!
//! A seed keeps its stored address as its name and listens on a free port, so seeds cannot reach each other here.
//! `cli/tests/stores` starts them at their stored addresses.

use std::process::Stdio;
use std::time::Duration;

use coterie_common::net::ports;
use coterie_common::{Address, Version};
use coterie_local_cluster::NodeProcess;
use serde_json::Value;

use super::archive::{Seed, Stored, get, includes, json};
use crate::common::{DEADLINE, command, manifest, unique_ip, wait_until};

impl Stored {
    /// Unpacks the archive of each cluster version from 2 on, as each release wrote it.
    fn of_each_version() -> impl Iterator<Item = Self> {
        let releases = [
            ("5f91e979", 2..=4),
            ("fcc609fa", 2..=5),
            ("f8074e71", 2..=6),
            ("e5bb60ff", 2..=7),
            ("64252871", 2..=8),
        ];
        releases.into_iter().flat_map(|(release, versions)| {
            versions.map(move |version| {
                let stored = Stored::unpack(release, &format!("version-{version}"));
                assert_eq!(stored.expected["cluster_version"], version);
                stored
            })
        })
    }

    fn assert_prints(&self, arguments: &[&str], expected: &Value) {
        let output = self.run(arguments);
        let found = serde_json::from_slice(&output.stdout).unwrap_or_default();
        assert!(includes(&found, expected), "{arguments:?} gives {output:?}, and gave {expected}");
    }

    /// Starts a seed on a free port.
    fn start(&self, name: &str, arguments: &[&str]) -> Seed {
        self.start_at(ports::free(unique_ip(), 1).unwrap()[0], name, arguments)
    }

    /// Starts each of three seeds alone with `--force-new-cluster`, and checks what it has stored.
    fn recover_each_seed(&mut self) -> Vec<Seed> {
        // That option drops the former seeds, so the evidence names them by number, as it did in ca2e877.
        for answer in self.expected["history"].as_object_mut().unwrap().values_mut() {
            for finding in answer.get_mut("seeds").and_then(Value::as_array_mut).into_iter().flatten() {
                finding.as_object_mut().unwrap().remove("seed");
            }
        }
        let force = format!("--force-new-cluster={}", self.expected["cluster"].as_str().unwrap());
        let mut seeds: Vec<Seed> = self.seeds().iter().map(|name| self.start(name, &[&force])).collect();
        assert_eq!(seeds.len(), 3);
        seeds.iter_mut().for_each(|seed| self.assert_history(seed));
        seeds
    }

    /// Starts the only voter, and checks its whole state: also the services and the leaders.
    fn start_only_voter(&self) -> Seed {
        // With this timeout the seed keeps the stored members, although they do not run.
        let mut seed = self.start(self.seeds()[0], &["--failure-timeout", "60s"]);
        self.assert_history(&mut seed);
        let answer = json(seed.http, "/v1/seeds");
        assert_eq!(answer["cluster"], self.expected["cluster"]);
        let seeds = answer["seeds"].as_array().unwrap().iter().map(|seed| seed["seed"].as_str().unwrap());
        assert_eq!(seeds.collect::<Vec<_>>(), self.seeds());
        let view = json(seed.http, "/v1/view");
        assert!(includes(&view, &self.expected["view"]), "{view}");
        for (path, expected) in self.expected["features"].as_object().into_iter().flatten() {
            wait_until(path, || get(seed.http, path).0 == 200);
            let found = json(seed.http, path);
            assert!(includes(&found, expected), "{path} is {found}, and was {expected}");
        }
        Self::assert_raised(&seed);
        seed
    }

    /// Checks that the seed has raised the version and the limits.
    fn assert_raised(seed: &Seed) {
        let version = Version::OLDEST;
        let mut metrics = String::new();
        wait_until("the seed's metrics", || {
            metrics = get(seed.http, "/metrics").2;
            metrics.contains("\ncoterie_cluster_version ")
        });
        assert!(metrics.contains(&format!("\ncoterie_cluster_version {version}\n")), "{metrics}");
        assert!(metrics.contains("\ncoterie_large_views 1\n"), "{metrics}");
    }

    /// Checks that the revoked tokens stay revoked, and that the others admit a peer.
    fn assert_tokens(&self, seed: &mut Seed) {
        for token in ["revoked.token", "revoked-member.token"] {
            self.assert_revoked(seed, token);
        }
        let is_stored = |token: &&str| self.directory.path().join(token).exists();
        for token in ["join.token"].into_iter().chain(Some("reusable.token").filter(is_stored)) {
            self.assert_admits(seed, token);
        }
        if self.expected.get("inspected").is_some() {
            self.assert_restricted_tokens(seed);
        }
        if is_stored(&"alice.token") {
            self.assert_operator_tokens(seed);
        }
    }

    fn assert_admits(&self, seed: &mut Seed, token: &str) {
        let (_peer, address, _) = self.join(seed, token, &[]);
        wait_until(&format!("a join with {token}"), || {
            let events = seed.log.events();
            events.iter().any(|event| event.event == "REGISTERED" && event.get("peer") == address.to_string())
        });
    }

    /// Checks that only the valid token with `--backup` can save a backup.
    fn assert_operator_tokens(&self, seed: &Seed) {
        // Beside this copy of the seed list, the command finds no seed's key.
        let laptop = tempfile::tempdir().unwrap();
        let list = self.directory.path().join(self.write_seed_list(seed));
        std::fs::copy(list, laptop.path().join("config.csv")).unwrap();
        for (name, is_allowed) in [("alice", true), ("bob", false), ("revoked-operator", false)] {
            let mut save = command();
            save.args(["backup", "save", name]).current_dir(laptop.path());
            let token = self.directory.path().join(format!("{name}.token"));
            let output = save.arg("--token-file").arg(token).output().unwrap();
            assert_eq!(output.status.success(), is_allowed, "{name}: {output:?}");
        }
    }

    fn assert_revoked(&self, seed: &Seed, token: &str) {
        let (mut rejected, _, stderr) = self.join(seed, token, &[]);
        assert_eq!(rejected.wait_or_kill(DEADLINE), Some(1), "{token} must stay revoked");
        let reason = std::fs::read_to_string(stderr).unwrap();
        assert!(reason.replace(token, "").contains("revoked"), "{reason}");
    }

    /// Checks that the scoped and the read-only tokens allow what they allowed, and no more.
    fn assert_restricted_tokens(&self, seed: &Seed) {
        for (token, expected) in self.expected["inspected"].as_object().unwrap() {
            self.assert_prints(&["token", "--inspect", token, "--json"], expected);
        }
        self.assert_revoked(seed, "revoked-scoped.token");
        for (token, option, cause) in [
            ("scoped.token", "--tag=role=web", "does not allow"),
            ("read-only.token", "--messages=0", "read"),
        ] {
            let (mut rejected, _, stderr) = self.join(seed, token, &[option]);
            assert!(rejected.wait_or_kill(DEADLINE).is_some_and(|code| code != 0), "{token} {option}");
            let reason = std::fs::read_to_string(stderr).unwrap();
            assert!(reason.replace(token, "").contains(cause), "{reason}");
        }
        let list = self.write_seed_list(seed);
        let _member = self.join(seed, "scoped.token", &["--tag=role=db-1", "--service=web-b:80"]);
        let read = |token| {
            self.run(&["services", "web-b", "--format=json", "--config", list, "--token-file", token])
        };
        wait_until("a view", || get(seed.http, "/v1/view").0 == 200);
        wait_until("a read of the scoped member's fixed tag", || {
            String::from_utf8_lossy(&read("read-only.token").stdout)
                .replace(' ', "")
                .contains(r#""team":"a""#)
        });
        assert!(!read("revoked-read-only.token").status.success());
    }

    /// Writes a seed list with the seed's present address, and returns its name.
    fn write_seed_list(&self, seed: &Seed) -> &'static str {
        let list = std::fs::read_to_string(self.directory.path().join("config.csv")).unwrap();
        let key = list.trim_end().rsplit(',').next().unwrap();
        let moved = format!("{},{},{key}", seed.address.ip(), seed.address.port());
        std::fs::write(self.directory.path().join("moved.csv"), moved).unwrap();
        "moved.csv"
    }

    /// Starts a peer with a stored token, and returns it with its address and the path of its stderr.
    fn join(&self, seed: &Seed, token: &str, options: &[&str]) -> (NodeProcess, Address, std::path::PathBuf) {
        let list = self.write_seed_list(seed);
        let address = ports::free(unique_ip(), 1).unwrap()[0];
        let stderr = self.directory.path().join(format!("{token}.stderr"));
        let mut command = command();
        command.args(["peer", &address.to_string(), "--config", list, "--token-file", token]).args(options);
        command.current_dir(self.directory.path()).stdin(Stdio::null()).stdout(Stdio::null());
        command.stderr(std::fs::File::create(&stderr).unwrap());
        (NodeProcess::spawn(&mut command).unwrap(), address, stderr)
    }
}

/// Checks each item on its own thread, because a recovered or restored seed first waits for several seconds.
fn in_parallel<T: Send>(items: impl IntoIterator<Item = T>, check: fn(T)) {
    std::thread::scope(|threads| {
        for item in items {
            threads.spawn(move || check(item));
        }
    });
}

#[test]
fn released_insecure_store_loads_completely() {
    in_parallel(manifest::RELEASES, |release| {
        Stored::unpack(release, "open").recover_each_seed();
    });
}

#[test]
fn released_store_keeps_leases_and_revocations() {
    in_parallel(manifest::RELEASES, |release| {
        let mut stored = Stored::unpack(release, "secure");
        // The last seed signed all three tokens.
        let mut seed = stored.recover_each_seed().pop().unwrap();
        stored.assert_tokens(&mut seed);
        // No answer shows the stored lease, which the seeds wait out after a restart.
        drop(seed);
        let registry = stored.store_of(stored.seeds()[2]).snapshot().unwrap().unwrap();
        assert_eq!(registry.lease(), Duration::from_millis(500));
        assert_eq!((registry.version(), registry.has_large_views()), (Version::OLDEST, true));
    });
}

#[test]
fn released_store_keeps_snapshot_and_seed_changes() {
    for release in manifest::RELEASES {
        let stored = Stored::unpack(release, "snapshot");
        let epoch = stored.expected["view"]["epoch"].as_u64();
        assert!(epoch > Some(5_000), "a seed takes a snapshot after 5,000 entries");
        // Of four seeds only one is left, so it starts like any other seed.
        stored.start_only_voter();
    }
}

#[test]
fn released_stores_keep_their_services_and_leaders() {
    for stored in Stored::of_each_version() {
        let mut seed = stored.start_only_voter();
        if let Some(mut expected) = stored.expected.get("tokens").cloned() {
            // The command finds the signer's name by the seed's stored address, and the seed listens on another.
            expected["tokens"][0].as_object_mut().unwrap().remove("signer");
            let key = format!("seed_{}.key", stored.seeds()[0].replace(':', "_"));
            let list = stored.write_seed_list(&seed);
            stored.assert_prints(&["tokens", "--json", "--config", list, "--key-file", &key], &expected);
        }
        if let Some(expected) = stored.expected.get("members") {
            let list = stored.write_seed_list(&seed);
            stored.assert_prints(
                &["members", "--format=json", "--config", list, "--token-file", "alice.token"],
                expected,
            );
        }
        stored.assert_tokens(&mut seed);
    }
}

#[test]
fn released_store_keeps_the_tokens_of_removed_seeds() {
    let stored = Stored::unpack("64252871", "kept-tokens");
    let mut seed = stored.start_only_voter();
    let tokens = stored.expected["kept_tokens"].as_array().unwrap();
    assert_eq!(tokens.len(), 3);
    tokens.iter().for_each(|token| stored.assert_admits(&mut seed, token.as_str().unwrap()));
}

#[test]
fn released_store_keeps_each_kind_of_event() {
    let histories = ["f8074e71", "e5bb60ff", "64252871"].map(|release| (release, "history"));
    let outages = ["e5bb60ff", "64252871"].map(|release| (release, "outages"));
    for (release, name) in histories.into_iter().chain(outages) {
        let stored = Stored::unpack(release, name);
        assert!(stored.expected["events"]["events"][0].is_object());
        let mut seed = stored.start(stored.seeds()[0], &[]);
        seed.wait_for_leader();
        stored.assert_events(&seed);
    }
}

#[test]
fn released_backups_restore_raised_and_with_their_tokens() {
    // Each archive runs a seed and several peers, so all at once would overload two cores.
    for batch in Stored::of_each_version().collect::<Vec<_>>().chunks(6) {
        in_parallel(batch, assert_backup_restores);
    }
}

fn assert_backup_restores(stored: &Stored) {
    let (directory, name) = (stored.directory.path(), stored.seeds()[0]);
    std::fs::remove_dir_all(directory.join("data")).unwrap();
    for arguments in [&["verify", "cluster.backup"][..], &["restore", "cluster.backup", "--address", name]] {
        let output = command().arg("backup").args(arguments).current_dir(directory).output().unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    let written = stored.store_of(name).snapshot().unwrap().unwrap();
    assert_eq!((written.version(), written.has_large_views()), (Version::OLDEST, true));
    let mut seed = stored.start(name, &[]);
    seed.wait_for_leader();
    stored.assert_tokens(&mut seed);
    Stored::assert_raised(&seed);
    wait_until("a view", || get(seed.http, "/v1/view").0 == 200);
    let (view, former) = (json(seed.http, "/v1/view"), &stored.expected["view"]);
    assert_ne!(view["cluster_id"], former["cluster_id"]);
    assert!(view["epoch"].as_u64() > former["epoch"].as_u64(), "{view}");
    stored.assert_events(&seed);
}
