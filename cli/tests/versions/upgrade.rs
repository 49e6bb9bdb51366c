//! `coterie upgrade`, and the versions and view digests that the commands and the HTTP API show.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use coterie_common::net::Authenticator;
use coterie_common::net::observer::Observer;
use coterie_common::wire::codec::{decode, encode};
use coterie_common::wire::message::{Joiner, SessionMessage, ViewDigest};
use coterie_common::{Address, Build, Epoch, Message, RunId, Version, VersionRange, Wire};
use serde_json::{Value, json};

use crate::common::backup::save;
use crate::common::http::{get, http_address, json};
use crate::common::{
    ClusterLogs, LONG_TIMEOUTS, OLDEST_VERSION, POLL_INTERVAL, TestCluster, became_true, command, wait_until,
};
use crate::json_neighbour::JsonPeer;

const RELEASE: &str = env!("CARGO_PKG_VERSION");
const OPTIONS: [&str; 4] = ["--http", "0", LONG_TIMEOUTS[0], LONG_TIMEOUTS[1]];

/// Runs `coterie` in `directory`. Returns its exit code, and its stdout followed by its stderr.
fn coterie(directory: &Path, args: &[&str]) -> (i32, String) {
    let output = command().current_dir(directory).args(args).output().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Repeats a command until it exits with `code` and prints all of `parts`. Returns its output.
fn expect(directory: &Path, args: &[&str], code: i32, parts: &[&str]) -> String {
    let mut last = (0, String::new());
    let matched = became_true(|| {
        last = coterie(directory, args);
        last.0 == code && parts.iter().all(|part| last.1.contains(part))
    });
    assert!(matched, "{args:?}: expected {code} and {parts:?}, got {last:?}");
    last.1
}

fn prepare(seeds: usize, peers: usize, seed_options: &[&str]) -> TestCluster {
    let peer_options = [&OPTIONS[..], &["--messages", "0", "--tag", "zone=a"]].concat();
    TestCluster::prepare(seeds, peers, &[&OPTIONS, seed_options].concat(), &peer_options)
}

/// Starts a seed with `options`, after stopping it if it runs.
fn restart(cluster: &mut TestCluster, seed: usize, options: &[&str]) {
    if cluster.cluster.is_alive(seed) {
        cluster.stop(seed);
    }
    cluster.cluster.layout.seed_args = OPTIONS.iter().chain(options).map(|arg| (*arg).to_owned()).collect();
    cluster.start(seed);
}

fn wait_for_metric(node: SocketAddr, line: &str) {
    wait_until(line, || get(node, "/metrics").2.lines().any(|exported| exported == line));
}

fn build_info(max: u8) -> String {
    format!(r#"coterie_build_info{{release="{RELEASE}",min_version="8",max_version="{max}"}} 1"#)
}

/// A native member that states the build of the previous release. It only pings its seed and answers probes.
struct OlderMember {
    address: Address,
    listener: TcpListener,
    probes: Vec<TcpStream>,
    session: TcpStream,
}

impl OlderMember {
    const RUN_ID: RunId = RunId(7);

    fn register(cluster: &TestCluster, seed: usize) -> Self {
        let listener = TcpListener::bind((cluster.ip, 0)).unwrap();
        listener.set_nonblocking(true).unwrap();
        let address = listener.local_addr().unwrap().into();
        let session = TcpStream::connect(cluster.socket(seed)).unwrap();
        let mut member = OlderMember { address, listener, probes: Vec::new(), session };
        let versions = VersionRange { min: Version(1), max: Version::OLDEST };
        member.send(&Message::Versions(Build { versions, release: "0.5.0".to_owned() }));
        member.send(&Message::Session(SessionMessage::Register(Joiner::new(address, Self::RUN_ID))));
        member
    }

    fn send(&mut self, message: &Message) {
        self.session.write_all(&encode(message, Wire::Native, self.address)).unwrap();
    }

    /// Pings the seed and answers the pending probes.
    fn poll(&mut self) {
        self.send(&Message::Ping { nonce: 1 });
        while let Ok((mut probe, _)) = self.listener.accept() {
            let Some(nonce) = read_ping(&mut probe) else { continue };
            let run_id = Some(Self::RUN_ID);
            let pong = Message::Pong { nonce, address: self.address, run_id, incarnation: None, ready: true };
            // The prober may have timed out.
            let _ = probe.write_all(&encode(&pong, Wire::Native, self.address));
            self.probes.push(probe);
        }
    }
}

/// Returns the nonce if the first frame on `stream` is a ping.
fn read_ping(stream: &mut TcpStream) -> Option<u64> {
    let mut length = [0; 4];
    stream.read_exact(&mut length).ok()?;
    let mut frame = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut frame).ok()?;
    match decode(&frame).ok()?.message? {
        Message::Ping { nonce } => Some(nonce),
        _ => None,
    }
}

#[test]
fn upgrade_needs_every_seed_and_is_permanent() {
    let mut cluster = prepare(3, 1, &[OLDEST_VERSION]);
    cluster.start_all();
    let directory = &cluster.path().to_owned();
    let [first, second, third] = [0, 1, 2].map(|seed| cluster.address(seed).to_string());
    let too_old = |seed: &str| format!("{seed} supports only 8");
    expect(directory, &["upgrade"], 1, &[&too_old(&first), &too_old(&second), &too_old(&third)]);
    expect(directory, &["upgrade", "--to", "8"], 0, &["already at version 8"]);
    expect(directory, &["members", "--versions"], 0, &[&format!("versions=8-9 release={RELEASE} zone=a")]);
    wait_for_metric(http_address(&cluster, 0), &build_info(8));
    wait_for_metric(http_address(&cluster, 0), "coterie_cluster_version 8");

    restart(&mut cluster, 1, &[]);
    cluster.stop(2);
    for args in [&["upgrade"][..], &["upgrade", "--dry-run"], &["upgrade", "--seed", &second]] {
        let unreachable = format!("{third} is unreachable");
        wait_until("a refusal that names two seeds", || {
            let (code, printed) = coterie(directory, args);
            assert_eq!(code, 1, "{printed}");
            printed.contains(&too_old(&first)) && printed.contains(&unreachable) && !printed.contains(&second)
        });
    }
    let lines = [
        "\nversions: cluster version 8\n",
        &format!("\n  {first} versions=8 release={RELEASE}\n"),
        &format!("\n  {second} versions=8-9 release={RELEASE}\n"),
        &format!("\n  {third} versions=unknown release=unknown ("),
    ];
    expect(directory, &["status"], 0, &lines);

    restart(&mut cluster, 2, &[]);
    restart(&mut cluster, 0, &[]);
    expect(directory, &["upgrade", "--to", "10"], 1, &[&format!("{first} supports only 8-9")]);
    expect(directory, &["upgrade", "--to", "0"], 2, &["--to"]);
    expect(directory, &["upgrade", "--dry-run"], 0, &["every seed supports version 9", "be put back"]);
    expect(directory, &["status"], 0, &["cluster version 8"]);
    expect(directory, &["upgrade", "--large-views"], 0, &["enable large views by themselves"]);
    expect(directory, &["upgrade", "--large-views", "--dry-run"], 0, &["nothing was changed"]);
    expect(directory, &["upgrade", "--large-views", "--to", "9"], 2, &["--to"]);
    expect(directory, &["upgrade"], 0, &["from version 8 to version 9", "can no longer be put back"]);
    cluster.wait_for_all("UPGRADED", &cluster.seeds());
    expect(
        directory,
        &["explain", "--cluster"],
        0,
        &["the cluster version rose to 9", "actor: address 127."],
    );
    expect(directory, &["upgrade"], 0, &["already at version 9"]);
    expect(directory, &["upgrade", "--to", "8"], 1, &["cannot lower the cluster version from 9 to 8"]);

    restart(&mut cluster, 1, &[OLDEST_VERSION]);
    wait_until("the older seed to exit", || !cluster.cluster.is_alive(1));
    assert!(cluster.stderr().contains("is at version 9, but this seed supports 8"), "{}", cluster.stderr());
    expect(directory, &["upgrade"], 0, &["already at version 9"]);

    cluster.kill(0);
    cluster.kill(2);
    let mark = cluster.mark();
    cluster.seeds().into_iter().for_each(|seed| restart(&mut cluster, seed, &[]));
    cluster.wait_for("the seeds to listen", mark, &cluster.seeds(), |_, e| e.event == "LISTENING");
    for seed in cluster.seeds() {
        wait_for_metric(http_address(&cluster, seed), "coterie_cluster_version 9");
    }
    expect(
        directory,
        &["members", "--versions"],
        0,
        &[&format!("versions=8-9 release={RELEASE} lease=10s zone=a")],
    );
}

#[test]
fn upgrade_of_secure_cluster_needs_the_seeds_key() {
    let mut cluster = TestCluster::form_secure_with(3, 0, &[OLDEST_VERSION]);
    cluster.seeds().into_iter().for_each(|seed| restart(&mut cluster, seed, &[]));
    let client = tempfile::tempdir().unwrap();
    let client = client.path();
    let copy = |file: &str| std::fs::copy(cluster.path().join(file), client.join(file)).unwrap();
    copy("config.csv");
    expect(client, &["upgrade"], 1, &["needs a token (--token-file) or a seed's key"]);
    copy("join.token");
    expect(client, &["upgrade", "--token-file", "join.token", "--dry-run"], 0, &["every seed supports"]);
    expect(
        client,
        &["upgrade", "--token-file", "join.token"],
        1,
        &["needs the key of the seed that receives"],
    );
    expect(client, &["status", "--token-file", "join.token"], 0, &["cluster version 8"]);

    // A seed's host has only that seed's key. The command passes over the seeds that reject it.
    let key = format!("seed_{}_{}.key", cluster.ip, cluster.address(2).port());
    std::fs::copy(cluster.path().join(&key), client.join(&key)).unwrap();
    expect(client, &["upgrade"], 0, &["from version 8 to version 9"]);
    cluster.wait_for_all("UPGRADED", &cluster.seeds());
}

#[test]
fn joiner_receives_a_catalog_above_3_mib() {
    let mut cluster = prepare(1, 0, &[]);
    cluster.start_all();
    let directory = &cluster.path().to_owned();
    expect(directory, &["status"], 0, &[" instance_bytes=0/8000000\n"]);

    // Each member registers 64,000 bytes, so the last one unpacks more than 3 MiB when it joins.
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let join = async || {
        let join = coterie::join(format!("{}:0", cluster.ip)).seeds([cluster.address(0).to_string()]);
        let member = join.failure_timeout(Duration::from_secs(4)).await.unwrap();
        let register = async |id: &str| {
            let instance = coterie::ServiceInstance::new("web", 80).with_id(id);
            member.register(instance.with_tag("x".repeat(7_984))).await.unwrap();
        };
        // Concurrent registrations share updates, each of which goes to every member.
        let register_four =
            async |[a, b, c, d]: [&str; 4]| tokio::join!(register(a), register(b), register(c), register(d));
        tokio::join!(register_four(["a", "b", "c", "d"]), register_four(["e", "f", "g", "h"]));
        member
    };
    let _members: Vec<_> = (0..51).map(|_| runtime.block_on(join())).collect();
    expect(directory, &["status"], 0, &[" instance_bytes=3264000/8000000\n"]);
    expect(directory, &["status", "--format", "json"], 0, &[r#""large_views":true"#, r#""available":408"#]);
    wait_for_metric(http_address(&cluster, 0), r#"coterie_capacity_used{resource="instances"} 408"#);
    let file = save(&cluster);
    expect(directory, &["backup", "verify", file.to_str().unwrap()], 0, &["51 members"]);
}

#[test]
fn upgrade_lists_older_members_and_every_output_tells_members_apart() {
    let mut cluster = prepare(1, 1, &[OLDEST_VERSION]);
    cluster.start_all();
    let directory = &cluster.path().to_owned();
    restart(&mut cluster, 0, &[]);
    expect(directory, &["members", "--linearizable", "--versions"], 0, &["versions=8-9"]);
    let json_peer = JsonPeer::joined(&cluster);
    let mut older = OlderMember::register(&cluster, 0);
    let [native, json_member, previous] =
        [cluster.address(1).to_string(), json_peer.name(), older.address.to_string()];
    std::thread::scope(|scope| {
        // The member stops when the sender is dropped, also after a failed assertion.
        let (_running, stopped) = channel::<()>();
        scope.spawn(move || {
            let is_timeout = |error| error == RecvTimeoutError::Timeout;
            while stopped.recv_timeout(POLL_INTERVAL * 5).is_err_and(is_timeout) {
                older.poll();
            }
        });
        let current = format!(" versions=8-9 release={RELEASE} zone=a\n");
        let builds = [&current, " versions=json release=json\n", " versions=1-8 release=0.5.0\n"];
        expect(directory, &["members", "--versions"], 0, &builds);
        let listed = format!("(they keep working): 1\n  {previous} versions=1-8 release=0.5.0\n");
        let printed = expect(directory, &["upgrade"], 0, &["to version 9", &listed]);
        assert!(!printed.contains(&native) && !printed.contains(&json_member), "{printed}");

        for format in ["table", "json", "csv"] {
            let printed = expect(directory, &["members", "--format", format], 0, &[&native]);
            assert!(!printed.contains("version") && !printed.contains("build"), "{printed}");
        }
        let rows = [
            "address,incarnation,degree,tags,build,release,min_version,max_version\n",
            &format!(",zone=a,stated,{RELEASE},8,9\n"),
            ",,stated,0.5.0,1,8\n",
            ",,json,,,\n",
        ];
        expect(directory, &["members", "--versions", "--format", "csv"], 0, &rows);

        let stated = json!({"kind": "stated", "release": RELEASE, "min_version": 8, "max_version": 9});
        let expected = [
            (&native, stated.clone()),
            (&previous, json!({"kind": "stated", "release": "0.5.0", "min_version": 1, "max_version": 8})),
            (
                &json_member,
                json!({"kind": "json", "release": null, "min_version": null, "max_version": null}),
            ),
        ];
        let seed = http_address(&cluster, 0);
        wait_until("the members in the seed's API", || json(seed, "/v1/members").get(2).is_some());
        let served = json(seed, "/v1/versions");
        let printed = expect(directory, &["members", "--versions", "--format", "json"], 0, &[]);
        for output in [&served, &serde_json::from_str(&printed).unwrap()] {
            for (address, build) in &expected {
                let members = output["members"].as_array().unwrap();
                let member = members.iter().find(|member| member["address"] == address.as_str()).unwrap();
                assert_eq!(&member["build"], build, "{output}");
            }
        }
        assert_eq!((&served["cluster_version"], &served["seeds"][0]["build"]), (&json!(9), &stated));
        let status = json(seed, "/v1/seeds")["seeds"][0]["status"].take();
        assert_eq!((&status["cluster_version"], &status["build"]), (&json!(9), &stated));
        wait_for_metric(seed, &build_info(9));
        wait_for_metric(http_address(&cluster, 1), &build_info(9));

        wait_until("only the members without digests to be unverified", || {
            let agreement = json(seed, "/v1/agreement");
            assert_eq!(agreement["diverged"], json!([]));
            [json!([previous, json_member]), json!([json_member, previous])]
                .contains(&agreement["unverified"])
        });
    });
}

#[test]
fn status_does_not_wait_for_a_hung_seed() {
    let mut cluster = prepare(3, 0, &[]);
    cluster.start_all();
    cluster.pause(2);
    let hung = format!("{} versions=unknown release=unknown (no answer within 1s)", cluster.address(2));
    expect(cluster.path(), &["status"], 0, &["cluster version 9", &hung]);
    cluster.resume(2);
}

/// Opens a session as the only member, reports the digest that `alter` makes of the true one, and returns the seed's
/// `/v1/agreement` while that session is open.
fn agreement_after_digest(cluster: &TestCluster, alter: impl Fn(ViewDigest) -> ViewDigest) -> Value {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        let seed = cluster.address(0).to_string();
        let mut session = Observer::open(&Authenticator::default(), &seed).await.unwrap();
        let cluster_id = session.status().await.unwrap().cluster;
        session.send(SessionMessage::Cluster(cluster_id));
        let is_list = |message| match message {
            SessionMessage::List(roster) => Some(roster.view()),
            _ => None,
        };
        let view = session.request(SessionMessage::ListRequest { requester: None }, is_list).await.unwrap();
        let member = view.members().next().unwrap();
        session.send(SessionMessage::Open { member: member.id, run_id: member.life, epoch: view.epoch });
        session.send(SessionMessage::ViewDigest(alter(ViewDigest::of(&view))));
        session.status().await.unwrap();
        json(http_address(cluster, 0), "/v1/agreement")
    })
}

#[test]
fn agreement_names_member_whose_view_differs() {
    let mut cluster = prepare(1, 1, &[]);
    cluster.start_all();
    for node in [0, 1].map(|node| http_address(&cluster, node)) {
        wait_until("the member's digest", || {
            get(node, "/v1/agreement").0 == 200 && {
                let agreement = json(node, "/v1/agreement");
                agreement["nodes"] == 2 && agreement["unverified"] == json!([])
            }
        });
        assert_eq!(json(node, "/v1/agreement")["diverged"], json!([]));
    }
    let earlier = |digest: ViewDigest| ViewDigest { epoch: Epoch(digest.epoch.0 - 1), hash: !digest.hash };
    assert_eq!(agreement_after_digest(&cluster, earlier)["diverged"], json!([]));
    let different = |digest: ViewDigest| ViewDigest { hash: !digest.hash, ..digest };
    assert_eq!(
        agreement_after_digest(&cluster, different)["diverged"],
        json!([cluster.address(1).to_string()])
    );
}
