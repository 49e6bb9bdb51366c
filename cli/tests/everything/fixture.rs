//! The cluster with all features on, and the state that its nodes must report.
//!
//! The cluster is secure and has three seeds that grant leases. One seed holds it at version 8 until the first case.
//!
//! | Member | What it is |
//! |---|---|
//! | `web` | A peer with a service. It leads `scheduler`, which it took over from `dead`. It owns the shards of `jobs`. |
//! | `drained` | A peer with the same service and shard group, in maintenance mode. |
//! | `older` | A member that supports only version 8. |
//! | `dead` | A peer with another service. It was killed. |

use std::fmt::Debug;
use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

use coterie_common::net::key_file::{SEED_KEY_FILE, key_file_of, read_key};
use coterie_common::net::ports;
use coterie_common::net::token_file::read_token;
use coterie_common::{Address, Restriction, Rights, Role, Token, Version};
use coterie_local_cluster::{Layout, NodeProcess};
use serde_json::{Value, json};

use super::older_member::OlderMember;
use crate::common::http::{get, http_address, http_request};
use crate::common::{
    ClusterLogs, LONG_TIMEOUTS, OLDEST_VERSION, TestCluster, became_true, command, program, unique_ip,
};

/// The indexes of the seeds and of the two running peers.
pub(super) const SEEDS: [usize; 3] = [0, 1, 2];
pub(super) const WEB: usize = 4;
pub(super) const DRAINED: usize = 5;

/// The seed that supports only version 8 at first.
pub(super) const HELD_BACK: usize = 2;

pub(super) const LEASE: &str = "3s";
pub(super) const RELEASE: &str = env!("CARGO_PKG_VERSION");
const SHARD_GROUP: &str = "--shard-group=jobs:4";
pub(super) const HTTP_TOKEN: &str = "secret";

/// The protocol that a member speaks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Protocol {
    Latest,
    Oldest,
    #[allow(dead_code, reason = "only the program with Python members uses it")]
    Json,
}

/// What an operator's command presents to the nodes.
#[derive(Clone, Copy, Debug)]
pub(super) enum Credentials {
    SeedKeys,
    JoinToken,
    ReadOnlyToken,
}

/// What the cluster must report about one member.
#[derive(Clone, Debug)]
pub(crate) struct Expected {
    pub(crate) address: Address,
    pub(crate) incarnation: u64,
    pub(crate) protocol: Protocol,
    /// The value of its only tag, `name`.
    pub(crate) name: Option<&'static str>,
    /// The port of its service `web`.
    pub(crate) web_port: Option<u16>,
    pub(crate) is_draining: bool,
    /// The election in which it is the only candidate.
    pub(crate) leads: Option<&'static str>,
    /// The file to which it writes the broadcasts that it receives.
    pub(crate) log: PathBuf,
}

impl Expected {
    pub(super) fn tags(&self) -> Value {
        self.name.map_or_else(|| json!({}), |name| json!({"name": name}))
    }

    /// Returns the tags as the tables print them.
    pub(super) fn tags_text(&self) -> String {
        self.name.map_or_default(|name| format!(" name={name}"))
    }

    pub(super) fn json(&self) -> Value {
        let services =
            self.web_port.map_or_else(|| json!({}), |port| json!({"web": {"port": port, "healthy": true}}));
        json!({"address": self.address.to_string(), "incarnation": self.incarnation, "tags": self.tags(),
            "services": services, "draining": self.is_draining})
    }

    pub(super) fn instance_address(&self) -> String {
        format!("{}:{}", self.address.ip(), self.web_port.unwrap())
    }

    pub(super) fn instance_json(&self) -> Value {
        json!({"address": self.instance_address(), "member": self.address.to_string(), "incarnation": self.incarnation,
            "healthy": true, "draining": self.is_draining, "available": !self.is_draining, "tags": self.tags()})
    }

    pub(super) fn election_json(&self) -> Value {
        let leader =
            json!({"address": self.address.to_string(), "incarnation": self.incarnation, "name": self.name});
        json!({"election": self.leads, "leader": leader})
    }

    pub(super) fn build_json(&self) -> Value {
        match self.protocol {
            Protocol::Latest => latest_build(),
            Protocol::Oldest => json!({"kind": "stated", "max_version": Version::OLDEST.0}),
            Protocol::Json => json!({"kind": "json"}),
        }
    }
}

pub(super) fn latest_build() -> Value {
    json!({"kind": "stated", "release": RELEASE, "min_version": Version::OLDEST.0, "max_version": Version::LATEST.0})
}

/// Returns whether `found` equals `expected`, apart from further keys in objects that are not empty.
pub(super) fn fits(found: &Value, expected: &Value) -> bool {
    match (found, expected) {
        (Value::Object(found), Value::Object(expected)) if !expected.is_empty() => {
            expected.iter().all(|(key, value)| found.get(key).is_some_and(|found| fits(found, value)))
        }
        (Value::Array(found), Value::Array(expected)) => {
            found.len() == expected.len()
                && found.iter().zip(expected).all(|(found, value)| fits(found, value))
        }
        _ => found == expected,
    }
}

pub(crate) struct Fixture {
    pub(crate) cluster: TestCluster,
    /// The present members, sorted by address.
    pub(super) members: Vec<Expected>,
    pub(super) dead: Expected,
    /// The seeds that vote.
    pub(super) seeds: Vec<usize>,
    pub(super) credentials: Credentials,
    older: Option<OlderMember>,
    /// The members that other programs run.
    others: Vec<NodeProcess>,
}

/// Returns the options of every seed and peer, followed by `more`. Nodes run in the cluster's directory.
pub(super) fn node_options(cluster: &TestCluster, more: &[&str]) -> Vec<String> {
    let token = cluster.path().join("http.token").display().to_string();
    [&["--http", "0", "--http-token", &token], &LONG_TIMEOUTS[..], more]
        .concat()
        .into_iter()
        .map(String::from)
        .collect()
}

impl Fixture {
    pub(crate) fn start() -> Self {
        let layout = Layout {
            ip: unique_ip(),
            program: program(),
            secure: true,
            ..Layout::for_current_exe(3, 0).unwrap()
        };
        let mut cluster = TestCluster::from_layout(tempfile::tempdir().unwrap(), layout);
        std::fs::write(cluster.path().join("http.token"), HTTP_TOKEN).unwrap();
        cluster.cluster.layout.seed_args = node_options(&cluster, &["--lease", LEASE, OLDEST_VERSION]);
        cluster.start(HELD_BACK);
        cluster.cluster.layout.seed_args = node_options(&cluster, &["--lease", LEASE, "--first-epoch=0"]);
        cluster.start_all();

        let (victim, mut dead) =
            start_peer(&mut cluster, "dead", &["--service=api:8000", "--campaign=scheduler"]);
        dead.leads = Some("scheduler");
        cluster.wait_for_all("LEADING", &[victim]);
        let (_, web) =
            start_peer(&mut cluster, "web", &["--service=web:8001", "--campaign=scheduler", SHARD_GROUP]);
        let (_, drained) = start_peer(&mut cluster, "drained", &["--service=web:8002", SHARD_GROUP]);
        let mut fixture = Fixture {
            cluster,
            members: Vec::new(),
            dead,
            seeds: SEEDS.into(),
            credentials: Credentials::SeedKeys,
            older: None,
            others: Vec::new(),
        };
        fixture.expect(Expected { web_port: Some(8_001), leads: Some("scheduler"), ..web });
        fixture.expect(Expected { web_port: Some(8_002), is_draining: true, ..drained });

        let older = fixture.new_member(Protocol::Oldest, Some("older"));
        let tags = [("name".to_owned(), "older".to_owned())].into();
        let timeout = humantime::parse_duration(LONG_TIMEOUTS[1]).unwrap();
        fixture.older =
            Some(OlderMember::start(older.address, tags, timeout, fixture.cluster.path(), &older.log));
        fixture.expect(older);

        fixture.stdout(&format!("drain {}", fixture.cluster.address(DRAINED)));
        fixture.cluster.kill(victim);
        fixture.wait_for_state();
        fixture
    }

    /// Describes a member at a free address, without a service or an election.
    pub(crate) fn new_member(&self, protocol: Protocol, name: Option<&'static str>) -> Expected {
        let address = ports::free(self.cluster.ip, 1).unwrap()[0];
        let log = self.cluster.path().join(format!("member_{}.txt", address.port()));
        Expected {
            address,
            incarnation: 0,
            protocol,
            name,
            web_port: None,
            is_draining: false,
            leads: None,
            log,
        }
    }

    /// Runs `command` in the cluster's directory as the member `expected`, and waits until it has joined.
    #[allow(dead_code, reason = "only the program with Python members uses it")]
    pub(crate) fn add_member(&mut self, command: &mut Command, expected: Expected) {
        command
            .current_dir(self.cluster.path())
            .stdin(Stdio::piped())
            .stdout(File::create(&expected.log).unwrap());
        self.others.push(NodeProcess::spawn(command).unwrap());
        self.expect(expected);
        self.wait_for_state();
    }

    /// Waits until every seed has admitted a member, and adds it to the expected state.
    pub(super) fn expect(&mut self, mut member: Expected) {
        member.incarnation = wait_for_admission(&mut self.cluster, &self.seeds, 0, member.address);
        self.members.push(member);
        self.members.sort_by_key(|member| member.address);
    }

    pub(super) fn member(&mut self, name: &str) -> &mut Expected {
        self.members.iter_mut().find(|member| member.name == Some(name)).unwrap()
    }

    pub(super) fn instances(&self) -> impl Iterator<Item = &Expected> {
        self.members.iter().filter(|member| member.web_port.is_some())
    }

    /// Returns the leaders, sorted by election.
    pub(super) fn leaders(&self) -> Vec<&Expected> {
        let mut leaders: Vec<&Expected> =
            self.members.iter().filter(|member| member.leads.is_some()).collect();
        leaders.sort_by_key(|member| member.leads);
        leaders
    }

    /// Returns the seeds' addresses, in the order of the seed list.
    pub(super) fn seed_names(&self) -> Vec<String> {
        self.seeds.iter().map(|seed| self.cluster.address(*seed).to_string()).collect()
    }

    pub(super) fn view_json(&self) -> Value {
        json!({"members": Value::from_iter(self.members.iter().map(Expected::json))})
    }

    pub(super) fn service_json(&self) -> Value {
        json!({"service": "web", "instances": Value::from_iter(self.instances().map(Expected::instance_json))})
    }

    pub(super) fn elections_json(&self) -> Value {
        json!({"elections": Value::from_iter(self.leaders().into_iter().map(Expected::election_json))})
    }

    /// Waits until every seed and peer has the expected members, services and leaders.
    pub(super) fn wait_for_state(&self) {
        self.wait_for_json("GET /v1/view", &self.view_json());
        self.wait_for_json("GET /v1/elections", &self.elections_json());
    }

    /// Repeats `read` until its result satisfies `is_expected`, because a node may lag. Returns that result.
    #[track_caller]
    pub(super) fn wait_for<T: Debug>(
        &self,
        expected: impl Debug,
        mut read: impl FnMut() -> T,
        is_expected: impl Fn(&T) -> bool,
    ) -> T {
        let mut last = None;
        let was_found = became_true(|| is_expected(last.insert(read())));
        assert!(was_found, "expected {expected:?}\nfound {last:?}\nstderr:\n{}", self.cluster.stderr());
        last.unwrap()
    }

    // ---- commands ----

    /// Returns the command with the words of `line`, and the present credentials.
    pub(super) fn command(&self, line: &str) -> Command {
        let mut command = command();
        command.args(line.split(' ')).current_dir(self.cluster.path()).stdin(Stdio::null());
        let token = match self.credentials {
            Credentials::SeedKeys => return command,
            Credentials::JoinToken => "../join.token",
            Credentials::ReadOnlyToken => "../read-only.token",
        };
        // A command would find the keys beside the seed list.
        let directory = self.cluster.path().join("without_keys");
        std::fs::create_dir_all(&directory).unwrap();
        std::fs::copy(self.cluster.path().join("config.csv"), directory.join("config.csv")).unwrap();
        command.current_dir(directory).env("COTERIE_TOKEN_FILE", token);
        command
    }

    /// Signs the token of `Credentials::ReadOnlyToken`.
    pub(super) fn write_read_only_token(&self) {
        let seed = self.cluster.address(0);
        let key_file = key_file_of(SEED_KEY_FILE, &seed.ip().to_string(), seed.port());
        let key = read_key(&self.cluster.path().join(key_file)).unwrap().secret;
        let until = read_token(&self.cluster.path().join("join.token")).unwrap().until;
        let restriction = Restriction { name: None, rights: Rights::ReadOnly };
        let token = Token::signed(&key, 1, until, Token::REUSABLE).restricted(&key, restriction);
        std::fs::write(self.cluster.path().join("read-only.token"), token.to_string()).unwrap();
    }

    pub(super) fn run(&self, line: &str) -> Output {
        self.command(line).output().unwrap()
    }

    /// Runs a command once. It must succeed.
    #[track_caller]
    pub(super) fn stdout(&self, line: &str) -> String {
        let output = self.run(line);
        assert!(output.status.success(), "{line}: {output:?}\n{}", self.cluster.stderr());
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs a command once. It must fail and name `cause`.
    #[track_caller]
    pub(super) fn assert_fails(&self, line: &str, cause: &str) {
        let output = self.run(line);
        let names_cause = String::from_utf8_lossy(&output.stderr).contains(cause);
        assert!(output.status.code() == Some(1) && names_cause, "{line}: no {cause:?} in {output:?}");
    }

    /// Repeats a command until it succeeds. For commands that a seed or member must answer within a second.
    #[track_caller]
    pub(super) fn wait_for_success(&self, line: &str) -> String {
        let output = self.wait_for(line, || self.run(line), |output| output.status.success());
        String::from_utf8(output.stdout).unwrap()
    }

    // ---- HTTP ----

    pub(super) fn http(&self, node: usize) -> SocketAddr {
        http_address(&self.cluster, node)
    }

    /// Returns the nodes that serve HTTP.
    pub(super) fn servers(&self) -> Vec<usize> {
        [&self.seeds[..], &[WEB, DRAINED]].concat()
    }

    /// Waits until every seed and peer answers `request`, such as `GET /v1/view`, with JSON that fits `expected`.
    #[track_caller]
    pub(super) fn wait_for_json(&self, request: &str, expected: &Value) {
        self.wait_for_body(request, expected.to_string(), |body| {
            serde_json::from_str(body).is_ok_and(|found| fits(&found, expected))
        });
    }

    /// Waits until every seed and peer answers `request` with status 200 and a body that satisfies `is_expected`.
    #[track_caller]
    pub(super) fn wait_for_body(
        &self,
        request: &str,
        expected: impl Debug,
        is_expected: impl Fn(&str) -> bool,
    ) {
        let path = request.strip_prefix("GET ").unwrap();
        for node in self.servers() {
            let http = self.http(node);
            let is_answer = |(status, _, body): &(u16, String, String)| *status == 200 && is_expected(body);
            self.wait_for((path, node, &expected), || get(http, path), is_answer);
        }
    }

    /// Sends a write with the HTTP token, and returns the status and the body.
    pub(super) fn write(&self, node: usize, request: &str, body: &str) -> (u16, String) {
        let head = format!("{request} HTTP/1.1\r\nAuthorization: Bearer {HTTP_TOKEN}");
        let (status, _, body) = http_request(self.http(node), &head, body);
        (status, body)
    }
}

/// Starts a peer with a name and `options`, and waits until it has joined. Returns its index and its description.
pub(super) fn start_peer(
    cluster: &mut TestCluster,
    name: &'static str,
    options: &[&str],
) -> (usize, Expected) {
    let tag = format!("--tag=name={name}");
    let options = [&["--messages=0", "--log-events=all", "--accept-tag-changes", &tag], options].concat();
    cluster.cluster.layout.peer_args = node_options(cluster, &options);
    let peer = cluster.cluster.add(Role::Peer).unwrap();
    cluster.start(peer);
    cluster.wait_for_all("JOINED", &[peer]);
    let record = cluster.cluster.nodes[peer].record.clone();
    let expected = Expected {
        address: record.address,
        incarnation: wait_for_admission(cluster, &[0], 0, record.address),
        protocol: Protocol::Latest,
        name: Some(name),
        web_port: None,
        is_draining: false,
        leads: None,
        log: record.log,
    };
    (peer, expected)
}

/// Waits until `seeds` have logged the admission of `address` since `mark`, and returns its incarnation.
pub(super) fn wait_for_admission(
    cluster: &mut TestCluster,
    seeds: &[usize],
    mark: usize,
    address: Address,
) -> u64 {
    let address = address.to_string();
    let is_admission =
        |event: &coterie_local_cluster::LogEvent| event.event == "REGISTERED" && event.get("peer") == address;
    cluster.wait_for(&format!("the admission of {address}"), mark, seeds, |_, event| is_admission(event));
    let (_, admission) = cluster.seen[mark..].iter().find(|(_, event)| is_admission(event)).unwrap();
    admission.number("incarnation").unwrap()
}
