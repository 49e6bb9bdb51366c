//! What can be done to the network of a lab: by its cables, and by rules in each host's own namespace.

use std::io;
use std::net::IpAddr;

use crate::tool::run;
use crate::{Lab, MadeOf};

impl Lab {
    /// The file that stands for a host's network.
    pub fn network(&mut self, index: usize) -> io::Result<std::fs::File> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => {
                std::fs::File::open(format!("/proc/{}/ns/net", containers.pid(index)?))
            }
            MadeOf::Namespaces(namespaces) => namespaces.network(index),
        }
    }

    /// Pulls a host's cable.
    pub fn disconnect(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.disconnect(index),
            MadeOf::Namespaces(namespaces) => namespaces.disconnect(index),
        }
    }

    /// Plugs it in again.
    pub fn connect(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.connect(index, self.hosts[index].address.ip()),
            MadeOf::Namespaces(namespaces) => namespaces.connect(index),
        }
    }

    /// Plugs it in again where its address is another one. Only containers can, for only they have names.
    pub fn connect_at(&mut self, index: usize, ip: IpAddr) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.connect(index, ip),
            MadeOf::Namespaces(_) => {
                Err(io::Error::other("host names require containers, not network namespaces"))
            }
        }
    }

    /// From now on nothing that `from` sends arrives at `to`; the other direction is as it was.
    pub fn cut(&mut self, from: usize, to: usize) -> io::Result<()> {
        let source = self.hosts[from].address.ip().to_string();
        self.rules(to, &["-A", "INPUT", "-s", &source, "-j", "DROP"])
    }

    /// From now on nothing passes between the two, in either direction.
    pub fn part(&mut self, a: usize, b: usize) -> io::Result<()> {
        self.cut(a, b)?;
        self.cut(b, a)
    }

    /// From now on nothing arrives at a host.
    pub fn deafen(&mut self, index: usize) -> io::Result<()> {
        self.rules(index, &["-A", "INPUT", "-i", "eth0", "-j", "DROP"])
    }

    /// From now on nothing that a host sends arrives anywhere.
    pub fn silence(&mut self, index: usize) -> io::Result<()> {
        self.rules(index, &["-A", "OUTPUT", "-o", "eth0", "-j", "DROP"])
    }

    /// From now on `share` (0 to 1) of the packets that arrive at a host are lost.
    pub fn lose(&mut self, index: usize, share: f64) -> io::Result<()> {
        let share = share.to_string();
        let lossy = ["-m", "statistic", "--mode", "random", "--probability", &share, "-j", "DROP"];
        self.rules(index, &[&["-A", "INPUT"][..], &lossy].concat())
    }

    /// From now on no packet of more than `most` bytes passes between this host and the others, in either direction,
    /// and nobody is told: a tunnel behind a firewall. This is so of connections that are made afterwards, for those
    /// that there are hand the kernel several packets as one.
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

    /// Takes back every cut and every loss. A container that does not run has taken its rules with it.
    pub fn heal_all(&mut self) -> io::Result<()> {
        let has_rules = |index: &usize| match &self.made_of {
            MadeOf::Containers(containers) => containers.pid(*index).is_ok_and(|pid| pid != 0),
            MadeOf::Namespaces(_) => true,
        };
        (0..self.hosts.len()).filter(has_rules).try_for_each(|index| self.rules(index, &["-F"]))
    }

    /// Whether rules can be made: that takes root, and the tools.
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
