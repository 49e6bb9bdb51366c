//! Checks each row of the table in `docs/concepts/outages.md` against every output of real nodes.
//!
//! Each test has a *survivor*, which keeps running, and a *ghost*, which leads an election and is killed while the seeds
//! cannot notice. An output that still has the ghost serves the last view.

use std::fs;
use std::path::{Path, PathBuf};

use coterie::LocalMember;
use coterie_common::base::clock::Clock;
use coterie_common::base::limits::REJOIN_TIME;
use coterie_common::{Instant, Role};
use tokio::runtime::Runtime;

use super::add_peer;
use super::dig::dig;
use crate::common::backup::{lose_seeds, restore, save};
use crate::common::http::{get, http_address, json};
use crate::common::{ClusterLogs, DEADLINE, TestCluster, became_true, run, wait_for_success, wait_until};

const SURVIVOR_PORT: u16 = 61;
const GHOST_PORT: u16 = 62;

/// What an output shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shown {
    Current,
    Last,
    Unavailable,
    /// A list without the survivor. The table never allows it.
    Incomplete,
}

/// The table's two columns: members and services, and leaders.
type Row = [Shown; 2];

/// The name of an output, its column, and what it shows.
type Output = (&'static str, usize, Shown);

const CURRENT: Row = [Shown::Current; 2];
const LAST: Row = [Shown::Last; 2];

/// Returns the row of the manual's table for a state and a kind of node.
fn row(state: &str, node: &str) -> Row {
    let start = format!("| {state} | {node} | ");
    let manual = include_str!("../../../../docs/concepts/outages.md");
    let mut cells = manual.lines().find_map(|line| line.strip_prefix(&start)).expect(&start).split(" | ");
    [(); 2].map(|()| match cells.next().unwrap().split([' ', '.', ',']).next().unwrap() {
        "Current" => Shown::Current,
        "Last" => Shown::Last,
        "Unavailable" => Shown::Unavailable,
        other => panic!("unknown cell {other}"),
    })
}

/// Classifies a list by the words that stand for the survivor and the ghost in it.
fn classify(list: Option<String>, survivor: &str, ghost: &str) -> Shown {
    match list {
        None => Shown::Unavailable,
        Some(list) if !list.contains(survivor) => Shown::Incomplete,
        Some(list) if list.contains(ghost) => Shown::Last,
        Some(_) => Shown::Current,
    }
}

fn library_catalog(member: &LocalMember) -> Shown {
    let ports: Vec<_> =
        member.catalog().available_endpoints("web").iter().map(|it| it.instance.port).collect();
    classify(Some(format!("{ports:?}")), &SURVIVOR_PORT.to_string(), &GHOST_PORT.to_string())
}

struct Fixture {
    cluster: TestCluster,
    seed_options: String,
    /// A peer that only reads.
    reader: usize,
    survivor: usize,
    ghost: usize,
}

impl Fixture {
    /// Starts the seeds and the three peers, and waits until the first seed and the reader show all of them.
    fn start(seeds: usize, seed_options: &str) -> Self {
        let cluster = TestCluster::prepare(seeds, 0, &[], &[]);
        let template = "{% for m in members %}{{ m.tags.name | default('') }} {% endfor %}\n\
                        {% for i in services.web %}{{ i.address }} {% endfor %}";
        fs::write(cluster.path().join("template"), template).unwrap();
        let seed_options = seed_options.to_owned();
        let mut fixture = Fixture { cluster, seed_options, reader: 0, survivor: 0, ghost: 0 };
        (0..seeds).for_each(|seed| fixture.start_node(seed));
        let mut add =
            |name: &str, more: String| add_peer(&mut fixture.cluster, &format!("--tag name={name} {more}"));
        let survivor = add("survivor", format!("--service web:{SURVIVOR_PORT}"));
        let ghost = add("ghost", format!("--service web:{GHOST_PORT} --campaign jobs"));
        let reader = fixture.add_reader();
        fixture = Fixture { reader, survivor, ghost, ..fixture };
        [0, reader].into_iter().for_each(|node| fixture.wait_for(node, LAST));
        fixture
    }

    fn file(&self, node: usize, name: &str) -> PathBuf {
        self.cluster.path().join(format!("{name}-{node}"))
    }

    /// Gives all outputs to `node`, which must start next, and deletes the files of its earlier runs.
    fn configure(&mut self, node: usize) {
        let [hosts, rendered, events, deaths] = ["hosts", "rendered", "events", "deaths"].map(|name| {
            let file = self.file(node, name);
            let _ = fs::remove_file(&file);
            file.display().to_string()
        });
        let template = self.cluster.path().join("template");
        let words = |text: &str| text.split_whitespace().map(str::to_owned).collect::<Vec<_>>();
        let mut options = words(&format!(
            "--dns 0 --http 0 --hosts-file {hosts} --template {}:{rendered}",
            template.display()
        ));
        options.extend(["--on-event".to_owned(), format!("cat >> {events}")]);
        options.extend(["--on-death".to_owned(), format!("cat >> {deaths}")]);
        let layout = &mut self.cluster.cluster.layout;
        layout.seed_args = [options.clone(), words(&self.seed_options)].concat();
        layout.peer_args = [options, words("--messages 0")].concat();
    }

    fn start_node(&mut self, node: usize) {
        self.configure(node);
        let starts =
            |cluster: &TestCluster| cluster.whole_log(node).iter().filter(|e| e.event == "LISTENING").count();
        let before = starts(&self.cluster);
        self.cluster.start(node);
        wait_until("the node to listen", || starts(&self.cluster) > before);
    }

    fn add_reader(&mut self) -> usize {
        let peer = self.cluster.cluster.add(Role::Peer).unwrap();
        self.start_node(peer);
        peer
    }

    /// Reads every output of `node`.
    fn outputs(&self, node: usize) -> Vec<Output> {
        let (dns, http) = (self.cluster.server_address(node, "dns"), http_address(&self.cluster, node));
        let query = |query: &str| Some(dig(dns, query)).filter(|text| !text.contains("SERVFAIL"));
        let route = |path| match get(http, path) {
            (200, _, body) => Some(body),
            (503, ..) => None,
            other => panic!("{path}: {other:?}"),
        };
        let file = |name| fs::read_to_string(self.file(node, name)).ok().filter(|text| !text.is_empty());
        let command = |name| {
            let output = run(&[name, "--seed", &self.cluster.address(node).to_string()]);
            output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
        };
        let member = |name, list| (name, 0, classify(list, "survivor", "ghost"));
        let [survivor, ghost] = [SURVIVOR_PORT, GHOST_PORT].map(|port| format!("{}:{port}", self.cluster.ip));
        // A member's port may start with the same digits.
        let service = |name, list: Option<String>| {
            let words = list.map(|list| list.replace(['"', '\n'], " ") + " ");
            (name, 0, classify(words, &format!("{survivor} "), &format!("{ghost} ")))
        };
        let ghost_port = self.cluster.address(self.ghost).port();
        let leader = |name, list, before| (name, 1, classify(list, "", &format!("{before}{ghost_port}")));

        let names = ["survivor", "ghost"].map(|name| {
            query(&format!("{name}.member.coterie"))
                .map(|text| if text.contains("NOERROR") { name } else { "" })
        });
        let mut outputs = vec![
            member("DNS members", names.into_iter().collect()),
            member("/v1/view", route("/v1/view")),
            member("/v1/members", route("/v1/members")),
            member("hosts file", file("hosts")),
            member("template members", file("rendered")),
        ];
        let is_seed = self.cluster.seeds().contains(&node);
        outputs.extend(is_seed.then(|| member("coterie members", command("members"))));
        let records = query("web.service.coterie SRV");
        let records = classify(records, &format!("1 1 {SURVIVOR_PORT} "), &format!("1 1 {GHOST_PORT} "));
        outputs.extend([
            ("DNS services", 0, records),
            service("/v1/services", route("/v1/services")),
            service("/v1/services/web", route("/v1/services/web")),
            service("Prometheus", route("/v1/prometheus/targets")),
            service("template services", file("rendered")),
            leader("DNS leader", query("jobs.leader.coterie SRV"), "1 1 "),
            leader("/v1/elections/jobs", route("/v1/elections/jobs"), ":"),
            leader("/v1/elections", route("/v1/elections"), ":"),
        ]);
        outputs.extend(is_seed.then(|| service("coterie services", command("services"))));
        outputs.extend(is_seed.then(|| leader("coterie elections", command("elections"), ":")));
        outputs
    }

    fn deviations(&self, node: usize, row: Row) -> Vec<Output> {
        self.outputs(node).into_iter().filter(|(_, column, shown)| *shown != row[*column]).collect()
    }

    #[track_caller]
    fn assert_shows(&self, node: usize, row: Row) {
        assert_eq!(self.deviations(node, row), [], "node {node} should show {row:?}");
    }

    #[track_caller]
    fn wait_for(&self, node: usize, row: Row) {
        became_true(|| self.deviations(node, row).is_empty());
        self.assert_shows(node, row);
    }

    /// Returns the number of `view` events that `--on-event` got. Asserts that each had the survivor.
    fn hook_views(&self, node: usize) -> usize {
        let events = fs::read_to_string(self.file(node, "events")).unwrap_or_default();
        let events = serde_json::Deserializer::from_str(&events).into_iter::<serde_json::Value>();
        let views: Vec<_> = events.flatten().filter(|event| event["event"] == "view").collect();
        assert!(views.iter().all(|view| view.to_string().contains("survivor")), "{views:?}");
        views.len()
    }
}

#[test]
fn outputs_match_the_manual_from_a_lost_quorum_to_a_recovery() {
    let mut fixture = Fixture::start(3, "");
    let Fixture { reader, ghost, .. } = fixture;
    let id = json(http_address(&fixture.cluster, 0), "/v1/seeds")["cluster"].as_str().unwrap().to_owned();
    let mark = fixture.cluster.mark();
    [1, 2, ghost].into_iter().for_each(|node| fixture.cluster.kill(node));
    fixture.cluster.wait_for("the loss of the quorum", mark, &[0], |_, event| event.event == "QUORUM_LOST");
    fixture.assert_shows(0, row("No quorum", "Seed"));
    fixture.assert_shows(reader, row("No quorum", "Peer"));

    fixture.cluster.kill(0);
    wait_until("the reader to notice", || get(http_address(&fixture.cluster, reader), "/ready").0 == 503);
    fixture.assert_shows(reader, row("Cut off", "Peer"));

    fixture.start_node(0);
    let starting = fixture.add_reader();
    fixture.assert_shows(0, row("Starting", "Seed"));
    fixture.assert_shows(starting, row("Starting", "Peer"));
    assert_eq!([0, starting].map(|node| fixture.hook_views(node)), [0, 0]);

    fixture.cluster.kill(0);
    fixture.seed_options = format!("--force-new-cluster {id}");
    fixture.start_node(0);
    wait_until("the reader to follow", || {
        let outputs = fixture.outputs(reader);
        assert!(outputs.iter().all(|it| matches!(it.2, Shown::Last | Shown::Current)), "{outputs:?}");
        outputs.iter().all(|it| it.2 == Shown::Current)
    });
    fixture.wait_for(0, row("Recovered", "Seed"));
    [reader, starting].into_iter().for_each(|peer| fixture.wait_for(peer, row("Recovered", "Peer")));
    assert!(!fixture.cluster.stderr().contains("after a restore"), "a recovery needs no rejoin period");
}

#[test]
fn peer_with_a_lapsed_lease_does_not_name_itself_as_the_leader() {
    let mut fixture = Fixture::start(1, "--lease 3s");
    let runtime = Runtime::new().unwrap();
    let join =
        coterie::join(format!("{}:0", fixture.cluster.ip)).seeds([fixture.cluster.address(0).to_string()]);
    let member = runtime.block_on(join.into_future()).unwrap();
    let leadership = runtime.block_on(member.election("library").campaign()).unwrap();
    assert_eq!(member.election("library").leader().map(|leader| leader.id), Some(leadership.id()));
    let leader = add_peer(&mut fixture.cluster, "--http 0 --campaign own");
    fixture.cluster.wait_for_all("LEADING", &[leader]);
    let (dns, http) = (fixture.cluster.server_address(leader, "dns"), http_address(&fixture.cluster, leader));

    fixture.cluster.kill(0);
    wait_until("the lease to lapse", || get(http, "/v1/elections/own").0 == 503);
    assert_eq!(get(http, "/v1/elections").0, 503);
    assert!(dig(dns, "own.leader.coterie").contains("SERVFAIL"));
    assert_eq!(json(http, "/v1/elections/jobs")["leader"]["name"], "ghost");
    wait_until("the library's lease to lapse", || member.election("library").leader().is_none());
    assert!(member.election("jobs").leader().is_some());
    fixture.assert_shows(fixture.reader, row("Lease lapsed", "Peer"));

    fixture.start_node(0);
    wait_until("a leader", || get(http, "/v1/elections/own").2.contains("token"));
}

/// Restores `backup`. The ghost never returns, so only the period ends the wait.
///
/// Within the period, the seed restarts, a seed is added, two members start, and one dies.
fn check_restore(mut fixture: Fixture, backup: &Path) {
    let Fixture { reader, survivor, ghost, .. } = fixture;
    let runtime = Runtime::new().unwrap();
    let (ip, seed) = (fixture.cluster.ip, fixture.cluster.address(0).to_string());
    let join = || coterie::join(format!("{ip}:0")).seeds([seed.clone()]).into_future();
    let library = runtime.block_on(join()).unwrap();
    let victim = add_peer(&mut fixture.cluster, "");
    let reader_http = http_address(&fixture.cluster, reader);
    wait_until("all members", || json(reader_http, "/v1/members").as_array().unwrap().len() == 5);
    lose_seeds(&mut fixture.cluster);
    fixture.cluster.kill(ghost);
    let before = json(reader_http, "/v1/view");

    // No node's period starts before this clock, so none can end before it shows `REJOIN_TIME`.
    let clock = Clock::start();
    let may_be_over = || clock.now() >= Instant::START + REJOIN_TIME;
    let mark = fixture.cluster.mark();
    fixture.configure(0);
    restore(&mut fixture.cluster, backup);
    let starting = fixture.add_reader();
    let joining = runtime.spawn(join());
    fixture.cluster.wait_for("the rejoin", mark, &[reader, survivor, victim], |_, e| e.event == "JOINED");
    fixture.cluster.kill(victim);
    let dead = format!("\"address\":\"{}\"", fixture.cluster.address(victim));
    for node in [0, reader] {
        wait_until("--on-death", || {
            fs::read_to_string(fixture.file(node, "deaths")).is_ok_and(|it| it.contains(&dead))
        });
    }
    fixture.cluster.kill(0);
    fixture.start_node(0);
    let added = fixture.cluster.cluster.add(Role::Seed).unwrap();
    wait_for_success(&["seed-add", &fixture.cluster.address(added).to_string(), "--seed", &seed]);
    fixture.start_node(added);

    let (seeds, starters) = (row("Restored", "Seed"), row("Restored", "Peer that starts"));
    let mut waiting =
        vec![(reader, row("Restored", "Peer")), (0, seeds), (added, seeds), (starting, starters)];
    wait_until("the end of the period", || {
        let (view, catalog, has_joined) =
            (json(reader_http, "/v1/view"), library_catalog(&library), joining.is_finished());
        assert!(
            may_be_over() || (view == before && !has_joined),
            "{view} after {before}, joined: {has_joined}"
        );
        assert!(catalog == Shown::Last || (catalog == Shown::Current && may_be_over()), "{catalog:?}");
        waiting.retain(|(node, row)| {
            let wrong = fixture.deviations(*node, *row);
            let is_over = may_be_over() && wrong.iter().all(|it| it.2 == Shown::Current);
            assert!(wrong.is_empty() || is_over, "node {node} should show {row:?}: {wrong:?}");
            wrong.is_empty()
        });
        waiting.is_empty()
    });
    let nodes = [reader, 0, added, starting];
    nodes.into_iter().for_each(|node| fixture.wait_for(node, CURRENT));
    wait_until("--on-event", || nodes.map(|node| fixture.hook_views(node)) == [2, 1, 1, 1]);
    let clusters =
        nodes.map(|node| json(http_address(&fixture.cluster, node), "/v1/view")["cluster_id"].clone());
    assert!(clusters.iter().all(|id| *id == clusters[0] && *id != before["cluster_id"]), "{clusters:?}");
    let joined = runtime.block_on(async { tokio::time::timeout(DEADLINE, joining).await });
    let joined = joined.unwrap().unwrap().unwrap();
    assert_eq!(library_catalog(&joined), Shown::Current);
    wait_until("the library's new catalog", || library_catalog(&library) == Shown::Current);
}

#[test]
fn outputs_match_the_manual_after_a_restore() {
    let fixture = Fixture::start(1, "--lease 2s");
    let backup = save(&fixture.cluster);
    check_restore(fixture, &backup);
}
