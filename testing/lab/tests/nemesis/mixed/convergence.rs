//! The liveness check. Once a fault has ended, a leader acts, and every node shows it, the running members, and their
//! desired tags and services.

use std::collections::BTreeSet;
use std::fmt::Debug;
use std::net::IpAddr;
use std::process::Command;
use std::time::Duration;

use coterie_common::base::clock::{sleep_thread, time_including_suspend};
use serde_json::{Map, json};

use super::cluster::{Cluster, DNS_PORT, Kind, MEMBER_HOSTS, SERVICE_PORT, members_of};
use super::observer::{Observer, State, get_json, read_state};
use super::record::Act;

/// The usual time limit of a wait. The slowest is for a member whose rejoin delay has grown.
const WAIT_TIME_MAX: Duration = Duration::from_secs(60);

const POLL_INTERVAL: Duration = Duration::from_millis(150);

/// Repeats `attempt` until it succeeds. Panics with its last error after [`WAIT_TIME_MAX`].
pub(super) fn wait_for<T>(description: &str, attempt: impl FnMut() -> Result<T, String>) -> T {
    wait_within(WAIT_TIME_MAX, description, attempt)
}

/// Repeats `attempt` until it succeeds. Panics with its last error after `limit`.
pub(super) fn wait_within<T>(
    limit: Duration,
    description: &str,
    mut attempt: impl FnMut() -> Result<T, String>,
) -> T {
    let deadline = time_including_suspend() + limit;
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(error) => {
                let has_time = time_including_suspend() < deadline;
                assert!(has_time, "waited {limit:?} for {description}: {error}");
            }
        }
        sleep_thread(POLL_INTERVAL);
    }
}

/// Waits until the cluster has converged. Returns an act of its leader, and the IDs of its members.
pub(super) fn wait_for_convergence(cluster: &mut Cluster<'_>, observer: &mut Observer) -> (Act, Vec<String>) {
    let start = time_including_suspend();
    wait_for("the cluster to converge", || {
        cluster.assert_running();
        let first = read_state(cluster.http_address(cluster.seeds[0]))?;
        let ids = MEMBER_HOSTS.map(|host| find_id(cluster, &first, host)).collect::<Result<Vec<_>, _>>()?;
        let mut acts = observer.record().acts.iter().rev();
        let act =
            acts.find(|act| Some(&act.leader) == first.leader.as_ref()).filter(|act| act.before > start);
        let act = act.cloned().ok_or_else(|| format!("the leader {:?} does not act", first.leader))?;
        let expected = expected_state(cluster, &ids, &act);
        compare("the Python member", &observer.take_python_state(), &Some(expected.clone()))?;
        let servers = [&cluster.seeds[..], &members_of(Kind::Peer)].concat();
        for host in &servers {
            compare(&cluster.name(*host), &read_state(cluster.http_address(*host))?, &expected)?;
        }
        servers.iter().try_for_each(|host| check_discovery(cluster, *host, act.host))?;
        Ok((act, ids))
    })
}

fn compare<T: Debug + PartialEq>(source: &str, found: &T, expected: &T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{source} shows {found:?} instead of {expected:?}")) }
}

fn find_id(cluster: &Cluster<'_>, state: &State, host: usize) -> Result<String, String> {
    let prefix = format!("{}#", cluster.address(host));
    let id = state.members.as_object().unwrap().keys().find(|id| id.starts_with(&prefix));
    id.cloned().ok_or_else(|| format!("{} is missing from {}", cluster.name(host), state.members))
}

/// Returns the state that the test has set up. Only the incarnations in `ids` come from a node.
fn expected_state(cluster: &Cluster<'_>, ids: &[String], act: &Act) -> State {
    let (mut members, mut services) = (Map::new(), Map::new());
    for (host, id) in MEMBER_HOSTS.zip(ids) {
        let desired = cluster.desired.get(&host);
        members.insert(id.clone(), desired.map_or(json!({}), |it| json!({"turn": it.turn.to_string()})));
        if let Some(it) = desired {
            let state = json!({"port": SERVICE_PORT, "healthy": it.is_healthy, "draining": it.is_draining});
            services.insert(format!("web {id}"), state);
        }
    }
    State { members: members.into(), services: services.into(), leader: Some(act.leader.clone()) }
}

/// Checks that a seed or peer lists the available instances over HTTP and DNS, and the host `leader` in DNS.
fn check_discovery(cluster: &Cluster<'_>, host: usize, leader: usize) -> Result<(), String> {
    let (name, server) = (cluster.name(host), cluster.address(host).ip());
    let available = cluster.desired.iter().filter(|(_, it)| it.is_healthy && !it.is_draining);
    let available: Vec<IpAddr> = available.map(|(member, _)| cluster.address(*member).ip()).collect();
    let listed = get_json(cluster.http_address(host), "/v1/services/web?available=true")?;
    let listed = listed["instances"].as_array().unwrap().iter().map(|it| it["address"].as_str().unwrap());
    let listed: BTreeSet<String> = listed.map(str::to_owned).collect();
    let expected = available.iter().map(|ip| format!("{ip}:{SERVICE_PORT}")).collect();
    compare(&format!("/v1/services of {name}"), &listed, &expected)?;
    let source = format!("the DNS server of {name}");
    compare(&source, &resolve(server, "web.service.coterie")?, &available.into_iter().collect())?;
    compare(&source, &resolve(server, "jobs.leader.coterie")?, &[cluster.address(leader).ip()].into())
}

/// Returns the addresses in a DNS answer that has no error.
fn resolve(server: IpAddr, name: &str) -> Result<BTreeSet<IpAddr>, String> {
    let mut dig = Command::new("dig");
    dig.args(["-r", &format!("@{server}"), "-p", &DNS_PORT.to_string(), name]);
    let output = dig.args(["+tries=1", "+noall", "+comments", "+answer"]).output().expect("dig is installed");
    let text = String::from_utf8(output.stdout).unwrap();
    if !text.contains("status: NOERROR") {
        return Err(format!("{server} does not resolve {name}: {text}"));
    }
    let records = text.lines().filter(|line| line.starts_with(name));
    Ok(records.map(|record| record.split_whitespace().last().unwrap().parse().unwrap()).collect())
}
