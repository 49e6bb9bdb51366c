//! Tries every credential on every command and route, also after a recovery and a restore.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::process::Stdio;

use clap::CommandFactory;
use coterie_cli::command::Cli;
use coterie_common::net::key_file::generate_key;
use coterie_local_cluster::free_base_port;

use super::{create_token, run_with_keys};
use crate::cluster::secure::key_of;
use crate::common::http::{get, http_address, json, member_count, send};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, backup, became_true, command, wait_until};
use crate::everything::{commands_below, documented_routes};
use Right::{
    Administer, BackUp, Broadcast, DrainOther, DrainTeam, HttpWrite, Join, PeerHttpRead, Read, SeedHttpRead,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Right {
    Read,
    Broadcast,
    Join,
    BackUp,
    DrainTeam,
    DrainOther,
    Administer,
    SeedHttpRead,
    PeerHttpRead,
    HttpWrite,
}

/// Each credential's file, with all that it allows. The seed's key is last, because its upgrade is permanent.
const CREDENTIALS: &[(&str, &[Right])] = &[
    ("none", &[]),
    ("unscoped.token", &[Read, Broadcast, Join]),
    ("team.token", &[Read, Broadcast, Join]),
    ("unnamed.token", &[Read]),
    ("reader.token", &[Read, SeedHttpRead]),
    ("backup.token", &[Read, SeedHttpRead, BackUp]),
    ("drain.token", &[Read, SeedHttpRead, DrainTeam, DrainOther]),
    ("team-drain.token", &[Read, SeedHttpRead, DrainTeam]),
    ("operator.token", &[Read, SeedHttpRead, BackUp, DrainTeam, DrainOther]),
    ("expired-unscoped.token", &[]),
    ("expired-reader.token", &[]),
    ("expired-operator.token", &[]),
    ("revoked-unscoped.token", &[]),
    ("revoked-reader.token", &[]),
    ("revoked-operator.token", &[]),
    // A removed seed has signed these. `seed-remove --keep-tokens` found only the first three recorded.
    ("kept-unscoped.token", &[Read, Broadcast, Join]),
    ("kept-reader.token", &[Read, SeedHttpRead]),
    ("kept-operator.token", &[Read, SeedHttpRead, BackUp, DrainTeam, DrainOther]),
    ("late-unscoped.token", &[]),
    ("late-operator.token", &[]),
    ("removed.key", &[]),
    ("revoked-by-name.token", &[]),
    ("foreign-unscoped.token", &[]),
    ("foreign-reader.token", &[]),
    ("foreign-operator.token", &[]),
    ("foreign.key", &[]),
    ("read.secret", &[SeedHttpRead, PeerHttpRead]),
    ("write.secret", &[SeedHttpRead, PeerHttpRead, HttpWrite]),
    ("second-seed.key", &[Read, Broadcast, DrainTeam, DrainOther]),
    ("seed.key", &[Read, Broadcast, BackUp, DrainTeam, DrainOther, Administer]),
];

/// Each command, its arguments, and its right. The text is the error of a request that is allowed but has no effect.
const COMMANDS: &[(&str, &str, Right, Option<&str>)] = &[
    ("members", "", Read, None),
    ("services", "", Read, None),
    ("elections", "", Read, None),
    ("shards", "", Read, None),
    ("status", "", Read, None),
    ("top", "", Read, None),
    ("tokens", "", Read, None),
    ("explain", "--since 1m", Read, None),
    ("watch", "--for 500ms", Read, None),
    ("reach", "", Read, Some("nodes")),
    ("rtt", "TEAM 127.0.0.1:1", Read, Some("is not a member;")),
    ("doctor", "", Read, Some(" answers")),
    ("seed-can-stop", "127.0.0.1:1", Read, Some("is not a seed of")),
    ("send", "hello", Broadcast, None),
    ("peer", "FREE --log-file peer.log -- sh wait.sh", Join, None),
    ("lead", "job --log-file none -- true", Join, None),
    ("backup save", "file", BackUp, None),
    ("backup save", "file --stale", BackUp, None),
    ("drain", "TEAM", DrainTeam, None),
    ("drain", "OTHER", DrainOther, None),
    ("drain", "--host HOST --undo", DrainOther, None),
    ("tag", "TEAM role=a", DrainTeam, None),
    ("tag", "OTHER role=a", DrainOther, None),
    ("seed-remove", "127.0.0.1:1", Administer, Some("is not a seed of")),
    ("seed-remove", "127.0.0.1:1 --keep-tokens", Administer, Some("is not a seed of")),
    ("seed-replace", "127.0.0.1:1", Administer, Some("is not a seed of")),
    ("seed-add", "127.0.0.1:1", Administer, Some("the new seed needs a key")),
    ("revoke", "--token unused.token", Administer, Some("1 more of the seeds")),
    ("revoke", "--name erin", Administer, Some("1 more of the seeds")),
    ("upgrade", "", Administer, None),
];

/// The commands that need no right in this cluster. `token` and `seed` read a key, and `named_tokens` gives them a token.
const LOCAL_COMMANDS: &str =
    "up, init, share, completions, man, keygen, token, seed, backup verify, backup restore";

const PUBLIC_ROUTES: &str = "GET /health, GET /ready, GET /metrics";

const READ_ROUTES: &str = "GET /v1/view, GET /v1/members, GET /v1/members/{address}, GET /v1/events, GET /v1/services, \
    GET /v1/services/{name}, GET /v1/prometheus/targets, GET /v1/elections, GET /v1/elections/{name}, \
    GET /v1/elections/{name}/waiting, \
    GET /v1/shard-groups, GET /v1/shard-groups/{name}, GET /v1/shard-groups/{name}/owners, GET /v1/deaths, \
    GET /v1/deaths/{incarnation}, GET /v1/ended, GET /v1/epochs, GET /v1/history, GET /v1/seeds, GET /v1/versions, \
    GET /v1/overlay, GET /v1/agreement, GET /v1/orders, GET /v1/messages, GET /v1/registrations, \
    GET /v1/registrations/{id}, GET /v1/problems";

const WRITE_ROUTES: &str = "POST /v1/broadcast, POST /v1/orders, POST /v1/leave, PUT /v1/drain, DELETE /v1/drain, \
    PATCH /v1/tags, POST /v1/elections/{name}/candidates, POST /v1/shard-groups/{name}/candidates, \
    POST /v1/candidates/{id}/renew, POST /v1/candidates/{id}/release, DELETE /v1/candidates/{id}, \
    PUT /v1/registrations/{id}, DELETE /v1/registrations/{id}, PUT /v1/registrations/{id}/health, \
    PUT /v1/registrations/{id}/drain, DELETE /v1/registrations/{id}/drain, POST /v1/attachments, \
    POST /v1/candidates/{id}/stop";

/// One layer guards every path of Consul's port, including an unknown one.
const CONSUL_READS: &str = "GET /v1/catalog/nodes, GET /v1/unknown";
const CONSUL_WRITES: &str = "PUT /v1/agent/service/register, PUT /v1/unknown";

/// The peers, after the two seeds.
const OTHER: usize = 2;
const TEAM: usize = 3;

struct Table {
    cluster: TestCluster,
    /// A directory without the seeds' keys.
    laptop: tempfile::TempDir,
    /// Whether a recovery or a restore has removed the second seed. One command then stands for all reads, and one
    /// route for each right.
    is_successor: bool,
    /// Whether one command and one route stand for each right.
    is_sample: bool,
}

impl Table {
    fn new(timeouts: &[&str]) -> Self {
        let laptop = tempfile::tempdir().unwrap();
        let at = laptop.path().display();
        fs::write(
            laptop.path().join("wait.sh"),
            "until grep -q JOINED peer.log; do sleep 0.05; done; rm peer.log",
        )
        .unwrap();
        let options = format!(
            "--lease 3s --http 0 --consul 0 --http-token {at}/write.secret --http-read-token {at}/read.secret"
        );
        for name in ["none", "read.secret", "write.secret"] {
            fs::write(laptop.path().join(name), name).unwrap();
        }
        let options: Vec<_> = options.split(' ').chain(timeouts.to_vec()).collect();
        let (mut cluster, foreign) =
            (TestCluster::form_secure_before_upgrade(2, &options), TestCluster::form_secure(1, 0));
        let copy = |from, name: &str| fs::copy(from, laptop.path().join(name)).unwrap();
        let create = |cluster: &TestCluster, name: &str, options: &str| {
            copy(create_token(cluster, name, options), &format!("{name}.token"));
        };
        let (removed, removed_key) = (format!("{}:1", cluster.ip), format!("{at}/removed.key"));
        let public = generate_key(removed_key.as_ref()).unwrap();
        let list = fs::read_to_string(cluster.path().join("config.csv")).unwrap();
        fs::write(laptop.path().join("three.csv"), format!("{list}{},1,{public}\n", cluster.ip)).unwrap();
        let sign_with_removed = |name: &str, options: &str| {
            let files = format!("--key-file {removed_key} --config {at}/three.csv --to {at}/{name}.token");
            run_with_keys(&cluster, &format!("token {files} {options}"))
        };
        run_with_keys(&cluster, &format!("seed-add {removed} --key {public}"));
        for (name, options) in [
            ("unscoped", "--reusable"),
            ("reader", "--read-only --name bob"),
            ("operator", "--backup --drain --name alice"),
        ] {
            create(&cluster, name, options);
            create(&cluster, &format!("expired-{name}"), &format!("{options} --for 1ms"));
            create(&foreign, &format!("foreign-{name}"), options);
            create(&cluster, &format!("revoked-{name}"), options);
            run_with_keys(&cluster, &format!("revoke --token revoked-{name}.token"));
            assert_eq!(sign_with_removed(&format!("kept-{name}"), options), "");
        }
        run_with_keys(&cluster, &format!("seed-remove {removed} --keep-tokens"));
        sign_with_removed("late-unscoped", "--reusable");
        sign_with_removed("late-operator", "--backup --drain --name alice");
        create(&cluster, "erin", "--read-only --name erin");
        create(&cluster, "revoked-by-name", "--drain --name frank");
        run_with_keys(&cluster, "revoke --name frank");
        create(&cluster, "team", "--reusable --name shop --election job --allow-tag *=*");
        create(&cluster, "unnamed", "--read-only");
        create(&cluster, "unused", "--read-only");
        create(&cluster, "backup", "--backup --name nightly");
        create(&cluster, "drain", "--drain --name carol");
        create(&cluster, "team-drain", "--drain --team shop --name dave");
        copy(cluster.path().join("config.csv"), "config.csv");
        copy(key_of(&cluster, 0), "seed.key");
        copy(key_of(&cluster, 1), "second-seed.key");
        copy(key_of(&foreign, 0), "foreign.key");
        // The cluster would pass this file to every peer.
        fs::remove_file(cluster.path().join("join.token")).unwrap();
        for token in ["unscoped", "team"] {
            let own = format!("--messages 0 --accept-tag-changes --token-file {at}/{token}.token");
            cluster.cluster.layout.peer_args =
                own.split(' ').chain(options.clone()).map(str::to_owned).collect();
            cluster.add_peer();
        }
        Table { cluster, laptop, is_successor: false, is_sample: false }
    }

    fn assert_is_complete(&self) {
        let commands =
            commands_below(&Cli::command()).into_iter().map(|it| it.split(" --").next().unwrap().to_owned());
        let required: BTreeSet<_> =
            commands.chain(documented_routes(http_address(&self.cluster, 0))).collect();
        let listed = [LOCAL_COMMANDS, PUBLIC_ROUTES, READ_ROUTES, WRITE_ROUTES]
            .into_iter()
            .flat_map(|it| it.split(", "));
        let rows = COMMANDS.iter().map(|row| row.0).chain(listed).map(str::to_owned).collect();
        let differing: Vec<_> = required.symmetric_difference(&rows).collect();
        assert!(differing.is_empty(), "each command and route needs a row: {differing:?}");
    }

    fn count_denials(&self) -> u64 {
        let count = |node| {
            let metrics = get(http_address(&self.cluster, node), "/metrics").2;
            metrics
                .lines()
                .find_map(|it| it.strip_prefix("coterie_access_denied_total ")?.parse::<u64>().ok())
                .unwrap()
        };
        [0, OTHER, TEAM].map(count).iter().sum()
    }

    fn check(&self) {
        for node in [0, OTHER, TEAM] {
            let at = http_address(&self.cluster, node);
            wait_until("the members", || get(at, "/ready").0 == 200 && member_count(at) == 2);
        }
        for &(file, rights) in CREDENTIALS {
            let rights = if self.is_successor && file == "second-seed.key" { &[] } else { rights };
            let before = self.count_denials();
            let refused = self.check_routes(file, rights);
            assert!(
                became_true(|| self.count_denials() >= before + refused),
                "{file}: a request is not counted"
            );
            if !file.ends_with("secret") {
                self.check_commands(file, rights);
            }
        }
    }

    fn check_commands(&self, file: &str, rights: &[Right]) {
        let (cluster, mut denials) = (&self.cluster, self.count_denials());
        let mut tried = BTreeSet::new();
        for (name, arguments, right, harmless) in COMMANDS {
            if !tried.insert(right) && (self.is_sample || self.is_successor && *right == Read) {
                continue;
            }
            let words = name.split(' ').chain(arguments.split_whitespace()).map(|word| match word {
                "TEAM" => cluster.address(TEAM).to_string(),
                "OTHER" => cluster.address(OTHER).to_string(),
                "HOST" => cluster.ip.to_string(),
                "FREE" => format!("{}:{}", cluster.ip, free_base_port(cluster.ip, 1).unwrap()),
                word => word.to_owned(),
            });
            let mut command = command();
            command.current_dir(self.laptop.path()).args(words).stdin(Stdio::null());
            command.env("COTERIE_SEED", cluster.address(0).to_string());
            if let Some((_, kind)) = file.split_once('.') {
                command.env(format!("COTERIE_{}_FILE", kind.to_uppercase()), file);
            }
            let output = tempfile::NamedTempFile::new().unwrap();
            let [stdout, stderr] = [(); 2].map(|()| output.as_file().try_clone().unwrap());
            let mut process = command.stdout(stdout).stderr(stderr).spawn().unwrap();
            let has_exited = became_true(|| process.try_wait().unwrap().is_some());
            let text = fs::read_to_string(output.path()).unwrap();
            assert!(has_exited, "{name} {arguments} with {file} has not exited: {text}");
            let is_allowed =
                process.wait().unwrap().success() || harmless.is_some_and(|it| text.contains(it));
            assert_eq!(is_allowed, rights.contains(right), "{name} {arguments} with {file}: {text}");
            // A joiner may get its refusal from the second seed.
            if !is_allowed && (*right != Join || self.is_successor) {
                let is_counted =
                    became_true(|| std::mem::replace(&mut denials, self.count_denials()) < denials);
                assert!(is_counted, "no node has counted {name} with {file}: {text}");
            }
        }
    }

    /// Returns the number of refused requests.
    fn check_routes(&self, file: &str, rights: &[Right]) -> u64 {
        let secret = fs::read_to_string(self.laptop.path().join(file)).unwrap();
        let mut refused = 0;
        for (node, read) in [(0, SeedHttpRead), (OTHER, PeerHttpRead)] {
            for (server, routes, right) in [
                ("http", PUBLIC_ROUTES, None),
                ("http", READ_ROUTES, Some(read)),
                ("http", WRITE_ROUTES, Some(HttpWrite)),
                ("consul", CONSUL_READS, Some(read)),
                ("consul", CONSUL_WRITES, Some(HttpWrite)),
            ] {
                let (at, is_allowed) =
                    (self.cluster.server_address(node, server), right.is_none_or(|it| rights.contains(&it)));
                // An allowed leave would stop the node.
                let routes = routes.split(", ").filter(|route| !is_allowed || *route != "POST /v1/leave");
                for route in routes.take(if self.is_successor || self.is_sample { 1 } else { usize::MAX }) {
                    let request = route.replace(['{', '}'], "");
                    let head = format!(
                        "{request} HTTP/1.1\r\nVia: proxy\r\nAuthorization: Bearer {}",
                        secret.trim()
                    );
                    let status = BufReader::new(send(at, &head, "")).lines().next().unwrap().unwrap();
                    assert_eq!(
                        !status.contains("403"),
                        is_allowed,
                        "{route} on node {node} with {file}: {status}"
                    );
                    // These two answer without the members' addresses.
                    let is_reduced = right.is_none() && route != "GET /health" && !rights.contains(&read);
                    refused += u64::from(!is_allowed || is_reduced);
                }
            }
        }
        refused
    }

    /// Waits until the peers follow the new cluster, and checks it.
    fn check_successor(&mut self, mark: usize) {
        self.cluster.wait_for("the new cluster", mark, &[OTHER, TEAM], |_, it| it.event == "CLUSTER_CHANGED");
        self.is_successor = true;
        let list = self.laptop.path().join("config.csv");
        let second = format!(",{},", self.cluster.address(1).port());
        let lines = fs::read_to_string(&list).unwrap();
        fs::write(
            &list,
            lines.split_inclusive('\n').filter(|line| !line.contains(&second)).collect::<String>(),
        )
        .unwrap();
        self.check();
    }
}

#[test]
fn each_credential_has_exactly_its_rights() {
    check_new_cluster(&Table { is_sample: true, ..Table::new(&LONG_TIMEOUTS) });
}

#[test]
fn every_credential_allows_exactly_its_actions() {
    check_new_cluster(&Table::new(&LONG_TIMEOUTS));
}

fn check_new_cluster(table: &Table) {
    table.assert_is_complete();
    table.check();
    let logs = format!(
        "{:?}{}",
        [0, 1, OTHER, TEAM].map(|node| table.cluster.whole_log(node)),
        table.cluster.stderr()
    );
    for (file, _) in &CREDENTIALS[1..] {
        assert!(
            !logs.contains(fs::read_to_string(table.laptop.path().join(file)).unwrap().trim()),
            "a log has {file}"
        );
    }
}

#[test]
fn credentials_keep_their_rights_after_a_recovery() {
    let mut table = Table::new(&[]);
    let cluster = &mut table.cluster;
    let id = json(http_address(cluster, 0), "/v1/seeds")["cluster"].as_str().unwrap().to_owned();
    let mark = cluster.mark();
    cluster.kill(1);
    cluster.kill(0);
    cluster.cluster.layout.seed_args.extend(["--force-new-cluster".to_owned(), id]);
    cluster.start(0);
    table.check_successor(mark);
}

#[test]
fn credentials_keep_their_rights_after_a_restore() {
    let mut table = Table::new(&[]);
    let (file, mark) = (backup::save(&table.cluster), table.cluster.mark());
    backup::lose_seeds(&mut table.cluster);
    backup::restore(&mut table.cluster, &file);
    table.check_successor(mark);
}
