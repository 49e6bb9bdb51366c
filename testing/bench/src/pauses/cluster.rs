//! A Coterie cluster in which each member serves an instance, campaigns and works on shards. A seed's DNS is observed.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};
use std::time::Duration;

use super::subject::{MEMBERS, SERVERS, State, Subject};
use coterie_lab::{HostKind, HostLayout, Lab, within};

const DNS_PORT: u16 = 8600;
const DNS_TIMEOUT: Duration = Duration::from_secs(2);

/// A query for the A records of the service.
const QUERY: &[u8] = b"\0\x01\0\0\0\x01\0\0\0\0\0\0\x03web\x07service\x07coterie\0\0\x01\0\x01";

pub(super) struct Cluster {
    lab: Lab,
    dns: UdpSocket,
    state: State,
}

impl Cluster {
    /// Starts the nodes. With `has_work`, the members own shards and the first leads an election, so all hold leases.
    pub(super) fn start(kind: HostKind, has_tolerance: bool, has_work: bool) -> io::Result<Self> {
        let mut peer_args = ["--messages=0", "--service=web:80"].map(str::to_owned).to_vec();
        if has_work {
            peer_args.extend(["--campaign=job", "--shard-group=jobs:120"].map(str::to_owned));
        }
        let mut seed_args = vec![format!("--dns={DNS_PORT}")];
        seed_args.extend((!has_tolerance).then(|| crate::nodes::NO_TOLERANCE.to_owned()));
        let mut lab =
            Lab::new(kind, &HostLayout { seeds: SERVERS.len(), peers: MEMBERS.len(), seed_args, peer_args })?;
        (0..=MEMBERS.start).try_for_each(|host| lab.start(host))?;
        let dns = within(&lab.network(0)?, || UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)))?;
        dns.connect((Ipv4Addr::LOCALHOST, DNS_PORT))?;
        dns.set_read_timeout(Some(DNS_TIMEOUT))?;
        let mut cluster = Cluster { lab, dns, state: State::default() };
        if has_work {
            cluster.wait_for("a leader", &|state| state.leader_changes > 0 && state.shard_moves > 0)?;
        }
        MEMBERS.skip(1).try_for_each(|host| cluster.lab.start(host))?;
        Ok(cluster)
    }
}

impl Subject for Cluster {
    fn lab(&mut self) -> &mut Lab {
        &mut self.lab
    }

    fn set_paused(&mut self, host: usize, is_paused: bool) -> io::Result<()> {
        if is_paused { self.lab.pause(host) } else { self.lab.resume(host) }
    }

    fn observe(&mut self) -> io::Result<State> {
        for (host, line) in self.lab.events() {
            match (host, line.event.as_str()) {
                (0, "DEAD_CONFIRMED") => self.state.removals += 1,
                (0, "SHARDS_ASSIGNED") => self.state.shard_moves += line.number("granted").unwrap_or(0),
                (_, "LEADING") => self.state.leader_changes += 1,
                _ => {}
            }
        }
        let mut answer = [0; 512];
        self.dns.send(QUERY)?;
        self.dns.recv(&mut answer)?;
        self.state.available = u16::from_be_bytes([answer[6], answer[7]]).into();
        Ok(self.state)
    }
}
