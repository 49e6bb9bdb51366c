//! Runs the unmodified compose file with each installed version of Compose, and then the documented fault examples.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;

use coterie_lab::Reaper;

use super::common::wait_until;

/// An address range that no lab uses.
const NET: &str = "10.213.251";

/// The image that the compose file names.
const IMAGE: &str = "coterie:demo";

/// A Compose project on a copy of the compose file and its mounts, so that the test has its own logs.
struct Composed {
    _reaper: Reaper,
    files: tempfile::TempDir,
    tool: Vec<&'static str>,
    project: String,
}

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).unwrap().to_owned()
}

fn output(program: &str, args: &[&str]) -> String {
    let output = Command::new(program).args(args).output().unwrap();
    assert!(output.status.success(), "{program} {args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

/// Returns the installed versions of Compose: the `docker-compose` program and the `docker compose` plugin.
fn tools() -> Vec<Vec<&'static str>> {
    let all = [vec!["docker-compose"], vec!["docker", "compose"]];
    let is_installed = |tool: &Vec<&str>| {
        let version = Command::new(tool[0]).args(&tool[1..]).arg("version").output();
        version.is_ok_and(|output| output.status.success())
    };
    let tools: Vec<_> = all.into_iter().filter(is_installed).collect();
    assert!(!tools.is_empty(), "Docker Compose is not installed");
    tools
}

impl Composed {
    fn new(tool: Vec<&'static str>) -> Self {
        let files = tempfile::tempdir().unwrap();
        std::fs::create_dir(files.path().join("docker")).unwrap();
        for file in ["docker-compose.yml", "docker/secure.yml", "docker/seeds.csv"] {
            std::fs::copy(root().join(file), files.path().join(file)).unwrap();
        }
        let project = format!("coterietest{}", std::process::id());
        let own = format!("--filter label=com.docker.compose.project={project}");
        let script = format!(
            "docker rm -fv $(docker ps -aq {own})\n\
             docker network rm $(docker network ls -q {own})\n\
             docker volume rm $(docker volume ls -q {own})"
        );
        let reaper = Reaper::new(&script, files.path()).unwrap();
        Composed { _reaper: reaper, files, tool, project }
    }

    fn run(&self, args: &[&str]) {
        let output = Command::new(self.tool[0])
            .args(&self.tool[1..])
            .args(["--project-name", &self.project])
            .args(args)
            .current_dir(self.files.path())
            .env("COTERIE_NET", NET)
            // Port 0 picks any free port.
            .env("COTERIE_HTTP_PORT", "0")
            .output()
            .unwrap();
        assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    }

    /// Returns a node's event log so far.
    fn log(&self, node: &str) -> String {
        let name = format!("logs/outputfile_{node}.txt");
        std::fs::read_to_string(self.files.path().join(name)).unwrap_or_default()
    }

    /// Waits until each node has logged, after the line count that `marks` returned for it, a line that contains all
    /// the `|`-separated `words`.
    fn wait_for(&self, words: &str, marks: &[(String, usize)]) {
        wait_until(words, || {
            let has = |(node, mark): &(String, usize)| {
                self.log(node)
                    .lines()
                    .skip(*mark)
                    .any(|line| words.split('|').all(|word| line.contains(word)))
            };
            marks.iter().all(has)
        });
    }

    /// Returns the current number of log lines of each node.
    fn marks(&self, nodes: &[&str]) -> Vec<(String, usize)> {
        nodes.iter().map(|node| ((*node).to_owned(), self.log(node).lines().count())).collect()
    }

    fn logs(&self) -> Vec<String> {
        let names = std::fs::read_dir(self.files.path().join("logs")).unwrap();
        let mut names: Vec<String> =
            names.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }
}

fn healthy(project: &str) -> usize {
    let label = format!("label=com.docker.compose.project={project}");
    output("docker", &["ps", "-q", "--filter", &label, "--filter", "health=healthy"]).lines().count()
}

pub(crate) fn compose_file_starts_and_scales(image: &str) {
    // The compose file builds its image if it is missing, so give the image under test that name.
    output("docker", &["tag", image, IMAGE]);
    for tool in tools() {
        let composed = Composed::new(tool);
        check_nine_healthy_nodes(&composed);
        check_documented_faults(&composed);
        composed.run(&["down", "-v"]);
        check_secure_cluster(&composed);
    }
}

fn check_secure_cluster(composed: &Composed) {
    let run = |args: &[&str]| {
        composed.run(&[&["-f", "docker-compose.yml", "-f", "docker/secure.yml"], args].concat());
    };
    run(&["up", "-d", "--no-build"]);
    wait_until("nine healthy nodes", || healthy(&composed.project) == 9);
    let marks = composed.marks(&["seed_5001", "peer_6001"]);
    output("docker", &["kill", "peer3"]);
    composed.wait_for(&format!("DEAD_CONFIRMED|dead={NET}.23:6003"), &marks);
    let result = Command::new("docker").args(["exec", "seed1", "/coterie", "members"]).output().unwrap();
    assert!(String::from_utf8_lossy(&result.stdout).contains(", 5 members"), "{result:?}");
    // A client on another host gets the members only with a token. It gets just the list and the token, because
    // `coterie` would use a seed's key or a join.token that lies beside the list.
    let given = tempfile::tempdir().unwrap();
    for (name, copy) in [("seeds.csv", "seeds.csv"), ("join.token", "given.token")] {
        output("docker", &["cp", &format!("seed1:/keys/{name}"), given.path().join(copy).to_str().unwrap()]);
    }
    output("chmod", &["-R", "a+rX", given.path().to_str().unwrap()]);
    let keys = format!("{}:/keys:ro", given.path().display());
    let ask = |token: &[&str]| {
        let list =
            ["run", "--rm", "--network", "coterie", "-v", &keys, "-e", "COTERIE_CONFIG=/keys/seeds.csv"];
        let result = Command::new("docker").args(list).args(token).args([IMAGE, "members"]).output().unwrap();
        String::from_utf8_lossy(&[result.stdout, result.stderr].concat()).into_owned()
    };
    assert!(ask(&[]).contains("needs a token"), "{}", ask(&[]));
    let members = ask(&["-e", "COTERIE_TOKEN_FILE=/keys/given.token"]);
    assert!(members.contains(", 5 members"), "{members}");
    run(&["down", "-v"]);
}

fn check_nine_healthy_nodes(composed: &Composed) {
    composed.run(&["up", "-d", "--no-build"]);
    wait_until("nine healthy nodes", || healthy(&composed.project) == 9);
    let logs: Vec<String> = (1..=6)
        .map(|n| format!("outputfile_peer_{}.txt", 6000 + n))
        .chain((1..=3).map(|n| format!("outputfile_seed_{}.txt", 5000 + n)))
        .collect();
    assert_eq!(composed.logs(), logs);
    // Check the containers' privileges.
    let facts = "{{.Config.User}} {{.HostConfig.ReadonlyRootfs}} {{.HostConfig.RestartPolicy.Name}} {{.HostConfig.CapDrop}}";
    let facts = output("docker", &["inspect", "--format", facts, "peer1"]);
    assert!(facts == "65532:65532 true no [ALL]" || facts == "65532:65532 true  [ALL]", "{facts}");
    // An observer in another container gets the members.
    let watched = ["run", "--rm", "--network", "coterie", IMAGE, "members", "--seed", "seed2:5002"];
    assert!(output("docker", &watched).starts_with("epoch "), "the observer gets the members");
    // The first seed publishes its HTTP port.
    let published = output("docker", &["port", "seed1", "8080"]);
    let mut stream = TcpStream::connect(published).unwrap();
    stream.write_all(b"GET /v1/members HTTP/1.0\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.0 200") && answer.contains(&format!("{NET}.26:6006")), "{answer}");
    composed.run(&["up", "-d", "--no-build", "--scale", "peers=2"]);
    wait_until("two more healthy nodes", || healthy(&composed.project) == 11);
    let more: Vec<String> = composed.logs().into_iter().filter(|name| name.contains("_6100")).collect();
    assert_eq!(more.len(), 2, "each new peer has its own log: {more:?}");
    assert!(more.iter().all(|name| name.starts_with(&format!("outputfile_peer_{NET}."))), "{more:?}");
}

/// Runs the documented fault examples, with the same commands.
fn check_documented_faults(composed: &Composed) {
    let seeds = ["seed_5001", "seed_5002", "seed_5003"];
    let others = ["seed_5001", "seed_5002", "seed_5003", "peer_6001", "peer_6002", "peer_6005"];
    let third = format!("{NET}.23:6003");
    let fourth = format!("{NET}.24:6004");
    let marks = composed.marks(&others);
    output("docker", &["kill", "peer3"]);
    composed.wait_for(&format!("DEAD_CONFIRMED|dead={third}"), &marks);
    let own = composed.marks(&["peer_6003"]);
    let marks = composed.marks(&seeds);
    output("docker", &["start", "peer3"]);
    composed.wait_for(" JOINED ", &own);
    composed.wait_for(&format!("REGISTERED|peer={third}"), &marks);
    let marks = composed.marks(&others);
    output("docker", &["pause", "peer4"]);
    composed.wait_for(&format!("DEAD_CONFIRMED|dead={fourth}"), &marks);
    let own = composed.marks(&["peer_6004"]);
    output("docker", &["unpause", "peer4"]);
    composed.wait_for(" DECLARED_DEAD ", &own);
    composed.wait_for(" JOINED ", &own);
    let survivor = composed.marks(&["seed_5001"]);
    output("docker", &["kill", "seed2", "seed3"]);
    composed.wait_for(" QUORUM_LOST ", &survivor);
    let back = composed.marks(&["seed_5002"]);
    let marks = composed.marks(&["seed_5001", "peer_6001"]);
    output("docker", &["kill", "peer6"]);
    output("docker", &["start", "seed2"]);
    composed.wait_for(" LEADER ", &back);
    composed.wait_for(&format!("DEAD_CONFIRMED|dead={NET}.26:6006"), &marks);
    let seed = composed.marks(&["seed_5003"]);
    let peer = composed.marks(&["peer_6006"]);
    output("docker", &["start", "seed3", "peer6"]);
    // A seed does not log individual entries that were committed before it knew a leader.
    composed.wait_for(" LEADER ", &seed);
    composed.wait_for(" JOINED ", &peer);
    // Every peer that stops gracefully logs `SHUTTING_DOWN` last.
    for peer in 1..=6 {
        let marks = composed.marks(&seeds);
        output("docker", &["stop", &format!("peer{peer}")]);
        composed.wait_for(&format!("LEFT|peer={NET}.2{peer}:600{peer}"), &marks);
        let log = composed.log(&format!("peer_600{peer}"));
        let last = log.lines().last().unwrap_or_default();
        assert!(last.contains(" SHUTTING_DOWN "), "last line of peer{peer}: {last}");
    }
}
