//! Collects what the nodes show. It long-polls the seeds and peers over HTTP, and reads the Python programs' reports.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;

use coterie_common::base::clock::sleep_thread;
use coterie_local_cluster::Tail;
use serde_json::{Map, Value, json};

use super::cluster::{Cluster, Kind, OPERATOR_HOST, kind_of};
use super::record::{Act, Leader, Record, Shown, Subject};
use crate::harness::request;

/// The time limit for each step of an HTTP request. `/v1/seeds` waits 5 s for a seed that is cut off.
const HTTP_TIME_MAX: Duration = Duration::from_secs(10);

/// The longest wait for a node's next view. It is also the interval between two reads of the node's leaders.
const POLL_TIME: Duration = Duration::from_millis(200);

/// What one node shows at present.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct State {
    /// The tags of each member, by its ID.
    pub(super) members: Value,
    /// The state of each instance, by its service and its member's ID.
    pub(super) services: Value,
    pub(super) leader: Option<Leader>,
}

/// The owner of a trial's record. Its threads end soon after it is dropped.
pub(super) struct Observer {
    record: Record,
    /// The threads' observations. A failed poll sends none, and shows the thread whether the observer still exists.
    polled: Receiver<Vec<Shown>>,
    reports: Vec<(usize, Tail)>,
    /// The Python member's latest state.
    python_state: Option<State>,
}

impl Observer {
    pub(super) fn start(cluster: &Cluster<'_>) -> Self {
        let (sender, polled) = mpsc::channel();
        let mut reports = Vec::new();
        for host in 0..OPERATOR_HOST {
            match kind_of(host) {
                Kind::Seed | Kind::Peer => {
                    let (address, sender) = (cluster.http_address(host), sender.clone());
                    std::thread::spawn(move || keep_polling(host, address, &sender));
                }
                Kind::Wrapper | Kind::Python => {
                    reports.push((host, Tail::from_start(&cluster.file(host, "report"))));
                }
            }
        }
        Observer { record: Record::default(), polled, reports, python_state: None }
    }

    /// Returns the record, with everything that was observed so far.
    pub(super) fn record(&mut self) -> &mut Record {
        self.record.shown.extend(self.polled.try_iter().flatten());
        for (host, tail) in &mut self.reports {
            for line in tail.lines() {
                let mut report: Value = serde_json::from_str(&line).unwrap();
                let number = |key: &str| report[key].as_u64().unwrap();
                let subject = match report["kind"].as_str().unwrap() {
                    "act" => {
                        let member = report["member"].as_str().unwrap().to_owned();
                        let [before, after] =
                            ["before", "after"].map(|key| Duration::from_nanos(number(key)));
                        let leader = Leader { member, token: number("token") };
                        self.record.acts.push(Act { host: *host, leader, before, after });
                        continue;
                    }
                    "state" => {
                        let (members, services) = (report["members"].take(), report["services"].take());
                        self.python_state =
                            Some(State { members, services, leader: Leader::of(&report["leader"]) });
                        continue;
                    }
                    "members" => Subject::Members,
                    "services" => Subject::Services,
                    kind => panic!("unknown report {kind}"),
                };
                let epoch = number("epoch");
                self.record.shown.push(Shown { host: *host, subject, epoch, value: report["value"].take() });
            }
        }
        &mut self.record
    }

    /// Returns the Python member's state, if it has reported one since the last call.
    pub(super) fn take_python_state(&mut self) -> Option<State> {
        self.record();
        self.python_state.take()
    }
}

fn keep_polling(host: usize, address: SocketAddr, sender: &Sender<Vec<Shown>>) {
    let mut epoch = 0;
    loop {
        let mut shown = Vec::new();
        let path = format!("/v1/view?epoch={epoch}&wait={}ms", POLL_TIME.as_millis());
        match get(address, &path) {
            Ok((200, body)) => {
                let view: Value = serde_json::from_str(&body).unwrap();
                epoch = view["epoch"].as_u64().unwrap();
                shown.push(Shown { host, subject: Subject::Members, epoch, value: members_of(&view) });
                shown.push(Shown { host, subject: Subject::Services, epoch, value: services_of(&view) });
            }
            Ok((304, _)) => {}
            Ok(_) | Err(_) => sleep_thread(POLL_TIME),
        }
        if let Ok(elections) = get_json(address, "/v1/elections") {
            let epoch = elections["epoch"].as_u64().unwrap();
            shown.push(Shown { host, subject: Subject::Leader, epoch, value: leader_of(&elections) });
        }
        if sender.send(shown).is_err() {
            return;
        }
    }
}

/// Returns the state of the seed or peer that serves HTTP at `address`.
pub(super) fn read_state(address: SocketAddr) -> Result<State, String> {
    let view = get_json(address, "/v1/view")?;
    let leader = Leader::of(&leader_of(&get_json(address, "/v1/elections")?));
    Ok(State { members: members_of(&view), services: services_of(&view), leader })
}

fn id_of(member: &Value) -> String {
    format!("{}#{}", member["address"].as_str().unwrap(), member["incarnation"])
}

fn members_of(view: &Value) -> Value {
    view["members"].as_array().unwrap().iter().map(|member| (id_of(member), member["tags"].clone())).collect()
}

fn services_of(view: &Value) -> Value {
    let mut instances = Map::new();
    for member in view["members"].as_array().unwrap() {
        for (name, it) in member["services"].as_object().unwrap() {
            let state = json!({"port": it["port"], "healthy": it["healthy"], "draining": member["draining"]});
            instances.insert(format!("{name} {}", id_of(member)), state);
        }
    }
    instances.into()
}

/// Returns the ID and the token of the only election's leader, or null.
fn leader_of(elections: &Value) -> Value {
    let leader = &elections["elections"][0]["leader"];
    if leader.is_null() { Value::Null } else { json!([id_of(leader), leader["token"]]) }
}

/// Returns the JSON of a response with status 200.
pub(super) fn get_json(address: SocketAddr, path: &str) -> Result<Value, String> {
    match get(address, path) {
        Ok((200, body)) => Ok(serde_json::from_str(&body).unwrap()),
        other => Err(format!("GET {address}{path}: {other:?}")),
    }
}

/// Returns the status and the body of a response.
fn get(address: SocketAddr, path: &str) -> io::Result<(u16, String)> {
    let stream = TcpStream::connect_timeout(&address, HTTP_TIME_MAX)?;
    stream.set_read_timeout(Some(HTTP_TIME_MAX))?;
    request(stream, &format!("GET {path}"), &format!("\r\nHost: {address}"), "")
}
