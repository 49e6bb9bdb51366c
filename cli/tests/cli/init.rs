//! `coterie init`, and the default places of its files. `deploy/tests/production` installs the bundles under systemd.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::{Command, Output, Stdio};

use coterie_local_cluster::{NodeProcess, Tail, free_base_port};

use crate::common::http::http_request;
use crate::common::{TestCluster, command, unique_ip, wait_until};

const THREE_SEEDS: &str = "init 10.0.0.1=a 10.0.0.2=b 10.0.0.3=c --operator alice";

/// Runs `coterie` in `home`, which is also the user's home directory.
fn run_at(home: &Path, line: &str) -> Output {
    let mut command = command();
    command.current_dir(home).env("HOME", home).env_remove("XDG_CONFIG_HOME").args(line.split(' '));
    command.output().unwrap()
}

fn text(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned()
}

fn install_operator(home: &Path, bundles: &str) -> Output {
    let mut shell = Command::new("sh");
    shell.arg(home.join(bundles).join("operator/install")).env("HOME", home).env_remove("XDG_CONFIG_HOME");
    shell.output().unwrap()
}

/// Returns the text of each file below `directory`, by its bundle and its name.
fn files_in(directory: &Path) -> BTreeMap<String, String> {
    let entries = |path: &Path| fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
    let files = entries(directory).flat_map(|bundle| entries(&bundle).collect::<Vec<_>>());
    files
        .map(|file| {
            assert_eq!(file.metadata().unwrap().permissions().mode() & 0o077, 0, "{}", file.display());
            (file.strip_prefix(directory).unwrap().display().to_string(), fs::read_to_string(&file).unwrap())
        })
        .collect()
}

#[test]
fn each_bundle_has_only_its_own_secret() {
    let home = tempfile::tempdir().unwrap();
    let output = run_at(home.path(), THREE_SEEDS);
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    assert!(text(&output).contains("cluster/seed-10.0.0.2 to 10.0.0.2, then: sh seed-10.0.0.2/install"));
    let files = files_in(&home.path().join("cluster"));
    let holders = |secret: &str| {
        assert!(!text(&output).contains(files[secret].trim()));
        files
            .iter()
            .filter(|(_, it)| it.contains(files[secret].trim()))
            .map(|(name, _)| name)
            .collect::<Vec<_>>()
    };
    for host in ["10.0.0.1", "10.0.0.2", "10.0.0.3"] {
        let [copy, own] =
            ["keys".to_owned(), format!("seed-{host}")].map(|it| format!("{it}/seed_{host}_5011.key"));
        assert_eq!(holders(&own), [&copy, &own]);
    }
    for token in ["peer/join.token", "operator/operator.token"] {
        assert_eq!(holders(token), [token]);
    }
    for directory in ["", "cluster"] {
        assert!(text(&run_at(&home.path().join(directory), "token")).contains("no seed's key was found"));
    }

    let again = run_at(home.path(), THREE_SEEDS);
    assert!(again.status.code() == Some(2) && text(&again).contains("not empty"), "{again:?}");
    assert_eq!(files_in(&home.path().join("cluster")), files);
}

#[test]
fn bad_input_writes_nothing() {
    let home = tempfile::tempdir().unwrap();
    let too_many = (0..65).map(|number| format!("seed{number}=a")).collect::<Vec<_>>().join(" ");
    for (words, cause) in [
        ("10.0.0.1 --operator alice", "the zone is missing"),
        ("10.0.0.1= --operator alice", "invalid zone"),
        ("10.0.0.1=a/b --operator alice", "invalid zone"),
        ("10.0.0.1=a,10.0.0.2=b --operator alice", "separate the seeds with spaces"),
        ("10.0.0.300=a --operator alice", "is not an IP address"),
        ("0.0.0.0=a --operator alice", "wildcard"),
        ("10.0.0.1:70000=a --operator alice", "not between 1 and 65535"),
        ("10.0.0.1:6001=a --operator alice", "that of the peer"),
        ("10.0.0.1=a 10.0.0.1:5012=b --operator alice", "given twice"),
        (&format!("{too_many} --operator alice"), "the limit is 64"),
        ("10.0.0.1=a", "--operator"),
        ("10.0.0.1=a --operator al!ce", "ASCII letters"),
        ("10.0.0.1=a --operator alice --to /dev/null", "Not a directory"),
    ] {
        let output = run_at(home.path(), &format!("init {words}"));
        assert!(output.status.code() == Some(2) && text(&output).contains(cause), "{words}: {output:?}");
        assert_eq!(fs::read_dir(home.path()).unwrap().count(), 0, "{words}");
    }
}

/// Starts a node with the settings of `bundle`, as its unit does. Only the paths, the peer's address and the ports differ.
fn start(bundle: &Path, role: &str) -> NodeProcess {
    let mut node = command();
    node.current_dir(bundle)
        .arg(role)
        .env("COTERIE_LOG_FILE", "node.log")
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    let ip = unique_ip();
    let settings = fs::read_to_string(bundle.join(format!("{role}.env"))).unwrap();
    let settings = settings.replace("@NAME@", "web-1").replace("@ZONE@", "a");
    for (name, value) in
        settings.lines().filter(|it| !it.starts_with('#')).filter_map(|it| it.split_once('='))
    {
        match name {
            "ADDRESS" => {
                node.arg(value.replace("auto:6001", &format!("{ip}:{}", free_base_port(ip, 1).unwrap())))
            }
            "COTERIE_HTTP" | "COTERIE_HTTP_MONITOR" | "COTERIE_DNS" => node.env(name, "0"),
            _ => node.env(name, value.rsplit('/').next().unwrap()),
        };
    }
    NodeProcess::spawn(&mut node).unwrap()
}

#[test]
fn settings_of_the_bundles_give_the_recommended_set_up() {
    let (home, ip) = (tempfile::tempdir().unwrap(), unique_ip());
    let home = home.path();
    let output = run_at(home, &format!("init {ip}:{}=a --operator alice", free_base_port(ip, 1).unwrap()));
    assert!(output.status.success() && text(&output).contains("warning: the cluster stops"), "{output:?}");
    let _nodes =
        [start(&home.join(format!("cluster/seed-{ip}")), "seed"), start(&home.join("cluster/peer"), "peer")];
    assert!(text(&run_at(home, "members")).contains("no seed list"));
    assert!(install_operator(home, "cluster").status.success());
    wait_until("the peer", || text(&run_at(home, "members")).contains("name=web-1 zone=a"));

    let log = Tail::from_start(&home.join(format!("cluster/seed-{ip}/node.log"))).events();
    let page = log.iter().find(|it| it.event == "LISTENING").unwrap().get("http").parse().unwrap();
    let token = fs::read_to_string(home.join("cluster/operator/operator.token")).unwrap();
    for (path, text) in [("/page/login", "alice"), ("/v1/members", "web-1")] {
        assert_eq!(http_request(page, &format!("GET {path} HTTP/1.1"), "").0, 403, "{path}");
        let head = format!("GET {path} HTTP/1.1\r\nCoterie-Token: {}", token.trim());
        wait_until(path, || matches!(http_request(page, &head, ""), (200, _, body) if body.contains(text)));
    }

    let mut socket = UnixStream::connect(home.join("cluster/peer/peer.sock")).unwrap();
    let (body, mut answer) = (r#"{"service": "web", "port": 80}"#, String::new());
    let head = "PUT /v1/registrations/web HTTP/1.1\r\nHost: localhost\r\nConnection: close";
    write!(socket, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
    socket.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 20"), "{answer}");
    let report = text(&run_at(home, "doctor"));
    assert!(report.contains("ok    no token that the seeds know needs attention"), "{report}");
    assert!(text(&run_at(home, "backup save file")).contains("longest lease 10s"));
    assert!(text(&run_at(home, "drain web-1")).contains("is draining"));
    wait_until("the name", || text(&run_at(home, "explain --since 1h")).contains("alice"));

    let with_keys =
        |line: &str| run_at(home, &format!("{line} --key-file cluster/keys/seed_{{ip}}_{{port}}.key"));
    let removal = "seed-remove 127.0.0.1:1";
    assert!(
        text(&run_at(home, removal)).contains("needs the key"),
        "the copies of the keys must stay unused"
    );
    assert!(text(&with_keys(removal)).contains("is not a seed of"));
    assert!(with_keys("revoke --name alice").status.success());
    assert!(with_keys("drain web-1 --undo").status.success(), "a revoked default token does not block a key");
}

#[test]
fn users_directory_comes_last_and_serves_only_its_own_cluster() {
    let (home, demo) = (tempfile::tempdir().unwrap(), TestCluster::form(1, 0, &[]));
    let home = home.path();
    for bundles in ["first", "second"] {
        assert!(
            run_at(home, &format!("init {}=a --operator alice --to {bundles}", unique_ip())).status.success()
        );
    }
    assert!(
        install_operator(home, "first").status.success() && install_operator(home, "first").status.success()
    );
    assert!(text(&install_operator(home, "second")).contains("differs from the bundle's file"));
    assert!(run_at(home, &format!("status --seed {}", demo.address(0))).status.success());
    assert!(!run_at(home, "status").status.success());
    assert!(text(&run_at(home, "keygen")).contains("no seed list"));
    fs::copy(demo.path().join("config.csv"), home.join("config.csv")).unwrap();
    assert!(run_at(home, "status").status.success());
}
