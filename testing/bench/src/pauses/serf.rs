//! A Serf cluster, observed through one agent's log.
//!
//! The `serf` program has no option for its probes, so the tuned cluster is the Serf inside Consul's client agents.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use coterie_local_cluster::{NodeProcess, Tail};

use super::subject::{MEMBERS, SERVERS, State, Subject};
use coterie_lab::{HostKind, HostLayout, Lab, within};

pub(super) struct Serf {
    agents: Vec<NodeProcess>,
    lab: Lab,
    log: Tail,
    alive: BTreeSet<String>,
    removals: u64,
}

impl Serf {
    /// Starts the agents. `program` is `consul` if there is a `probe_interval`, and otherwise `serf`.
    pub(super) fn start(program: &Path, probe_interval: Option<Duration>) -> io::Result<Self> {
        let layout = HostLayout {
            seeds: SERVERS.len(),
            peers: MEMBERS.len(),
            seed_args: Vec::new(),
            peer_args: Vec::new(),
        };
        let mut lab = Lab::new(HostKind::Namespaces { program: program.into() }, &layout)?;
        let mut agents = Vec::new();
        for index in 0..MEMBERS.end {
            let network = lab.network(index)?;
            let host = &lab.hosts[index];
            let mut command = Command::new(program);
            command
                .args(["agent", "-retry-interval=1s", "-node", &host.name])
                .arg(format!("-bind={}", host.address.ip()));
            // Gossip alone may miss an agent for half a minute.
            command.args(lab.hosts[..index].iter().map(|it| format!("-retry-join={}", it.address.ip())));
            if let Some(probe) = probe_interval {
                let times = format!(
                    r#"probe_interval="{probe:?}" probe_timeout="{:?}" gossip_interval="{:?}""#,
                    probe / 2,
                    probe / 5
                );
                command.args([
                    "-hcl",
                    "disable_update_check=true",
                    "-hcl",
                    &format!("gossip_lan {{ {times} }}"),
                ]);
                command.arg("-data-dir").arg(lab.path().join(format!("{}.data", host.name)));
            }
            let log = File::create(&host.log)?;
            command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
            let agent = within(&network, || NodeProcess::spawn(&mut command));
            agents.push(
                agent.map_err(|error| {
                    io::Error::other(format!("cannot start {}: {error}", program.display()))
                })?,
            );
        }
        Ok(Serf {
            agents,
            log: Tail::from_start(&lab.hosts[0].log),
            lab,
            alive: BTreeSet::new(),
            removals: 0,
        })
    }
}

impl Subject for Serf {
    fn lab(&mut self) -> &mut Lab {
        &mut self.lab
    }

    fn set_paused(&mut self, host: usize, is_paused: bool) -> io::Result<()> {
        if is_paused {
            self.agents[host].pause();
        } else {
            self.agents[host].resume();
        }
        Ok(())
    }

    fn observe(&mut self) -> io::Result<State> {
        for line in self.log.lines() {
            let subject_of = |event: &str| line.split_once(event)?.1.split(' ').next();
            self.alive.extend(subject_of("EventMemberJoin: ").map(str::to_owned));
            if let Some(name) = subject_of("EventMemberFailed: ") {
                self.alive.remove(name);
                self.removals += 1;
            }
        }
        let available = self.lab.hosts[MEMBERS].iter().filter(|host| self.alive.contains(&host.name)).count();
        Ok(State { available, removals: self.removals, ..State::default() })
    }
}
