//! Secure clusters: seed keys, TLS, join tokens and revocation.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use coterie_common::base::limits::HANDSHAKES_MAX;
use coterie_common::identity::seed_list::SeedList;
use coterie_common::net::key_file::{SEED_KEY_FILE, key_file_of};
use coterie_common::net::probe::read_message;
use coterie_common::net::{Authenticator, Identity};
use coterie_common::wire::codec::encode;
use coterie_common::wire::message::{Joiner, SessionMessage};
use coterie_common::{Address, Build, Epoch, MemberId, Message, Role, RunId, SecretKey, Version, Wire};
use tokio::io::AsyncWriteExt;

use coterie_local_cluster::LogEvent;

use crate::common::{ClusterLogs, DEADLINE, LONG_TIMEOUTS, TestCluster, command, is_open, run, wait_until};

/// Returns the path of a seed's key file.
pub(crate) fn key_of(cluster: &TestCluster, seed: usize) -> PathBuf {
    let address = cluster.address(seed);
    cluster.path().join(key_file_of(SEED_KEY_FILE, &address.ip().to_string(), address.port()))
}

fn stderr(output: &std::process::Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn secure_cluster_rejects_seed_without_its_key() {
    let mut cluster = TestCluster::form_secure(3, 3);
    let mark = cluster.mark();
    let victim = cluster.peers()[0];
    let dead = cluster.address(victim);
    cluster.kill(victim);
    let rest: Vec<usize> = (0..6).filter(|index| *index != victim).collect();
    cluster.wait_for_death(mark, dead, &rest);
    // Start an impostor at a seed's address: first with another seed's key, then with a seed list that has no keys.
    let [address, other] = [0, 1].map(|index| cluster.address(index).to_string());
    cluster.kill(0);
    let directory = cluster.path().to_owned();
    let data = cluster.cluster.nodes[0].record.data.clone().unwrap();
    let open = directory.join("open.csv");
    let lines = cluster.seeds().into_iter().map(|index| {
        let address = cluster.address(index);
        format!("{},{}\n", address.ip(), address.port())
    });
    std::fs::write(&open, lines.collect::<String>()).unwrap();
    let [own_key, key_of_other] = [0, 1].map(|index| key_of(&cluster, index));
    let start = |list: &Path, key: &Path| {
        let mut command = command();
        command.args(["seed", &address, "--log-file", "none", "--data-dir"]).arg(&data);
        let output = command.arg("--config").arg(list).arg("--key-file").arg(key).output().unwrap();
        (output.status.code(), stderr(&output))
    };
    let (code, printed) = start(&directory.join("config.csv"), &key_of_other);
    assert!(code == Some(2) && printed.contains("but the seed list has "), "{printed}");
    let open_http = || {
        let mut command = command();
        let list = directory.join("config.csv");
        command.args(["peer", &dead.to_string(), "--log-file", "none", "--http", "0.0.0.0:0", "--config"]);
        let output = command.arg(list).output().unwrap();
        (output.status.code(), stderr(&output))
    };
    let (code, printed) = open_http();
    assert!(code == Some(2) && printed.contains("HTTP is not encrypted"), "{printed}");
    let (code, printed) = start(&open, &own_key);
    assert!(code == Some(1) && printed.contains("the cluster is secure and expects"), "{printed}");
    // `seed-add` requires a key.
    let list = directory.join("config.csv");
    let add = || run(&["seed-add", "127.0.0.1:1", "--seed", &other, "--config", list.to_str().unwrap()]);
    wait_until("a leader", || stderr(&add()).contains("this cluster is secure, so the new seed needs a key"));
    let mark = cluster.mark();
    cluster.start(0);
    cluster.wait("the seed to rejoin", mark, |events| {
        events.iter().any(|(index, event)| *index == 0 && event.event == "LEADER")
    });
}

#[test]
fn keygen_creates_one_key_per_seed() {
    let directory = tempfile::tempdir().unwrap();
    let list = directory.path().join("config.csv");
    std::fs::write(&list, "# ours\n127.0.0.1,5011  # here\n10.0.0.2,5011\n").unwrap();
    let list = list.to_str().unwrap();
    let keygen = || run(&["keygen", "--config", list]);
    assert_eq!(keygen().status.code(), Some(0));
    let text = std::fs::read_to_string(list).unwrap();
    let seeds = SeedList::parse(list, &text).unwrap().seeds;
    assert!(
        text.starts_with("# ours\n127.0.0.1,5011,") && seeds.iter().all(|seed| seed.key.is_some()),
        "{text}"
    );
    assert_eq!(keygen().status.code(), Some(0));
    assert_eq!(std::fs::read_to_string(list).unwrap(), text, "`keygen` must keep existing keys");
    let seed = |key: &str| {
        let key = directory.path().join(key);
        let output = run(&["seed", "127.0.0.1:5011", "--config", list, "--key-file", key.to_str().unwrap()]);
        assert_eq!(output.status.code(), Some(2));
        stderr(&output)
    };
    assert!(
        seed("seed_10.0.0.2_5011.key").contains("but the seed list has "),
        "another seed's key must be rejected"
    );
    assert!(seed("none").contains("pass the key with --key-file"));
    std::fs::write(list, text.clone() + "10.0.0.3,5011\n").unwrap();
    assert_eq!(keygen().status.code(), Some(0));
    let more = std::fs::read_to_string(list).unwrap();
    assert!(more.starts_with(&text) && SeedList::parse(list, &more).unwrap().seeds.len() == 3, "{more}");
    let json = r#"{"num_seeds": 1, "Seed_addresses": [{"Host": "10.0.0.1", "Port": 5011}]}"#;
    for keyless_format in ["127.0.0.1:5011 10.0.0.2:5011\n", json] {
        std::fs::write(list, keyless_format).unwrap();
        assert!(stderr(&keygen()).contains("this format cannot hold keys"));
        assert_eq!(std::fs::read_to_string(list).unwrap(), keyless_format, "the list must be unchanged");
    }
}

/// A client that is not a member. In a secure cluster it has its own key.
struct NonMember {
    runtime: tokio::runtime::Runtime,
    auth: Authenticator,
}

impl NonMember {
    fn new(cluster: &TestCluster) -> Self {
        let list = cluster.path().join("config.csv");
        let seeds = SeedList::parse(&list, &std::fs::read_to_string(&list).unwrap()).unwrap().seeds;
        let keys: Vec<_> = seeds.iter().filter_map(|seed| Some((seed.to_string(), seed.key?))).collect();
        let auth = if keys.is_empty() {
            Authenticator::default()
        } else {
            Authenticator::secure(&SecretKey::from_bytes([9; 32]).into(), keys).unwrap()
        };
        NonMember { runtime: tokio::runtime::Runtime::new().unwrap(), auth }
    }

    /// Sends `messages` and returns the first reply that `wanted` accepts, or `None` if the connection closes first.
    fn request<T>(
        &self,
        node: Address,
        messages: &[Message],
        wanted: impl Fn(Message) -> Option<T>,
    ) -> Option<T> {
        self.runtime.block_on(async {
            let mut stream = self.auth.dial(node, Identity::Any(Wire::Native), DEADLINE).await.unwrap();
            for message in messages {
                stream.write_all(&encode(message, Wire::Native, node)).await.unwrap();
            }
            stream.flush().await.unwrap();
            read_message(&mut stream, wanted).await.unwrap_or_default()
        })
    }

    /// Returns whether the node still answers a ping after receiving `messages`.
    fn accepts_messages(&self, node: Address, messages: &[Message]) -> bool {
        let ping = Message::Ping { nonce: 77 };
        let pong = |message| matches!(message, Message::Pong { nonce: 77, .. }).then_some(());
        self.request(node, &[messages, &[ping]].concat(), pong).is_some()
    }

    /// Returns whether the seed accepts a session, and whether it accepts a registration, in the name of `member`.
    fn can_impersonate(&self, member: Address, seed: Address) -> [bool; 2] {
        let run_id = |message| match message {
            Message::Pong { run_id, incarnation, .. } => run_id.zip(incarnation),
            _ => None,
        };
        let (run_id, incarnation) = self.request(member, &[Message::Ping { nonce: 1 }], run_id).unwrap();
        let named = |message| match message {
            Message::Session(SessionMessage::Cluster(cluster)) => cluster,
            _ => None,
        };
        let greeting = |cluster| {
            [
                Message::Versions(Build::own(Version::LATEST)),
                Message::Session(SessionMessage::Cluster(cluster)),
            ]
        };
        let cluster = self.request(seed, &greeting(None), named).unwrap();
        let member = MemberId { address: member, incarnation };
        let open = SessionMessage::Open { member, run_id, epoch: Epoch(0) };
        let register = SessionMessage::Register(Joiner::new(member.address, run_id));
        let is_accepted = |message| {
            self.accepts_messages(
                seed,
                &[&greeting(Some(cluster))[..], &[Message::Session(message)]].concat(),
            )
        };
        [is_accepted(open), is_accepted(register)]
    }
}

#[test]
fn secure_cluster_prevents_impersonation() {
    let mut open = TestCluster::form(1, 1, &["--messages", "0"]);
    assert_eq!(
        NonMember::new(&open).can_impersonate(open.address(1), open.address(0)),
        [true; 2],
        "an insecure cluster does not authenticate members"
    );
    open.kill(0);
    let mut cluster = TestCluster::form_secure(3, 3);
    let non_member = NonMember::new(&cluster);
    let [seed, peer, other] = [0, 3, 4].map(|index| cluster.address(index));
    assert!(
        non_member.accepts_messages(seed, &[]) && non_member.accepts_messages(peer, &[]),
        "nodes answer pings from non-members"
    );
    assert_eq!(non_member.can_impersonate(other, seed), [false; 2]);
    // A dialler rejects a listener that does not have the expected key.
    let dial_error = |node, expected| {
        let dialled = non_member.runtime.block_on(non_member.auth.dial(node, expected, DEADLINE));
        dialled.unwrap_err().to_string()
    };
    assert!(
        dial_error(peer, Identity::Member(peer, RunId(5), Wire::Native))
            .contains("presented an unexpected TLS key")
    );
    assert!(dial_error(peer, Identity::Seed(&seed.to_string())).contains("presented an unexpected TLS key"));
    // A request without TLS gets a rejection in its own wire format.
    let register = br#"{"type":"REGISTER_REQUEST","ip":"127.0.0.1","port":6001}"#;
    let mut plain = TcpStream::connect(cluster.socket(0)).unwrap();
    plain.write_all(&[&(register.len() as u32).to_be_bytes()[..], register].concat()).unwrap();
    let mut answer = Vec::new();
    plain.read_to_end(&mut answer).unwrap();
    let answer: serde_json::Value = serde_json::from_slice(&answer[4..]).unwrap();
    assert!(
        answer["status"] == "rejected" && answer["reason"].as_str().unwrap().contains("is secure"),
        "{answer}"
    );
    let output = command().current_dir("/").args(["members", "--seed", &seed.to_string()]).output().unwrap();
    assert!(stderr(&output).contains("this cluster is secure and requires TLS"), "{}", stderr(&output));
    // None of the attempts has caused a suspicion.
    let mark = cluster.mark();
    assert!(
        !cluster.seen.iter().any(|(_, event)| event.event == "SUSPICION"),
        "{}",
        cluster.format_events(0)
    );
    // A member that is removed while it runs rejoins with a new key.
    cluster.pause(3);
    cluster.wait_for_death(mark, peer, &[0, 1, 2, 4, 5]);
    let mark = cluster.mark();
    cluster.resume(3);
    cluster.wait_for("the peer to rejoin", mark, &[3], |_, event| event.event == "JOINED");
}

#[test]
fn stalled_tls_handshakes_do_not_block_clients() {
    let mut cluster = TestCluster::form_secure_with(1, 1, &LONG_TIMEOUTS);
    let non_member = NonMember::new(&cluster);
    for node in 0..2 {
        // The node must serve the client without first waiting for the stalled handshakes to time out.
        wait_until("an answer while a stalled handshake is still open", || {
            // Send the first byte of a TLS handshake, followed by nothing or by garbage.
            let silent: Vec<TcpStream> = (0..HANDSHAKES_MAX * 2)
                .map(|number| {
                    let mut stream = TcpStream::connect(cluster.socket(node)).unwrap();
                    stream.write_all(if number % 2 == 0 { &[0x16] } else { &[0x16; 40] }).unwrap();
                    stream
                })
                .collect();
            assert!(non_member.accepts_messages(cluster.address(node), &[]));
            is_open(&silent[silent.len() - 2])
        });
    }
    let mark = cluster.mark();
    assert!(
        !cluster.seen[..mark].iter().any(|(_, event)| event.event == "SUSPICION"),
        "{}",
        cluster.format_events(0)
    );
}

#[test]
fn secure_join_requires_valid_token() {
    let mut cluster = TestCluster::form_secure(1, 1);
    let joiner = cluster.cluster.add(Role::Peer).unwrap();
    let directory = cluster.path().to_owned();
    let address = cluster.address(joiner).to_string();
    let key = key_of(&cluster, 0);
    let token = |validity: &str| {
        let output = run(&["token", "--key-file", key.to_str().unwrap(), "--for", validity]);
        String::from_utf8(output.stdout).unwrap()
    };
    // A peer would find the token beside the cluster's own list.
    let elsewhere = tempfile::tempdir().unwrap();
    let list = elsewhere.path().join("config.csv");
    std::fs::copy(directory.join("config.csv"), &list).unwrap();
    let join = |token: Option<String>| {
        let mut command = command();
        command.args(["peer", &address, "--log-file", "none", "--config"]).arg(&list);
        if let Some(token) = token {
            let file = directory.join("other.token");
            std::fs::write(&file, token).unwrap();
            command.arg("--token-file").arg(file);
        }
        stderr(&command.output().unwrap())
    };
    for (token, problem) in [
        (None, "requires a token"),
        (Some("abc".to_owned()), "invalid join token"),
        (Some(token("1ms")), "the token expired at"),
    ] {
        let printed = join(token);
        assert!(printed.contains(problem), "{printed}");
    }
    let mark = cluster.mark();
    cluster.start(joiner);
    cluster
        .wait_for("the peer to join with a valid token", mark, &[joiner], |_, event| event.event == "JOINED");
}

#[test]
fn open_admission_allows_join_without_token() {
    let mut cluster = TestCluster::form_secure(1, 0);
    std::fs::remove_file(cluster.path().join("join.token")).unwrap();
    cluster.cluster.layout.seed_args = ["--admit", "open"].map(str::to_owned).into();
    cluster.stop(0);
    cluster.start(0);
    let joiner = cluster.cluster.add(Role::Peer).unwrap();
    let mark = cluster.mark();
    cluster.start(joiner);
    cluster.wait_for("the peer to join without a token", mark, &[joiner], |_, event| event.event == "JOINED");
}

/// The restarted seed's list predates the added seed and lacks its key. A quorum needs both seeds.
#[test]
fn restarted_seed_knows_added_seed_key() {
    let mut cluster = TestCluster::form_secure(1, 1);
    let list = cluster.path().join("config.csv");
    let old = cluster.path().join("old.csv");
    std::fs::copy(&list, &old).unwrap();
    let new = cluster.cluster.add(Role::Seed).unwrap();
    let seed = cluster.address(0).to_string();
    let added = cluster.address(new).to_string();
    let key = cluster.cluster.nodes[new].record.key.clone().unwrap();
    let request = |args: &[&str], list: &Path| {
        let output = run(&[args, &["--config", list.to_str().unwrap()]].concat());
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned() + &stderr(&output))
    };
    let (succeeded, printed) = request(&["seed-add", &added, "--key", &key, "--seed", &seed], &old);
    assert!(succeeded, "{printed}");
    cluster.start(new);
    let votes = |list: &Path| request(&["status", "--seed", &added], list).1.contains("2 of 2 voters");
    wait_until("both seeds to be voters", || votes(&list));
    cluster.kill(0);
    let data = cluster.cluster.nodes[0].record.data.clone().unwrap();
    let key = key_of(&cluster, 0);
    let mut command = command();
    command.args(["seed", &seed, "--log-file", "none", "--data-dir"]).arg(&data).arg("--key-file").arg(key);
    let mut again = command.arg("--config").arg(&old).stdout(std::process::Stdio::null()).spawn().unwrap();
    wait_until("a leader", || votes(&list));
    again.kill().unwrap();
    again.wait().unwrap();
}

/// The running seed, the stopped seed and the seed list all know only the old key.
#[test]
fn key_rotation_works_while_seed_is_down() {
    let mut cluster = TestCluster::form_secure(3, 1);
    let list = cluster.path().join("config.csv");
    let seed = cluster.address(0).to_string();
    cluster.kill(1);
    cluster.stop(0);
    let output = run(&["keygen", "--config", list.to_str().unwrap(), "--exchange", &seed]);
    assert!(output.status.success(), "{}", stderr(&output));
    let mark = cluster.mark();
    cluster.start(0);
    let is_known = |(_, event): &(usize, LogEvent)| event.event == "SEED_KEY";
    cluster.wait("the new key to be committed", mark, |events| events.iter().any(is_known));
    cluster.start(1);
    cluster.wait_for("the stopped seed to catch up", mark, &[1], |_, event| event.event == "LEADER");
    // A quorum now needs both the seed with the new key and the seed that was down.
    cluster.kill(2);
    let mark = cluster.mark();
    let dead = cluster.address(3);
    cluster.kill(3);
    cluster.wait_for_death(mark, dead, &[0, 1]);
}

#[test]
fn insecure_cluster_becomes_secure() {
    let mut cluster = TestCluster::form(3, 2, &["--messages", "0"]);
    let directory = cluster.path().to_owned();
    let list = cluster.path().join("config.csv");
    let request = |args: &[&str]| {
        let output = run(&[args, &["--config", list.to_str().unwrap()]].concat());
        String::from_utf8_lossy(&output.stdout).into_owned() + &stderr(&output)
    };
    let of_cluster = |printed: String| {
        printed.lines().find(|line| line.starts_with("cluster ")).map(|line| line[..12].to_owned())
    };
    let before = of_cluster(request(&["status"]));
    assert!(before.is_some());
    // Kill the seeds first, so that they record no departure.
    (0..5).for_each(|index| cluster.kill(index));
    request(&["keygen"]);
    let keys = SeedList::parse(&list, &std::fs::read_to_string(&list).unwrap()).unwrap().seeds;
    for (index, seed) in keys.iter().enumerate() {
        cluster.cluster.nodes[index].record.key = Some(seed.key.unwrap().to_string());
    }
    let token = run(&["token", "--key-file", key_of(&cluster, 0).to_str().unwrap(), "--uses", "2"]);
    std::fs::write(directory.join("join.token"), token.stdout).unwrap();
    let mark = cluster.mark();
    // Two seeds commit the change. The third starts later and learns it from the log.
    for (starting, secured) in [(0..2, vec![0, 1]), (2..5, vec![2])] {
        starting.for_each(|index| cluster.start(index));
        cluster.wait_for("the cluster to become secure", mark, &secured, |_, event| event.event == "CLOSED");
    }
    cluster.wait_for("the members to come back", mark, &[3, 4], |_, event| event.event == "JOINED");
    assert_eq!(of_cluster(request(&["status"])), before);
    wait_until("both members at the first seed", || request(&["members"]).contains(", 2 members"));
    // The seeds may rightly declare the previous run of a late peer dead. No running peer may be declared dead.
    let is_wrong = |event: &LogEvent| event.event == "DECLARED_DEAD";
    assert!(
        !cluster.seen[mark..].iter().any(|(_, event)| is_wrong(event)),
        "{}",
        cluster.format_events(mark)
    );
}

#[test]
fn revoked_member_needs_new_token() {
    let mut cluster = TestCluster::form_secure(3, 2);
    let list = cluster.path().join("config.csv");
    let revoked = 3;
    let other = 4;
    let address = cluster.address(revoked).to_string();
    let revoke = |args: &[&str]| {
        let output = run(&[&["revoke", &address, "--config", list.to_str().unwrap()], args].concat());
        (output.status.success(), String::from_utf8_lossy(&output.stdout).into_owned() + &stderr(&output))
    };
    // A revocation by one seed is not enough.
    let (succeeded, printed) = revoke(&["--seed", &cluster.address(0).to_string()]);
    assert!(!succeeded && printed.contains("1 more of the seeds"), "{printed}");
    let mark = cluster.mark();
    let (succeeded, printed) = revoke(&[]);
    assert!(succeeded && printed.starts_with("revoked"), "{printed}");
    cluster.wait_for("the other peer to see the removal", mark, &[other], |_, event| event.event == "LEFT");
    wait_until("the revoked peer to exit", || !cluster.cluster.is_alive(revoked));
    cluster.start(revoked);
    wait_until("the revoked peer to be rejected", || !cluster.cluster.is_alive(revoked));
    let key = key_of(&cluster, 1);
    // The other peer shares the file, and its renewal takes one use.
    let token = run(&["token", "--key-file", key.to_str().unwrap(), "--uses", "2"]);
    let mark = cluster.mark();
    std::fs::write(cluster.path().join("join.token"), token.stdout).unwrap();
    cluster.wait_for("the other peer's renewal", mark, &[other], |_, event| event.event == "TOKEN_RENEWED");
    cluster.start(revoked);
    cluster.wait_for("the peer to rejoin with a new token", mark, &[revoked], |_, event| {
        event.event == "JOINED"
    });
}
