//! The current program uses a release's state directory, its checkpoint of `--on-death`, and its bundles.
//!
//! These files fix addresses, so the tests have network namespaces, like those in `together`.

use std::fs;
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::process::{Command, Stdio};

use coterie_common::Timestamp;
use coterie_common::base::clock::wall;
use coterie_common::net::ports;
use coterie_common::wire::codec::{digest, to_bytes};
use coterie_local_cluster::NodeProcess;
use serde_json::Value;

use super::archive::{HTTP_TOKEN_OPTION, Stored, extract, get, includes, json};
use super::together::enter_new_network;
use crate::common::{became_true, command, unique_ip, wait_until};

/// Sets both times of a saved view to the present, because a peer serves no view that is over an hour old.
fn refresh_view(file: &Path) {
    let (bytes, times) = (fs::read(file).unwrap(), to_bytes::<[Timestamp; 2]>(&[wall(); 2]));
    let (header, rest) = bytes.split_at(b"coterie peer view 1\n".len());
    let (hash, contents) = rest.split_at(32);
    assert_eq!(hash, digest(contents));
    let contents = [&times, &contents[times.len()..]].concat();
    fs::write(file, [header, &digest(&contents), &contents].concat()).unwrap();
}

/// Makes a lock file name this boot and its unpacked copy, because only then does it prove the exit of its peer.
fn adopt_lock(file: &Path) {
    let (text, metadata) = (fs::read_to_string(file).unwrap(), file.metadata().unwrap());
    let boot = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap();
    let stored = text.lines().find(|line| line.starts_with("lock ")).unwrap();
    let own = format!("lock {} {}:{}", boot.trim(), metadata.dev(), metadata.ino());
    fs::write(file, text.replace(stored, &own)).unwrap();
}

#[test]
fn released_state_directory_and_checkpoint_load_completely() {
    enter_new_network();
    let stored = Stored::unpack("64252871", "state");
    let (directory, expected) = (stored.directory.path(), &stored.expected);
    refresh_view(&directory.join("state/view.bin"));
    adopt_lock(&directory.join("state/peer.lock"));
    let (address, http) = (expected["peer"].as_str().unwrap(), ports::free(unique_ip(), 1).unwrap()[0]);
    let mut peer = command();
    peer.args(["peer", address, "--token-file=join.token", "--state-dir=state", "--tag=name=keeper"]);
    peer.args(["--on-death", "cat >>deaths", "--on-death-file=checkpoint", "--failure-timeout=4s"]);
    peer.args(["--http", &http.to_string(), HTTP_TOKEN_OPTION]);
    let _peer =
        NodeProcess::spawn(peer.current_dir(directory).stdin(Stdio::null()).stdout(Stdio::null())).unwrap();

    let http = http.socket();
    wait_until("the peer's port", || TcpStream::connect(http).is_ok());
    let assert_answers = |path: &str, expected: &Value| {
        let read = || get(http, path).2;
        let is_kept = became_true(|| includes(&read().parse().unwrap_or_default(), expected));
        assert!(is_kept, "{path} is {}, and was {expected}", read());
    };
    // No seed runs yet, so these answers come from the saved view.
    expected["saved"].as_object().unwrap().iter().for_each(|(path, expected)| assert_answers(path, expected));

    let mut seed = stored.start_in_place(0);
    stored.assert_history(&mut seed);
    let last_epoch = expected["view"]["epoch"].as_u64();
    for (kind, detail) in
        [("member_exit_proved", ""), ("member_drained", "reboot"), ("instance_added", "shop-2")]
    {
        let is_sought = |event: &Value| {
            let text = event.to_string();
            event["epoch"].as_u64() > last_epoch
                && event["kind"] == kind
                && text.contains(address)
                && text.contains(detail)
        };
        let read = || json(seed.http, "/v1/history");
        assert!(
            became_true(|| read()["events"].as_array().unwrap().iter().any(is_sought)),
            "no {kind} in {}",
            read()
        );
    }
    assert_answers("/v1/registrations", &expected["registrations"]);

    let deaths = || {
        let text = fs::read_to_string(directory.join("deaths")).unwrap_or_default();
        let deaths = serde_json::Deserializer::from_str(&text).into_iter::<Value>().map_while(Result::ok);
        deaths.map(|death| death["address"].clone()).collect::<Vec<_>>()
    };
    wait_until("the hook", || !deaths().is_empty());
    assert_eq!(deaths()[0], expected["missed_death"], "the release has handled the earlier deaths");
}

/// Starts a node with the settings of `bundle`, as its unit does. Only the paths differ, and the seeds' HTTP ports, which
/// they cannot share on one host.
fn start(bundle: &Path, role: &str) -> NodeProcess {
    let mut node = command();
    node.current_dir(bundle).arg(role).stdin(Stdio::null()).stdout(Stdio::null());
    let settings = fs::read_to_string(bundle.join(format!("{role}.env"))).unwrap();
    let settings = settings.replace("@NAME@", "web-1").replace("@ZONE@", "a");
    for (name, value) in
        settings.lines().filter(|it| !it.starts_with('#')).filter_map(|it| it.split_once('='))
    {
        match name {
            "ADDRESS" => node.arg(value),
            "COTERIE_HTTP" | "COTERIE_HTTP_MONITOR" if role == "seed" => node.env(name, "0"),
            _ => node.env(name, value.rsplit('/').next().unwrap()),
        };
    }
    NodeProcess::spawn(&mut node).unwrap()
}

#[test]
fn released_bundles_start_a_cluster_that_their_operator_can_use() {
    enter_new_network();
    let directory = extract("64252871", "bundles");
    let (home, bundles) = (directory.path(), directory.path().join("cluster"));
    let _seeds = [1, 2, 3].map(|host| start(&bundles.join(format!("seed-127.0.77.{host}")), "seed"));
    let _peer = start(&bundles.join("peer"), "peer");
    let as_operator = |program: &mut Command| {
        let output =
            program.current_dir(home).env("HOME", home).env_remove("XDG_CONFIG_HOME").output().unwrap();
        String::from_utf8_lossy_owned([output.stdout, output.stderr].concat())
    };
    assert!(as_operator(Command::new("sh").arg("cluster/operator/install")).contains("now find the cluster"));
    for (line, outcome) in [
        ("members", "name=web-1 zone=a"),
        ("status", "3 of 3 voters"),
        ("backup save file", "longest lease 10s"),
        ("drain web-1", "is draining"),
        ("explain --since 1h", "alice"),
        ("revoke --name alice --key-file cluster/keys/seed_{ip}_{port}.key", "revoked"),
    ] {
        let run = || as_operator(command().args(line.split(' ')));
        assert!(became_true(|| run().contains(outcome)), "{line}: {}", run());
    }
}
