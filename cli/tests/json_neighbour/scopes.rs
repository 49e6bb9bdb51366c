//! What a JSON client of a secure cluster sees: restricted tokens, and the refusal of the extension of 0.5.0.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use coterie_common::base::clock::{entropy, sleep_thread, wall};
use coterie_common::base::limits::SCOPE_BYTES_MAX;
use coterie_common::net::key_file::read_key;
use coterie_common::net::{Authenticator, Identity, Stream, listener, tcp};
use coterie_common::{Address, Restriction, Rights, Scope, SecretKey, Token, Wire};
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Runtime;
use tokio::sync::mpsc;

use super::wire::frame;
use crate::cluster::secure::key_of;
use crate::common::{DEADLINE, LONG_TIMEOUTS, TestCluster, command, wait_for_success, wait_until};

async fn read(stream: &mut Stream) -> std::io::Result<Value> {
    let mut payload = vec![0; usize::try_from(stream.read_u32().await?).unwrap()];
    stream.read_exact(&mut payload).await?;
    Ok(serde_json::from_slice(&payload).unwrap())
}

async fn write(stream: &mut Stream, message: &Value) -> std::io::Result<()> {
    stream.write_all(&frame(message)).await?;
    stream.flush().await
}

async fn answer_pings(mut stream: Stream, own: Address) -> std::io::Result<()> {
    loop {
        let ping = read(&mut stream).await?;
        if ping["type"] == "PING" {
            let pong = json!({"type": "PONG", "from_ip": own.ip().to_string(), "from_port": own.port(),
                "nonce": ping["nonce"]});
            write(&mut stream, &pong).await?;
        }
    }
}

/// A session with the first seed. Only its TLS comes from the product.
struct Client {
    session: Stream,
    own: Address,
}

impl Client {
    async fn connect(cluster: &TestCluster) -> Self {
        let key = SecretKey::from_bytes(entropy());
        let auth = Authenticator::secure(&key.into(), []).unwrap();
        let socket = tcp::bind(SocketAddr::new(cluster.ip, 0)).unwrap();
        let own = Address::from(socket.local_addr().unwrap());
        let (arrivals, mut streams) = mpsc::channel(16);
        tokio::spawn(listener::accept_loop(tcp::adopt(socket).unwrap(), auth.clone(), arrivals, |it| it));
        tokio::spawn(async move {
            while let Some(stream) = streams.recv().await {
                tokio::spawn(answer_pings(stream, own));
            }
        });
        let session = auth.dial(cluster.address(0), Identity::Any(Wire::Json), DEADLINE).await.unwrap();
        Client { session, own }
    }

    /// Sends `message` with this client's address, in the fields that begin with `prefix`.
    async fn send(&mut self, prefix: &str, mut message: Value) {
        message[format!("{prefix}ip")] = self.own.ip().to_string().into();
        message[format!("{prefix}port")] = self.own.port().into();
        write(&mut self.session, &message).await.unwrap();
    }

    async fn receive(&mut self) -> Value {
        tokio::time::timeout(DEADLINE, read(&mut self.session)).await.expect("an answer").unwrap()
    }

    /// Registers, and returns the admission or the final rejection.
    async fn register(&mut self, token: &str) -> Value {
        for _ in 0..5 {
            self.send("", json!({"type": "REGISTER_REQUEST", "token": token})).await;
            let answer = self.receive().await;
            if answer["retry"] != true {
                return answer;
            }
        }
        panic!("every registration was rejected");
    }

    /// Sends the first frames of the Python package of 0.5.0, and returns the answer.
    async fn announce_extension(&mut self) -> Value {
        let extend = json!({"type": "COTERIE_EXTEND", "version": 7, "release": "python-0.5.0"});
        for frame in [extend, json!({"type": "COTERIE_CLUSTER", "cluster": null})] {
            write(&mut self.session, &frame).await.unwrap();
        }
        self.send("from_", json!({"type": "PING", "nonce": 7})).await;
        self.receive().await
    }
}

fn sign(cluster: &TestCluster, restriction: Restriction) -> String {
    let key = read_key(&key_of(cluster, 0)).unwrap().secret;
    let until = wall().after(Duration::from_secs(86_400));
    Token::signed(&key, 1, until, Token::REUSABLE).restricted(&key, restriction).to_string()
}

/// Returns a restriction of the largest size, which a pattern for tags fills up.
fn largest_restriction() -> Restriction {
    let padded = |length: usize| {
        let scope = Scope {
            services: vec!["web".into()],
            elections: vec!["jobs".into()],
            fixed_tags: [("team".to_owned(), "a".to_owned())].into(),
            allowed_tags: vec![("k".into(), "v".repeat(length).into())],
            ..Scope::default()
        };
        Restriction { name: None, rights: Rights::Scoped(Arc::new(scope)) }
    };
    let restriction = padded(1_000 + SCOPE_BYTES_MAX - padded(1_000).size());
    assert_eq!(restriction.size(), SCOPE_BYTES_MAX);
    restriction
}

fn ready_cluster(seeds: usize) -> TestCluster {
    let cluster = TestCluster::form_secure_with(seeds, 0, &LONG_TIMEOUTS);
    // A seed knows the leader before it has applied the bootstrap, and rejects readers until then.
    let list = coterie_local_cluster::directory::seed_list_path(cluster.path());
    wait_for_success(&[
        "seed",
        "--check",
        &cluster.address(0).to_string(),
        "--config",
        list.to_str().unwrap(),
    ]);
    cluster
}

/// Runs a command in the cluster's directory, and returns its stdout followed by its stderr.
fn run(cluster: &TestCluster, line: &str) -> String {
    let output = command().args(line.split(' ')).current_dir(cluster.path()).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[test]
fn restricted_tokens_bind_json_clients() {
    let (cluster, runtime) = (ready_cluster(1), Runtime::new().unwrap());
    let mut client = runtime.block_on(Client::connect(&cluster));
    let read_only = sign(&cluster, Restriction { name: None, rights: Rights::ReadOnly });
    let reason =
        "not_allowed: the token is read-only, so it cannot join; create a join token with `coterie token`";
    assert_eq!(runtime.block_on(client.register(&read_only))["reason"], reason);

    let admission = runtime.block_on(client.register(&sign(&cluster, largest_restriction())));
    assert_eq!(admission["status"], "ok", "{admission}");
    let members = run(&cluster, "members");
    assert!(members.contains(" team=a"), "{members}");
    let drain = run(&cluster, &format!("drain {}", client.own));
    assert!(drain.contains("uses the JSON protocol, so only its own program can change it"), "{drain}");
}

#[test]
fn old_package_is_refused_and_listed_by_another_seed() {
    let (cluster, runtime) = (ready_cluster(3), Runtime::new().unwrap());
    let mut client = runtime.block_on(Client::connect(&cluster));
    let problem = format!("WARN  {} uses the Python package of 0.5.0 or older", client.own);
    wait_until("the problem in `coterie doctor`", || {
        let answer = runtime.block_on(client.announce_extension());
        assert_eq!((&answer["type"], &answer["retry"]), (&json!("REGISTER_RESPONSE"), &json!(false)));
        let reason = answer["reason"].as_str().unwrap();
        assert!(reason.ends_with("install the Python package of 0.6.0 or later"), "{reason}");
        // A session may register ten times per second.
        sleep_thread(Duration::from_millis(200));
        run(&cluster, &format!("doctor --seed {}", cluster.address(1))).contains(&problem)
    });
}
