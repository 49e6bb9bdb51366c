//! Network faults. They take a host's interface down, or add iptables rules in its own namespace.

use std::io;
use std::net::IpAddr;

use crate::tool::run;
use crate::{Lab, MadeOf};

impl Lab {
    /// Opens a host's network namespace.
    pub fn network(&mut self, index: usize) -> io::Result<std::fs::File> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => {
                std::fs::File::open(format!("/proc/{}/ns/net", containers.pid(index)?))
            }
            MadeOf::Namespaces(namespaces) => namespaces.network(index),
        }
    }

    /// Disconnects a host from the network.
    pub fn disconnect(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.disconnect(index),
            MadeOf::Namespaces(namespaces) => namespaces.disconnect(index),
        }
    }

    /// Reconnects a host.
    pub fn connect(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.connect(index, self.hosts[index].address.ip()),
            MadeOf::Namespaces(namespaces) => namespaces.connect(index),
        }
    }

    /// Reconnects a host with another IP address. Only containers support this, because only they have host names.
    pub fn connect_at(&mut self, index: usize, ip: IpAddr) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.connect(index, ip),
            MadeOf::Namespaces(_) => {
                Err(io::Error::other("host names require containers, not network namespaces"))
            }
        }
    }

    /// Drops all packets from `from` to `to`. The other direction is unaffected.
    pub fn cut(&mut self, from: usize, to: usize) -> io::Result<()> {
        let source = self.hosts[from].address.ip().to_string();
        self.rules(to, &["-A", "INPUT", "-s", &source, "-j", "DROP"])
    }

    /// Drops all packets between two hosts, in both directions.
    pub fn part(&mut self, a: usize, b: usize) -> io::Result<()> {
        self.cut(a, b)?;
        self.cut(b, a)
    }

    /// Drops all packets that arrive at a host.
    pub fn deafen(&mut self, index: usize) -> io::Result<()> {
        self.rules(index, &["-A", "INPUT", "-i", "eth0", "-j", "DROP"])
    }

    /// Drops all packets that a host sends.
    pub fn silence(&mut self, index: usize) -> io::Result<()> {
        self.rules(index, &["-A", "OUTPUT", "-o", "eth0", "-j", "DROP"])
    }

    /// Drops the fraction `share` (0 to 1) of the packets that arrive at a host.
    pub fn lose(&mut self, index: usize, share: f64) -> io::Result<()> {
        let share = share.to_string();
        let lossy = ["-m", "statistic", "--mode", "random", "--probability", &share, "-j", "DROP"];
        self.rules(index, &[&["-A", "INPUT"][..], &lossy].concat())
    }

    /// Silently drops packets of more than `max_bytes` bytes to and from a host, as a tunnel behind a firewall does.
    /// This works only for later connections, because existing ones still hand the kernel several packets as one.
    pub fn lose_large(&mut self, index: usize, most: u16) -> io::Result<()> {
        let source = self.hosts[index].address.ip().to_string();
        let large = format!("{}:65535", most + 1);
        for other in 0..self.hosts.len() {
            let from: &[&str] = if other == index { &[] } else { &["-s", &source] };
            self.rules(
                other,
                &[&["-A", "INPUT"], from, &["-m", "length", "--length", &large, "-j", "DROP"]].concat(),
            )?;
            self.namespaces()?.send_packets_one_by_one(other)?;
        }
        Ok(())
    }

    /// Removes all drop rules. A stopped container has already lost its rules.
    pub fn heal_all(&mut self) -> io::Result<()> {
        let has_rules = |index: &usize| match &self.made_of {
            MadeOf::Containers(containers) => containers.pid(*index).is_ok_and(|pid| pid != 0),
            MadeOf::Namespaces(_) => true,
        };
        (0..self.hosts.len()).filter(has_rules).try_for_each(|index| self.rules(index, &["-F"]))
    }

    /// Returns whether this process can add iptables rules, which requires root, `nsenter` and `iptables`.
    pub fn may_break_networks() -> bool {
        run("nsenter", &["--net=/proc/self/ns/net", "iptables", "-V"]).is_ok()
    }

    pub(super) fn rules(&self, index: usize, args: &[&str]) -> io::Result<()> {
        let mut command: Vec<String> = match &self.made_of {
            MadeOf::Containers(containers) => {
                vec!["nsenter".to_owned(), format!("--net=/proc/{}/ns/net", containers.pid(index)?)]
            }
            MadeOf::Namespaces(namespaces) => {
                ["ip", "netns", "exec", &namespaces.name(index)].map(str::to_owned).into()
            }
        };
        command.extend(["iptables".to_owned(), "-w".to_owned()]);
        command.extend(args.iter().map(|arg| (*arg).to_owned()));
        let args: Vec<&str> = command[1..].iter().map(String::as_str).collect();
        run(&command[0], &args).map(drop)
    }
}
