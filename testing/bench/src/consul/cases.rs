//! The cases that run against both systems: a registration, and the failure of a host.

use std::net::Ipv4Addr;
use std::process::{Command, Stdio};
use std::time::Duration;

use coterie_common::base::clock::{Clock, sleep_thread};
use coterie_common::net::Failure;
use coterie_common::net::ports::free;
use coterie_common::{Address, Instant};
use coterie_local_cluster::NodeProcess;
use coterie_local_cluster::process::DIES_WITH;
use serde_json::{Value, json};

use super::api::{self, Connection};
use crate::logs;

const SERVICE: &str = "web";

/// The instance that each round adds or removes.
const CHANGING: &str = "changing";

/// An instance that every answer must contain.
const STEADY: &str = "steady";

const REGISTER: &str = "/v1/agent/service/register";

/// The pause before a registration. It lets the query arrive, and the work of the previous round end.
const REGISTER_PAUSE: Duration = Duration::from_millis(100);

/// The pause before a kill. It also lets the new member open its links.
const KILL_PAUSE: Duration = Duration::from_millis(500);

/// A cluster whose servers are running.
pub(crate) trait System {
    /// Starts a peer or a client agent, and waits until it has joined.
    fn start_agent(&mut self) -> Result<Agent, Failure>;

    /// Waits until the cluster is ready for the next round, after the kill of the agent that started last.
    fn finish_kill(&mut self) -> Result<(), Failure> {
        Ok(())
    }
}

/// A running peer or client agent. Dropping it kills the process.
#[derive(Debug)]
pub(crate) struct Agent {
    /// The address of its Consul API.
    pub(crate) api: Address,
    /// The address of its `/metrics`. Only peers have one.
    pub(crate) metrics: Option<Address>,
    pub(crate) process: NodeProcess,
}

/// The agent that gets the registrations, and the agent that gets the queries.
pub(super) struct Agents {
    pub(super) writer: Agent,
    pub(super) reader: Agent,
}

impl Agents {
    pub(super) fn start(system: &mut impl System) -> Result<Self, Failure> {
        let agents = Agents { writer: system.start_agent()?, reader: system.start_agent()? };
        agents.register(SERVICE, STEADY)?;
        agents.wait_for(SERVICE, &[STEADY])?;
        Ok(agents)
    }

    /// Registers an instance with a passing TTL check at the writer.
    pub(super) fn register(&self, service: &str, id: &str) -> Result<(), Failure> {
        api::put(self.writer.api, REGISTER, &with_ttl(service, id))
    }

    pub(super) fn deregister(&self, id: &str) -> Result<(), Failure> {
        api::put(self.writer.api, &format!("/v1/agent/service/deregister/{id}"), "")
    }

    /// Polls the reader until exactly these instances pass, and returns the index of that answer.
    pub(super) fn wait_for(&self, service: &str, ids: &[&str]) -> Result<u64, Failure> {
        let found = || {
            let answer = api::query(self.reader.api, service, 0)?.answer()?;
            Ok((answer.instances()? == ids).then_some(answer.index))
        };
        logs::poll_until(&format!("the instances {ids:?} of {service}"), || found().transpose())
            .map_err(Failure::running)?
    }

    /// Returns the time from a registration at the writer until a blocking query at the reader returns with it.
    pub(super) fn time_registration(&self) -> Result<Duration, Failure> {
        let query = api::query(self.reader.api, SERVICE, self.wait_for(SERVICE, &[STEADY])?)?;
        let (connection, body) = (Connection::open(self.writer.api)?, with_ttl(SERVICE, CHANGING));
        sleep_thread(REGISTER_PAUSE);
        let clock = Clock::start();
        let registration = connection.send("PUT", REGISTER, &body)?;
        let time = self.time_until(query, &[CHANGING, STEADY], clock);
        // A rejected registration explains why the query failed, so its error comes first.
        registration.answer()?;
        self.deregister(CHANGING)?;
        time
    }

    /// Adds and removes an instance without a blocking query.
    pub(super) fn change_unobserved(&self) -> Result<(), Failure> {
        self.register(SERVICE, CHANGING)?;
        self.wait_for(SERVICE, &[CHANGING, STEADY])?;
        self.deregister(CHANGING)?;
        self.wait_for(SERVICE, &[STEADY]).map(drop)
    }

    /// Starts an agent and its service, and kills both. Returns the time until a blocking query at the reader returns
    /// without the service.
    pub(super) fn time_host_failure(&self, system: &mut impl System) -> Result<Duration, Failure> {
        let mut agent = system.start_agent()?;
        let (address, mut service) = start_service()?;
        let check = json!({"TCP": address.to_string(), "Interval": "10s", "Status": "passing"});
        api::put(agent.api, REGISTER, &registration(SERVICE, CHANGING, address.port(), &check))?;
        let query = api::query(self.reader.api, SERVICE, self.wait_for(SERVICE, &[CHANGING, STEADY])?)?;
        sleep_thread(KILL_PAUSE);
        // Consul's index also rises when the check first runs, and the query then has to be sent again.
        let query = if query.is_answered()? {
            api::query(self.reader.api, SERVICE, self.wait_for(SERVICE, &[CHANGING, STEADY])?)?
        } else {
            query
        };
        let clock = Clock::start();
        agent.process.kill();
        service.kill();
        let time = self.time_until(query, &[STEADY], clock)?;
        system.finish_kill()?;
        Ok(time)
    }

    /// Follows `query` with further ones until exactly these instances pass, and returns the time on `clock`.
    fn time_until(&self, mut query: Connection, ids: &[&str], clock: Clock) -> Result<Duration, Failure> {
        loop {
            let answer = query.answer()?;
            let time = clock.now().since(Instant::START);
            let listed = answer.instances()?;
            if listed == ids {
                return Ok(time);
            }
            if !listed.iter().any(|id| id == STEADY) {
                return Err(Failure::running(format!(
                    "a live instance is missing from the answer {listed:?}"
                )));
            }
            if answer.index == 0 {
                return Err(Failure::running("the answer to a blocking query has no index"));
            }
            query = api::query(self.reader.api, SERVICE, answer.index)?;
        }
    }
}

fn registration(service: &str, id: &str, port: u16, check: &Value) -> String {
    json!({"ID": id, "Name": service, "Port": port, "Check": check}).to_string()
}

fn with_ttl(service: &str, id: &str) -> String {
    registration(service, id, 80, &json!({"TTL": "1h", "Status": "passing"}))
}

/// Starts `benchmark backend`, and waits until it accepts connections.
fn start_service() -> Result<(Address, NodeProcess), Failure> {
    let address = free(Ipv4Addr::LOCALHOST.into(), 1)?.remove(0);
    let process = NodeProcess::spawn(
        Command::new(std::env::current_exe()?)
            .args(["backend", &address.to_string()])
            .env(DIES_WITH, std::process::id().to_string())
            .stdin(Stdio::null()),
    )?;
    logs::poll_until("the service to listen", || Connection::open(address).ok()).map_err(Failure::running)?;
    Ok((address, process))
}
