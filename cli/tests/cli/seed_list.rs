//! Loading of the seed list, and the errors for an invalid one.

use super::output::stderr;
use crate::common::{command, run};

/// Starts a seed at 127.0.0.1:5011 with `text` as its seed list. Returns the exit code and stderr.
pub(crate) fn run_seed_with_list(text: &str) -> (Option<i32>, String) {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("list");
    std::fs::write(&file, text).unwrap();
    let output = run(&["seed", "127.0.0.1", "5011", "--config", file.to_str().unwrap()]);
    let printed = stderr(&output).replace(file.to_str().unwrap(), "LIST");
    (output.status.code(), printed)
}

#[test]
fn invalid_seed_list_error_names_location() {
    for (text, expected) in [
        ("", "seed: LIST: lists no seeds; add one `ip,port` line per seed\n"),
        (
            "127.0.0.1,5011\nnonsense\n",
            "seed: LIST:2: \"nonsense\" mixes `ip,port` and `ip:port` in one file; use one format\n",
        ),
        ("127.0.0.1,0\n", "seed: LIST:1: port 0 is not between 1 and 65535\n"),
        ("127.0.0.1:70000\n", "seed: LIST:1: port 70000 is not between 1 and 65535\n"),
        ("127.0.0.1,5011,key\n", "seed: LIST:1: \"key\" is not a key; expected 64 hexadecimal digits\n"),
        (
            "{\"num_seeds\": 3, \"Seed_addresses\": [{\"Host\": \"127.0.0.1\", \"Port\": 5011}]}",
            "seed: LIST: num_seeds is 3, but Seed_addresses lists 1\n",
        ),
        (
            "127.0.0.1,5012\r\n\r\n# 5011\r\n",
            "seed: 127.0.0.1:5011 is not in the seed list (127.0.0.1:5012); use one of these addresses, or choose another list with --config\n",
        ),
    ] {
        assert_eq!(run_seed_with_list(text), (Some(2), expected.to_owned()), "{text:?}");
    }
    let output = run(&["peer", "6001", "--config", "/nowhere/config.csv"]);
    assert_eq!(output.status.code(), Some(2));
    assert_eq!(stderr(&output), "peer: /nowhere/config.csv: No such file or directory (os error 2)\n");
}

/// The names and their order match those of the programs that Coterie replaces.
#[test]
fn default_seed_list_names_have_priority_order() {
    let directory = tempfile::tempdir().unwrap();
    let json = r#"{"num_seeds": 1, "Seed_addresses": [{"Host": "10.0.0.3", "Port": 3}]}"#;
    for (file, text, named) in [
        ("config.json", json, "10.0.0.3:3"),
        ("config.txt", "10.0.0.2:2", "10.0.0.2:2"),
        ("config.csv", "10.0.0.1,1", "10.0.0.1:1"),
    ] {
        std::fs::write(directory.path().join(file), text).unwrap();
        let output = command().args(["seed", "5011"]).current_dir(directory.path()).output().unwrap();
        let expected = format!(
            "seed: 127.0.0.1:5011 is not in the seed list ({named}); use one of these addresses, or choose another list with --config\n"
        );
        assert_eq!(stderr(&output), expected);
    }
}

#[test]
fn options_conflicting_with_seed_list_are_rejected() {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("config.csv"), "127.0.0.1,5011\n127.0.0.1,5012\n127.0.0.1,5013\n")
        .unwrap();
    let without = ["seed", "5011", "--form-without", "127.0.0.1:5012,127.0.0.1:5013", "--directories", "1"];
    for (args, expected) in [
        (
            &["peer", "5011"][..],
            "peer: 127.0.0.1:5011 is in the seed list; give the peer a different address\n",
        ),
        (
            &without,
            "seed: --bootstrap-without excludes 2 of 3 seeds, but a quorum needs 2; use a seed list with \
             only the available seeds\n",
        ),
    ] {
        let output = command().args(args).current_dir(directory.path()).output().unwrap();
        assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(2), expected), "{args:?}");
    }
}
