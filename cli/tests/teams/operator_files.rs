//! `coterie token` without a cluster: its options, and `--inspect`.

use std::fs::{self, File};
use std::process::Output;

use coterie_common::Token;
use coterie_common::net::key_file::generate_key;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::common::command;

/// Returns a directory that contains `seed.key`.
fn directory() -> TempDir {
    let directory = tempfile::tempdir().unwrap();
    generate_key(&directory.path().join("seed.key")).unwrap();
    directory
}

fn token(directory: &TempDir, options: &str) -> Output {
    let mut command = command();
    command.current_dir(directory.path()).env("COTERIE_KEY_FILE", "seed.key");
    command.arg("token").args(options.split(' ')).output().unwrap()
}

fn stdout(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn inspect_explains_each_option_and_omits_the_token() {
    let directory = directory();
    let options = "--name team-a --service web* --election cron --shard-group jobs --tag team=a --allow-tag zone \
                   --allow-tag name=a-* --allow-address 10.1.0.0/16 --quota members=5 --uses 3 --for 30d --to a";
    stdout(token(&directory, options));
    let file = directory.path().join("a");
    let signed: Token = fs::read_to_string(&file).unwrap().trim().parse().unwrap();
    let expiry = &signed.until.to_string()[..19];
    let expected = format!(
        "ID            {}
signer        {}
signature     valid
expiry        {expiry}Z (in 30d)
uses          3
name          team-a
rights        scoped: may read, broadcast, and join with only what is listed below
services      web*
elections     cron
shard groups  jobs
fixed tags    team=a
allowed tags  zone=* name=a-*
addresses     (the member's own) 10.1.0.0/16
quotas        members=5 tag-bytes=65536 instances=2000 instance-bytes=250000 elections=32
              shard-groups=32 shards=16384 candidacies=4096
The file cannot show whether the token is revoked, or whether its signer is a seed.
",
        signed.id(),
        signed.seed
    );
    assert_eq!(stdout(token(&directory, "--inspect a")), expected);
    let from_stdin = command().args(["token", "--inspect", "-"]).stdin(File::open(&file).unwrap()).output();
    assert_eq!(stdout(from_stdin.unwrap()), expected);

    let inspect =
        || serde_json::from_slice::<Value>(&token(&directory, "--inspect a --json").stdout).unwrap();
    let json = inspect();
    assert_eq!(json["scope"]["allowed_tags"][0], json!({"key": "zone", "value": "*"}));
    assert_eq!(json["quotas"]["members"], json!({"limit": 5}));

    let pasted = token(&directory, &format!("--inspect {signed}"));
    let error = String::from_utf8(pasted.stderr).unwrap();
    assert_eq!(error, "coterie: --inspect takes a file, not the token itself; pass - to read stdin\n");

    fs::write(&file, Token { uses: 4, ..signed }.to_string()).unwrap();
    assert_eq!(token(&directory, "--inspect a").status.code(), Some(1));
    assert_eq!(inspect()["signature_valid"], false);

    for (option, rights) in [("--reusable", "unscoped"), ("--scoped", "scoped"), ("--read-only", "read-only")]
    {
        stdout(token(&directory, &format!("{option} --to a")));
        assert_eq!(inspect()["rights"], rights);
    }
}

#[test]
fn unusable_options_are_usage_errors() {
    let directory = directory();
    for (options, cause) in [
        ("--name a", "--name needs a restricted token"),
        ("--scoped --name a/b", "invalid token name \"a/b\""),
        ("--read-only --service web", "cannot be used with"),
        ("--read-only --quota members=1", "cannot be used with"),
        ("--read-only --uses 2", "cannot be used with"),
        ("--read-only --reusable", "cannot be used with"),
        ("--inspect a --service web", "cannot be used with"),
        ("--service web --json", "cannot be used with"),
        ("--service w*b", "no service can match \"w*b\""),
        ("--allow-address 10.0.0.0/40", "invalid address \"10.0.0.0/40\""),
        ("--quota cpus=1", "unknown quota; use one of members, tag-bytes"),
        ("--quota members=25001", "expected a whole number up to 25000"),
        ("--quota members=0", "would admit no member"),
        ("--quota shards=1 --quota shards=2", "--quota shards has two different values"),
        ("--tag team=a --tag team=b", "--tag \"team\" has two different values"),
        ("--tag team=a --allow-tag team", "--tag fixes the tag team"),
        ("--tag team=a,zone=b", "repeat the option for each tag"),
        ("--allow-tag name,zone", "repeat the option for each tag"),
        ("--inspect seed.key", "seed.key: invalid join token"),
    ] {
        let output = token(&directory, options);
        let error = String::from_utf8_lossy(&output.stderr);
        let is_rejected = output.status.code() == Some(2) && output.stdout.is_empty();
        assert!(is_rejected && error.contains(cause), "{options}: {output:?}");
    }
}
