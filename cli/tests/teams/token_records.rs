//! Tokens that do not fail by surprise: their records, the removal of their signer, and the effects of a revocation.

use std::fs;
use std::path::Path;

use coterie_common::net::key_file::read_key;
use coterie_common::net::token_file::read_token;

use super::named_tokens::wait_for_event;
use super::read_only::run_with;
use super::{create_token, run_with_keys};
use crate::cluster::secure::key_of;
use crate::common::http::{get, http_address};
use crate::common::{ClusterLogs, LONG_TIMEOUTS, TestCluster, command, wait_until};

/// Runs `coterie` in `directory`, and returns its exit code, its stdout and its stderr.
fn run_in(directory: &Path, line: &str) -> (i32, String, String) {
    let output = command().current_dir(directory).args(line.split(' ')).output().unwrap();
    let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    (output.status.code().unwrap(), stdout, stderr)
}

fn id_of(file: &Path) -> String {
    read_token(file).unwrap().id().to_string()
}

/// Waits until the line of `coterie tokens` for the token in `file` has `part`.
fn wait_for_listing(cluster: &TestCluster, file: &Path, part: &str) {
    let id = id_of(file);
    wait_until(&format!("{part:?} for token {id}"), || {
        run_with_keys(cluster, "tokens").lines().any(|line| line.starts_with(&id) && line.contains(part))
    });
}

#[test]
fn new_token_is_recorded_but_not_in_use() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    let kinds = ["--uses 3", "--read-only", "--drain --name alice", "--service web"];
    let files = kinds.map(|options| {
        let name = format!("{}.token", &options[2..6]);
        assert_eq!(
            run_in(cluster.path(), &format!("token --to {name} {options}")),
            (0, String::new(), String::new())
        );
        cluster.path().join(name)
    });
    cluster.stop(0);
    let (status, token, notice) = run_in(cluster.path(), "token");
    assert!(status == 0 && token.lines().count() == 1 && notice.is_empty(), "{notice}");
    let (status, _, notice) = run_in(cluster.path(), "token --to offline.token");
    assert!(status == 0 && notice.contains("no seed of a running cluster is reachable"), "{notice}");
    cluster.start(0);
    wait_until("the seed", || run_in(cluster.path(), "status --require-leader").0 == 0);
    for (file, rights) in files.iter().zip(["unscoped", "read-only", "operator", "scoped"]) {
        wait_for_listing(&cluster, file, rights);
    }
    // These tokens expire within an hour, which matters only once they are in use.
    assert!(!run_in(cluster.path(), "doctor").1.contains("expires"));
}

#[test]
fn token_is_not_sent_to_another_cluster() {
    let (cluster, other) = (TestCluster::form_secure(1, 0), TestCluster::form_secure(1, 0));
    let key = cluster.path().join("foreign.key");
    fs::copy(key_of(&other, 0), key).unwrap();
    for (option, cause) in
        [("", "no seed list with this key"), (" --config config.csv", "does not list this key")]
    {
        let (status, _, notice) =
            run_in(cluster.path(), &format!("token --to new.token --key-file foreign.key{option}"));
        assert!(status == 0 && notice.contains(cause), "{notice}");
    }
    assert!(cluster.whole_log(0).iter().all(|it| it.event != "ACCESS_DENIED"));

    let own = format!("{}@{}", read_key(&key_of(&other, 0)).unwrap().secret.public(), other.address(0));
    let mut with_seeds = command();
    with_seeds.current_dir(cluster.path()).env("COTERIE_SEEDS", own);
    assert!(
        with_seeds
            .args(["token", "--key-file", "foreign.key", "--to", "new.token"])
            .status()
            .unwrap()
            .success()
    );
    wait_for_listing(&other, &cluster.path().join("new.token"), "valid");
}

#[test]
fn tokens_of_a_lost_seed_can_be_kept() {
    let mut cluster = TestCluster::form_secure_with(3, 0, &["--http", "0"]);
    let (lost, join_token) = (cluster.address(0), cluster.path().join("join.token"));
    let alice = create_token(&cluster, "alice", "--drain --name alice --for 90days");
    create_token(&cluster, "join", "--reusable --for 90days");
    cluster.kill(0);
    let remove = |line: &str| {
        let mut printed = String::new();
        wait_until(line, || {
            let (status, _, stderr) = run_in(cluster.path(), line);
            printed = stderr;
            status == 0
        });
        printed
    };
    let printed = remove(&format!("seed-remove {lost}"));
    assert!(printed.contains(&format!("invalidates token {} (alice)", id_of(&alice))), "{printed}");
    assert!(printed.contains("--keep-tokens keeps them valid;"), "{printed}");
    wait_for_listing(&cluster, &alice, "no-signer");
    wait_until("the end of the token", || !run_with(&cluster, &alice, "members").0);

    let remedy = printed.lines().find(|line| line.contains("valid again")).unwrap();
    let steps: Vec<_> = remedy.split('`').filter_map(|it| it.strip_prefix("coterie ")).collect();
    remove(steps[0]);
    let printed = remove(steps[1]);
    assert!(printed.contains(&format!("kept token {} (alice)", id_of(&alice))), "{printed}");
    assert!(!printed.contains("could not"), "{printed}");
    wait_for_listing(&cluster, &alice, "valid");
    assert!(run_with(&cluster, &alice, "members").0);
    cluster.add_peer();
    wait_for_listing(&cluster, &join_token, "removed, token kept");
    let series = format!("coterie_token_signer_valid{{id=\"{}\"", id_of(&join_token));
    wait_until("the metric", || {
        let metrics = get(http_address(&cluster, 1), "/metrics").2;
        metrics.lines().any(|line| line.starts_with(&series) && line.ends_with(" 1"))
    });
    assert!(!run_in(cluster.path(), "doctor").1.contains("no seed has"));

    let renewal =
        format!("token --key-file {} --drain --name alice --to alice.token", key_of(&cluster, 0).display());
    let (status, _, error) = run_in(cluster.path(), &renewal);
    assert!(status == 1 && error.contains("no seed of the cluster has this key"), "{error}");
    assert!(run_with(&cluster, &alice, "members").0, "the file has kept its token");
    let late = create_token(&cluster, "late", "--drain --name alice --for 90days");
    assert!(run_with(&cluster, &late, "members").1.contains("not signed by a seed"));
    run_with_keys(&cluster, "revoke --name alice");
    wait_until("the revocation", || !run_with(&cluster, &alice, "members").0);
}

#[test]
fn revocation_names_the_members_that_cannot_restart() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    create_token(&cluster, "join", "--reusable --for 90days");
    let (bad, good) = (cluster.add_peer(), cluster.add_peer());
    let shared = id_of(&create_token(&cluster, "join", "--reusable --for 90days"));
    cluster.wait_for_all("TOKEN_RENEWED", &[bad, good]);
    cluster.stop(bad);
    cluster.start(bad);
    wait_for_listing(&cluster, &cluster.path().join("join.token"), "any   1 ");
    let warning =
        format!("which have renewed to it, cannot rejoin after a restart: {}. ", cluster.address(good));

    let (status, _, notice) = run_in(cluster.path(), &format!("revoke {}", cluster.address(bad)));
    assert!(status == 0 && notice.contains(&warning) && notice.contains(&shared), "{notice}");
    cluster.kill(bad);
    assert!(run_in(cluster.path(), "doctor").1.contains(&warning));

    create_token(&cluster, "join", "--reusable --for 90days");
    wait_until("the end of the warning", || !run_in(cluster.path(), "doctor").1.contains(&warning));
}

#[test]
fn one_command_ends_all_tokens_of_a_person() {
    let cluster = TestCluster::form_secure_with(3, 0, &LONG_TIMEOUTS);
    let own = [("one", "--drain"), ("two", "--read-only")]
        .map(|(file, rights)| create_token(&cluster, file, &format!("{rights} --name alice")));
    let others = [("bob", "--drain --name bob"), ("team", "--scoped --name alice")]
        .map(|(file, options)| create_token(&cluster, file, options));
    let with_key_of = |seed: usize| {
        let (host, key) = (tempfile::tempdir().unwrap(), key_of(&cluster, seed));
        fs::copy(cluster.path().join("config.csv"), host.path().join("config.csv")).unwrap();
        fs::copy(&key, host.path().join(key.file_name().unwrap())).unwrap();
        run_in(host.path(), "revoke --name alice")
    };
    let (status, _, error) = with_key_of(2);
    assert!(status == 1 && error.lines().count() == 1 && error.contains("1 more of the seeds"), "{error}");
    assert!(run_with(&cluster, &own[0], "members").0);
    let (status, printed, error) = with_key_of(1);
    assert!(
        status == 0 && error.is_empty() && printed.matches("revoked token").count() == 2,
        "{printed}{error}"
    );
    assert!(
        cluster
            .seeds()
            .iter()
            .all(|seed| cluster.whole_log(*seed).iter().all(|it| it.event != "ACCESS_DENIED"))
    );
    for file in &own {
        wait_until("the revocation", || !run_with(&cluster, file, "members").0);
    }
    assert!(others.iter().all(|file| run_with(&cluster, file, "members").0));
    assert_eq!(with_key_of(0).0, 0, "the command can be repeated");
    assert_eq!(run_in(cluster.path(), "revoke --name nobody").0, 1);
    create_token(&cluster, "shop", "--scoped --name shop");
    assert!(run_in(cluster.path(), "revoke --name shop").2.contains("--token-id"));
}

#[test]
fn token_beside_a_key_is_checked_and_names_the_operator() {
    let mut cluster = TestCluster::form_secure_with(1, 0, &LONG_TIMEOUTS);
    let peer = cluster.add_peer();
    let drain = format!("drain {} --token-file carol.token", cluster.address(peer));
    create_token(&cluster, "carol", "--read-only --name carol");
    let doctor = || run_in(cluster.path(), "doctor --token-file carol.token");
    assert!(doctor().1.contains("ok    the seeds accept the token in carol.token"));
    run_with_keys(&cluster, &drain);
    wait_for_event(&cluster, &["started its drain", "carol"]);

    run_with_keys(&cluster, "revoke --name carol");
    let (status, printed, _) = doctor();
    let is_reported = |line: &str| line.starts_with("FAIL  carol.token") && line.contains("revoked");
    assert!(status == 1 && printed.lines().any(is_reported), "{printed}");
    assert!(run_with_keys(&cluster, &format!("{drain} --undo")).contains("will not name the token's holder"));
}
