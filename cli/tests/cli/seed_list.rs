//! Loading of the seed list, and the errors for an invalid one.

use coterie_common::identity::seed_list::SeedList;

use super::output::stderr;
use crate::common::{TestCluster, command, run, wait_for_success};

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
    let without =
        ["seed", "5011", "--bootstrap-without", "127.0.0.1:5012,127.0.0.1:5013", "--directories", "1"];
    for (args, expected) in [
        (
            &["peer", "5011"][..],
            "peer: 127.0.0.1:5011 is in the seed list; give the peer a different address\n",
        ),
        (
            &without,
            "seed: --bootstrap-without excludes 2 of 3 seeds, but a quorum needs 2; start more seeds or, if the \
             cluster is new, shorten the seed list on every host\n",
        ),
    ] {
        let output = command().args(args).current_dir(directory.path()).output().unwrap();
        assert_eq!((output.status.code(), stderr(&output).as_str()), (Some(2), expected), "{args:?}");
    }
}

/// Each source names a different port, and the error for an unlisted seed shows which list was read.
#[test]
fn seed_list_sources_have_priority_order() {
    let directory = tempfile::tempdir().unwrap();
    for (file, port) in [("positional", 1), ("flag", 2), ("variable", 4), ("config.csv", 6)] {
        std::fs::write(directory.path().join(file), format!("10.0.0.1,{port}")).unwrap();
    }
    for (args, config, seeds, port) in [
        (&["positional", "--seeds", "10.0.0.1:3"][..], "variable", "invalid", 1),
        (&["--config", "flag"], "variable", "invalid", 2),
        (&["--seeds", "10.0.0.1:3"], "variable", "invalid", 3),
        (&[], "variable\r", "invalid", 4),
        (&[], "", " 10.0.0.1:5,\r", 5),
        (&[], "", "", 6),
    ] {
        let mut seed = command();
        seed.args(["seed", "5011"]).args(args).envs([("COTERIE_CONFIG", config), ("COTERIE_SEEDS", seeds)]);
        let printed = stderr(&seed.current_dir(directory.path()).output().unwrap());
        assert!(
            printed.contains(&format!("is not in the seed list (10.0.0.1:{port})")),
            "{args:?}: {printed}"
        );
    }
}

#[test]
fn inline_seeds_with_keys_reach_a_secure_cluster() {
    let cluster = TestCluster::form_secure(1, 0);
    let list =
        SeedList::parse_bytes("list", &std::fs::read(cluster.path().join("config.csv")).unwrap()).unwrap();
    let [seed] = &list.seeds[..] else { panic!("{list:?}") };
    let seeds = format!("{}@{seed}", seed.key.unwrap());
    let token = cluster.path().join("join.token");
    let token = token.to_str().unwrap();
    wait_for_success(&["seed", "--check", &seed.to_string(), "--seeds", &seeds]);
    wait_for_success(&["members", "--seeds", &seeds, "--token-file", token]);
    let mut lead = command();
    lead.args(["lead", "job", "--join-timeout", "30s", "--", "true"]);
    let output =
        lead.envs([("COTERIE_SEEDS", seeds.as_str()), ("COTERIE_TOKEN_FILE", token)]).output().unwrap();
    assert!(output.status.success(), "{}", stderr(&output));
}

#[test]
fn keygen_keeps_a_spreadsheet_export() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("seeds.csv");
    let utf16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
    std::fs::write(&file, utf16("\u{feff}Our seeds;;\r\nPort;Host;Rack\r\n5011;Seed1.;Süd\r\n;;\r\n"))
        .unwrap();
    let output = run(&["keygen", "--config", file.to_str().unwrap()]);
    assert!(output.status.success(), "{}", stderr(&output));
    let private =
        coterie_common::net::key_file::read_key(&directory.path().join("seed_seed1_5011.key")).unwrap();
    let key = private.secret.public();
    let expected = format!("\u{feff}Our seeds;;\r\nPort;Host;Rack;key\r\n5011;Seed1.;Süd;{key}\r\n;;\r\n");
    assert_eq!(std::fs::read_to_string(&file).unwrap(), expected);
}

#[test]
fn oversized_seed_list_is_rejected() {
    let list = |bytes: usize| format!("127.0.0.1,1\n#{}", "x".repeat(bytes - 13));
    assert!(run_seed_with_list(&list(1 << 20)).1.contains("is not in the seed list"));
    let expected = "seed: LIST: is larger than 1 MiB; check the path\n".to_owned();
    assert_eq!(run_seed_with_list(&list((1 << 20) + 1)), (Some(2), expected));

    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("list");
    std::fs::write(&file, list((1 << 20) + 1)).unwrap();
    let output = run(&["keygen", "--config", file.to_str().unwrap()]);
    assert!(stderr(&output).contains("is larger than 1 MiB"), "{}", stderr(&output));
    assert_eq!(directory.path().read_dir().unwrap().count(), 1, "keygen must not write a key");
}

#[test]
fn commands_accept_host_names_with_a_final_dot() {
    let mut cluster = TestCluster::prepare_at([127, 0, 0, 1].into(), 1, 2, &[], &[]);
    cluster.start_all();
    let name = |node: usize| format!("LocalHost.:{}", cluster.address(node).port());
    let seed = name(cluster.seeds()[0]);
    wait_for_success(&["seed", "--check", &seed]);
    wait_for_success(&["status", "--seeds", &seed]);
    wait_for_success(&["rtt", &name(cluster.peers()[0]), &name(cluster.peers()[1]), "--seed", &seed]);
}
