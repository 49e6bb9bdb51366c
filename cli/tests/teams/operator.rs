//! What operators see of a cluster's tokens: `tokens`, `doctor`, `revoke`, `seed-remove`, a restore, and the metrics.

use std::fs;

use coterie_common::Token;
use coterie_common::net::token_file::read_token;
use serde_json::{Value, json};

use crate::cluster::secure::key_of;
use crate::common::http::{get, http_address};
use crate::common::{TestCluster, command, wait_until};

/// Runs `coterie` in the cluster's directory. Returns its exit code, stdout and stderr.
fn coterie(cluster: &TestCluster, line: &str) -> (Option<i32>, String, String) {
    let output = command().current_dir(cluster.path()).args(line.split(' ')).output().unwrap();
    (
        output.status.code(),
        String::from_utf8(output.stdout).unwrap(),
        String::from_utf8(output.stderr).unwrap(),
    )
}

#[track_caller]
fn stdout(cluster: &TestCluster, line: &str) -> String {
    let (code, stdout, stderr) = coterie(cluster, line);
    assert_eq!(code, Some(0), "{line}: {stderr}");
    stdout
}

#[track_caller]
fn assert_fails(cluster: &TestCluster, line: &str, code: i32, cause: &str) {
    let (exited, _, stderr) = coterie(cluster, line);
    assert!(exited == Some(code) && stderr.contains(cause), "{line}: {exited:?}: {stderr}");
}

/// Creates a token with the key of the seed `signer`, and waits until every seed lists a new peer as its member.
fn join_with(cluster: &mut TestCluster, signer: usize, options: &str) -> Token {
    let key = key_of(cluster, signer);
    // Each peer has its own file, because a running peer would renew its token from a shared one.
    let file = cluster.path().join(format!("{}.token", cluster.peers().len()));
    stdout(cluster, &format!("token --key-file {} --to {} {options}", key.display(), file.display()));
    let _ = fs::remove_file(cluster.path().join("join.token"));
    let shared_args = cluster.cluster.layout.peer_args.clone();
    cluster.cluster.layout.peer_args.push(format!("--token-file={}", file.display()));
    let peer = cluster.add_peer();
    cluster.cluster.layout.peer_args = shared_args;
    let address = format!("\"{}\"", cluster.address(peer));
    for seed in cluster.seeds() {
        let list = format!("tokens --json --seed {}", cluster.address(seed));
        wait_until("the member in the list", || coterie(cluster, &list).1.contains(&address));
    }
    read_token(&file).unwrap()
}

fn listed(cluster: &TestCluster, token: &Token) -> Value {
    let list: Value =
        serde_json::from_str(&stdout(cluster, &format!("tokens {} --json", token.id()))).unwrap();
    list["tokens"][0].clone()
}

/// Returns the warnings of `doctor` about tokens, each up to its remedy.
fn warnings(cluster: &TestCluster) -> Vec<String> {
    let printed = coterie(cluster, "doctor").1;
    let warnings = printed.lines().filter_map(|line| line.strip_prefix("WARN  token "));
    warnings.map(|line| line.split(". ").next().unwrap().to_owned()).collect()
}

#[test]
fn operator_sees_tokens_from_first_use_to_the_loss_of_their_signer() {
    let mut cluster = TestCluster::form_secure_with(3, 0, &["--http", "0"]);
    let [first, last] = [0, 2].map(|seed| cluster.address(seed));
    let single = join_with(&mut cluster, 0, "--for 5h");
    assert_eq!(warnings(&cluster), [""; 0]);
    let team = "--name team-a --service web* --tag team=a --reusable";
    let old = join_with(&mut cluster, 0, &format!("{team} --quota members=1 --for 3d"));
    let (single_id, old_id) = (single.id(), old.id());

    let table = stdout(&cluster, "tokens");
    assert_eq!(
        table,
        format!(
            "ID                NAME    RIGHTS    STATE    EXPIRES  USES  MEMBERS  SIGNER
{single_id}  -       unscoped  used-up  in 5h    1/1   1        {first}
{old_id}  team-a  scoped    valid    in 3d    any   1        {first}
  scope: services web*; fixed tags team=a
  usage: members=1/1 tag-bytes={}/65536
",
            coterie_common::tag_bytes(&old.scope().unwrap().fixed_tags)
        )
    );
    let details = stdout(&cluster, "tokens team-a");
    assert!(details.ends_with(&format!("\nmembers       {}\n", cluster.address(4))), "{details}");
    assert_eq!(listed(&cluster, &old)["quotas"]["members"], json!({"limit": 1, "used": 1}));
    assert_fails(&cluster, "tokens team-b", 1, "the seeds know no token team-b");
    let (code, _, error) = coterie(&cluster, &format!("tokens {old}"));
    assert!(code == Some(2) && !error.contains(&old.to_string()), "{error}");

    let metrics = get(http_address(&cluster, 0), "/metrics").2;
    let labels = format!("id=\"{old_id}\",name=\"team-a\"");
    let expiries: Vec<_> = metrics.lines().filter(|line| line.starts_with("coterie_token_expiry")).collect();
    let expiry = old.until.as_micros() / 1_000_000;
    assert_eq!(
        expiries,
        [format!("coterie_token_expiry_timestamp_seconds{{{labels},rights=\"scoped\"}} {expiry}")]
    );
    assert!(metrics.contains(&format!("coterie_token_signer_valid{{{labels},rights=\"scoped\"}} 1\n")));
    for kind in ["used", "limit"] {
        assert!(metrics.contains(&format!("coterie_token_quota_{kind}{{{labels},quota=\"members\"}} 1\n")));
    }

    let unscoped = format!(
        "{single_id} has no scope, so its holders can use the services, elections and shard groups of every team (1 \
         member)"
    );
    let expiring = format!("{old_id} (team-a) is in use (1 member) and expires in 3d");
    let full = format!("{old_id} (team-a) is at or near a quota: members=1/1");
    assert_eq!(warnings(&cluster), [unscoped.clone(), expiring, full.clone()]);
    let advice = coterie(&cluster, "doctor").1;
    assert!(advice.contains("give it to every holder. Only then run `coterie revoke"), "{advice}");
    assert!(advice.contains("see \"Retire a token\""), "{advice}");
    let new = join_with(&mut cluster, 2, &format!("{team} --for 90d"));
    assert_eq!(warnings(&cluster), [unscoped, full]);

    assert_fails(&cluster, "revoke --token-id team-a", 2, "takes an ID, not a name");
    assert_eq!(
        stdout(&cluster, &format!("revoke --token-id {old_id}")),
        "revoked: the token admits no new members, readers or operators\n"
    );
    assert_eq!(listed(&cluster, &old)["state"], "revoked");

    let named = format!("token {} (team-a)", new.id());
    stdout(&cluster, "backup save cluster.backup");

    let (code, _, notices) = coterie(&cluster, &format!("seed-remove {last}"));
    assert_eq!(code, Some(0), "{notices}");
    let invalidated: Vec<_> =
        notices.lines().filter_map(|line| Some(line.split_once("removing ")?.1)).collect();
    assert_eq!(invalidated, [format!("{last} invalidates {named}: scoped, 1 member, expires in 90d")]);
    wait_until("the removed seed to exit", || !cluster.cluster.is_alive(2));
    let (code, table, warning) = coterie(&cluster, "tokens");
    assert!(code == Some(0) && warning.contains(&format!("{last}: ")), "{warning}");
    assert!(table.contains("no-signer  in 90d   any   1        no longer a seed\n"), "{table}");
    let orphaned = format!(
        "{} (team-a) is in use (1 member) and was signed with a key that no seed has any more",
        new.id()
    );
    assert_eq!(warnings(&cluster)[1], orphaned);
    let series =
        format!("coterie_token_signer_valid{{id=\"{}\",name=\"team-a\",rights=\"scoped\"}} 0\n", new.id());
    wait_until(&series, || get(http_address(&cluster, 0), "/metrics").2.contains(&series));

    [0, 1].into_iter().for_each(|seed| cluster.kill(seed));
    let restored =
        stdout(&cluster, &format!("backup restore cluster.backup --address {first} --data-dir restored"));
    assert!(restored.contains("keep every seed of the former cluster stopped"), "{restored}");
    let invalid: Vec<_> = restored.lines().filter(|line| line.starts_with("token ")).collect();
    assert_eq!(
        invalid,
        [format!("{named} admits no new address until you add the seed that signed it, with the same key")]
    );
}

#[test]
fn list_explains_an_insecure_cluster() {
    let cluster = TestCluster::form_secure(1, 0);
    fs::write(cluster.path().join("insecure.csv"), format!("{}\n", cluster.address(0))).unwrap();
    assert_fails(&cluster, "tokens --config insecure.csv", 1, "only a secure cluster has tokens");
}

#[test]
fn token_that_has_read_from_one_seed_is_listed_and_can_be_revoked() {
    let cluster = TestCluster::form_secure_with(3, 0, &["--http", "0"]);
    let (key, seed) = (key_of(&cluster, 0), cluster.address(1));
    stdout(
        &cluster,
        &format!("token --key-file {} --read-only --name board --for 5h --to board", key.display()),
    );
    let token = read_token(&cluster.path().join("board")).unwrap();
    let read = format!("members --seed {seed} --token-file board --key-file missing.key");
    wait_until("a read", || coterie(&cluster, &read).0 == Some(0));

    let entry = listed(&cluster, &token);
    assert_eq!(entry["rights"], "read-only");
    assert_eq!(entry["signer"], cluster.address(0).to_string());
    assert!(entry["last_read"].is_string(), "{entry}");
    let series = format!(
        "coterie_token_expiry_timestamp_seconds{{id=\"{}\",name=\"board\",rights=\"read-only\"}}",
        token.id()
    );
    assert!(get(http_address(&cluster, 1), "/metrics").2.contains(&series));
    assert_eq!(
        warnings(&cluster),
        [format!("{} (board) is in use (used for reads) and expires in 5h", token.id())]
    );

    stdout(&cluster, &format!("revoke --token-id {}", token.id()));
    wait_until("a rejected read", || coterie(&cluster, &read).2.contains("the token was revoked"));
    assert_eq!(listed(&cluster, &token)["state"], "revoked");
}
