//! What differs between a cluster without keys and a secure one: the seeds' addresses, the join token and the demo.

use std::fs::{self, File};
use std::net::TcpListener;
use std::os::unix::fs::PermissionsExt;
use std::process::{Command, Output, Stdio};

use coterie_common::Address;
use coterie_common::net::ports::free;
use coterie_local_cluster::process::NodeProcess;
use serde_json::Value;
use tempfile::TempDir;

use super::output::{stderr, stdout};
use crate::common::{DEADLINE, became_true, command, unique_ip, wait_until};

/// A directory that stands for the working directory of a host.
struct Host(TempDir);

impl Host {
    fn with_list(list: &str) -> Self {
        let host = Host(tempfile::tempdir().unwrap());
        fs::write(host.0.path().join("config.csv"), list).unwrap();
        host
    }

    /// Returns a new host that has copies of `files`.
    fn copy(&self, files: &[&str]) -> Self {
        let other = Host(tempfile::tempdir().unwrap());
        for file in files {
            fs::copy(self.0.path().join(file), other.0.path().join(file)).unwrap();
        }
        other
    }

    fn command(&self, line: &str) -> Command {
        let mut command = command();
        command.args(line.split_whitespace()).current_dir(self.0.path()).env_remove("COTERIE_INSECURE");
        command
    }

    fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    fn succeed(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}");
        stdout(&output)
    }

    /// Starts a node that writes its stdout and stderr to the file `log`.
    fn start(&self, log: &str, command: &mut Command) -> NodeProcess {
        let log = File::options().create(true).append(true).open(self.0.path().join(log)).unwrap();
        NodeProcess::spawn(command.stdin(Stdio::piped()).stdout(log.try_clone().unwrap()).stderr(log))
            .unwrap()
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path().join(file)).unwrap()
    }

    fn wait_for(&self, log: &str, text: &str) {
        assert!(became_true(|| self.read(log).contains(text)), "{log} lacks {text:?}:\n{}", self.read(log));
    }
}

fn addresses<const COUNT: usize>() -> [Address; COUNT] {
    free(unique_ip(), COUNT).unwrap().try_into().unwrap()
}

fn row(seed: Address) -> String {
    format!("{},{}\n", seed.ip(), seed.port())
}

/// Runs `coterie keygen`, and starts the only seed.
fn secure_seed(seed: Address) -> (Host, NodeProcess) {
    let host = Host::with_list(&row(seed));
    host.succeed("keygen");
    let process = host.start("seed", &mut host.command(&format!("seed {seed}")));
    host.wait_for("seed", " LEADER ");
    (host, process)
}

#[test]
fn keyless_seed_refuses_other_addresses_before_it_writes_or_listens() {
    // A seed that tried to bind this port first would exit with 1.
    let held = TcpListener::bind((unique_ip(), 0)).unwrap();
    let http = held.local_addr().unwrap();
    for (listed, options, named) in [
        ("203.0.113.1", "", "203.0.113.1:5011 is"),
        ("2001:db8::1", "", "[2001:db8::1]:5011 is"),
        ("203.0.113.1", "--listen 127.0.0.1:5011", "203.0.113.1:5011 is"),
        ("127.0.0.1", "--listen 0.0.0.0:5011", "0.0.0.0:5011 (from --listen) is"),
        ("localhost", "--listen [::]:5011", "[::]:5011 (from --listen) is"),
    ] {
        for variable in ["", "false", "0"] {
            let host = Host::with_list(&format!("{listed},5011\n"));
            let mut seed = host.command(&format!("seed {listed} 5011 --http {http} {options}"));
            let output = seed.env("COTERIE_INSECURE", variable).output().unwrap();
            let error = stderr(&output);
            assert_eq!((output.status.code(), error.lines().count()), (Some(2), 1), "{error}");
            for part in [named, "`coterie keygen`", "--insecure", "COTERIE_INSECURE=true"] {
                assert!(error.contains(part), "{error} lacks {part}");
            }
            assert_eq!(host.0.path().read_dir().unwrap().count(), 1, "the seed must write no file");
        }
    }
}

#[test]
fn seed_binds_all_interfaces_with_keys_or_the_opt_out() {
    for (has_keys, flag, variable) in [
        (false, "--insecure", ""),
        (false, "", "true"),
        (false, "", "1"),
        (true, "", ""),
        (true, "--insecure", ""),
    ] {
        let port = free([0, 0, 0, 0].into(), 1).unwrap()[0].port();
        let [peer] = addresses();
        let seed = Address::new(peer.ip(), port);
        let host = Host::with_list(&row(seed));
        if has_keys {
            host.succeed("keygen");
        }
        let mut command = host.command(&format!("seed {seed} --listen 0.0.0.0:{port} {flag}"));
        let _seed = host.start("seed", command.env("COTERIE_INSECURE", variable));
        host.wait_for("seed", " LEADER ");
        let stranger = host.copy(&["config.csv"]);
        let _peer = stranger.start("peer", &mut stranger.command(&format!("peer {peer} {flag}")));
        stranger.wait_for("peer", if has_keys { "requires a token" } else { " JOINED " });
    }
}

#[test]
fn members_and_commands_find_the_token_of_keygen_beside_their_list() {
    let [seed, peer, distant] = addresses();
    let (first, _seed) = secure_seed(seed);
    let host = first.copy(&["config.csv", "join.token"]);
    let _peer = host.start("peer", &mut host.command(&format!("peer {peer}")));
    host.wait_for("peer", " JOINED ");
    assert!(host.succeed("members").contains(&peer.to_string()));
    assert_eq!(host.succeed(&format!("lead job --address {}:0 -- echo leading", peer.ip())), "leading\n");

    // The token in the working directory belongs to another list.
    let elsewhere = Host::with_list("");
    fs::write(elsewhere.0.path().join("join.token"), "no token").unwrap();
    let list = host.0.path().join("config.csv");
    let _distant = elsewhere.start("peer", elsewhere.command(&format!("peer {distant}")).arg(&list));
    elsewhere.wait_for("peer", " JOINED ");

    fs::write(host.0.path().join("join.token"), "no token").unwrap();
    let [late] = addresses();
    let output = host.run(&format!("peer {late}"));
    assert!(output.status.code() == Some(2) && stderr(&output).contains("join.token: invalid"), "{output:?}");
    let mut explicit = host.command(&format!("peer {late} --token-file"));
    let _late = host.start("late", explicit.arg(first.0.path().join("join.token")));
    host.wait_for("late", " JOINED ");
}

#[test]
fn keygen_writes_one_private_token_and_replaces_no_file() {
    let host = Host::with_list("127.0.0.1,5011\n");
    let file = host.0.path().join("join.token");
    assert!(
        host.succeed("keygen").contains("join.token: secret that admits any number of members for 365 days")
    );
    assert_eq!(file.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let token: Value = serde_json::from_str(&host.succeed("token --inspect join.token --json")).unwrap();
    assert!(
        token["reusable"] == true && token["signature_valid"] == true && token["expired"] == false,
        "{token}"
    );
    assert!(host.read("config.csv").contains(token["signer_key"].as_str().unwrap()));

    // This run completes one that was interrupted before it wrote the list.
    let written = host.read("join.token");
    fs::write(host.0.path().join("config.csv"), "127.0.0.1,5011\n").unwrap();
    assert!(host.succeed("keygen").contains("kept the existing join token"));
    assert_eq!(host.read("join.token"), written);

    for foreign in [written.as_str(), "notes", ""] {
        let other = Host::with_list("127.0.0.1,5011\n");
        fs::write(other.0.path().join("join.token"), foreign).unwrap();
        assert!(other.succeed("keygen").contains("holds no token of these keys"));
        assert_eq!(other.read("join.token"), foreign);
    }

    // A cluster that has keys gets no further credential.
    fs::remove_file(&file).unwrap();
    fs::write(host.0.path().join("config.csv"), host.read("config.csv") + "127.0.0.2,5011\n").unwrap();
    for line in ["keygen", "keygen", "keygen --exchange 127.0.0.1:5011"] {
        host.succeed(line);
        assert!(!file.exists(), "{line}");
    }

    let copied = Host::with_list("127.0.0.1,5011\n");
    copied.succeed("keygen --to keys");
    assert!(copied.0.path().join("keys/join.token").exists() && !copied.0.path().join("join.token").exists());
}

#[test]
fn secure_peer_shows_demo_behaviour_only_on_request() {
    let [seed, plain, demo] = addresses();
    let (host, _seed) = secure_seed(seed);
    let options = "--messages 1 --message-interval 10ms --log-events all --broadcast-stdin";
    let mut demo_peer = host.start("demo", &mut host.command(&format!("peer {demo} {options}")));
    host.wait_for("demo", " GOSSIP_SENT ");
    let line = format!("peer {plain} --message-interval 10ms");
    let mut plain_peer = host.start("plain", &mut host.command(&line));
    host.wait_for("plain", " LINK_UP ");
    host.wait_for("demo", " LINK_UP ");

    plain_peer.write_line("stray input").unwrap();
    host.wait_for("plain", "pass --broadcast-stdin");
    demo_peer.write_line("private notice").unwrap();
    host.wait_for("demo", "private notice");
    wait_until("the plain peer to receive the notice", || {
        plain_peer.write_line("/counters").unwrap();
        host.read("plain").lines().any(|line| line.starts_with("gossip_received ") && !line.ends_with(" 0"))
    });
    plain_peer.terminate();
    assert_eq!(plain_peer.wait_or_kill(DEADLINE), Some(0));
    host.wait_for("demo", " LEFT ");
    for log in ["plain".to_owned(), format!("outputfile_peer_{}.txt", plain.port())] {
        let text = host.read(&log);
        assert!(!text.contains("private notice") && !text.contains("stray input"), "{text}");
    }
    assert!(
        !host.read("demo").contains(" GOSSIP "),
        "the plain peer must send nothing:\n{}",
        host.read("demo")
    );
}
