//! Network faults. They take a host's interface down, limit its rate, or add iptables rules in its own namespace.

use std::io;
use std::net::IpAddr;

use crate::tool::run;
use crate::{Backend, Lab, within};

impl Lab {
    /// Opens a host's network namespace.
    pub fn network(&mut self, index: usize) -> io::Result<std::fs::File> {
        match &mut self.backend {
            Backend::Containers(containers) => {
                std::fs::File::open(format!("/proc/{}/ns/net", containers.pid(index)?))
            }
            Backend::Namespaces(namespaces) => namespaces.network(index),
        }
    }

    /// Disconnects a host from the network.
    pub fn disconnect(&mut self, index: usize) -> io::Result<()> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.disconnect(index),
            Backend::Namespaces(namespaces) => namespaces.disconnect(index),
        }
    }

    /// Reconnects a host.
    pub fn connect(&mut self, index: usize) -> io::Result<()> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.connect(index, self.hosts[index].address.ip()),
            Backend::Namespaces(namespaces) => namespaces.connect(index),
        }
    }

    /// Reconnects a host with another IP address. Only containers support this, because only they have host names.
    pub fn connect_at(&mut self, index: usize, ip: IpAddr) -> io::Result<()> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.connect(index, ip),
            Backend::Namespaces(_) => {
                Err(io::Error::other("host names require containers, not network namespaces"))
            }
        }
    }

    /// Makes the bridge forward or drop a host's packets, which the host does not notice. Requires network namespaces.
    pub fn set_forwarding(&mut self, index: usize, forwards: bool) -> io::Result<()> {
        self.namespaces()?.set_forwarding(index, forwards)
    }

    /// Drops all packets from `from` to `to`. The other direction is unaffected.
    pub fn cut(&mut self, from: usize, to: usize) -> io::Result<()> {
        let source = self.hosts[from].address.ip().to_string();
        self.iptables(to, &["-A", "INPUT", "-s", &source, "-j", "DROP"])
    }

    /// Drops what `from` sends on the connections that it opens to the node at `to`. The connections that `to` opens
    /// keep working.
    pub fn cut_outgoing(&mut self, from: usize, to: usize) -> io::Result<()> {
        let target = self.hosts[to].address;
        let (ip, port) = (target.ip().to_string(), target.port().to_string());
        self.iptables(from, &["-A", "OUTPUT", "-d", &ip, "-p", "tcp", "--dport", &port, "-j", "DROP"])
    }

    /// Drops all packets between two hosts, in both directions.
    pub fn partition(&mut self, a: usize, b: usize) -> io::Result<()> {
        self.cut(a, b)?;
        self.cut(b, a)
    }

    /// Answers every TCP packet from `from` to `to` with a reset, as a firewall can. To `from`, the node at `to` seems
    /// to have exited.
    pub fn forge_resets(&mut self, from: usize, to: usize) -> io::Result<()> {
        let target = self.hosts[to].address.ip().to_string();
        let reset = ["-p", "tcp", "-j", "REJECT", "--reject-with", "tcp-reset"];
        self.iptables(from, &[&["-A", "OUTPUT", "-d", &target][..], &reset].concat())
    }

    /// Drops all packets that arrive at a host.
    pub fn deafen(&mut self, index: usize) -> io::Result<()> {
        self.iptables(index, &["-A", "INPUT", "-i", "eth0", "-j", "DROP"])
    }

    /// Drops all packets that a host sends.
    pub fn silence(&mut self, index: usize) -> io::Result<()> {
        self.iptables(index, &["-A", "OUTPUT", "-o", "eth0", "-j", "DROP"])
    }

    /// Drops the fraction `share` (0 to 1) of the packets that arrive at a host. Its loopback loses none.
    pub fn drop_packets(&mut self, index: usize, share: f64) -> io::Result<()> {
        let share = share.to_string();
        let lossy = ["-m", "statistic", "--mode", "random", "--probability", &share, "-j", "DROP"];
        self.iptables(index, &[&["-A", "INPUT", "!", "-i", "lo"][..], &lossy].concat())
    }

    /// Silently drops packets of more than `max_bytes` bytes to and from a host, as a tunnel behind a firewall does.
    /// This works only for later connections, because existing ones still hand the kernel several packets as one.
    pub fn drop_large_packets(&mut self, index: usize, max_bytes: u16) -> io::Result<()> {
        let source = self.hosts[index].address.ip().to_string();
        let large = format!("{}:65535", max_bytes + 1);
        for other in 0..self.hosts.len() {
            let from: &[&str] = if other == index { &[] } else { &["-s", &source] };
            self.iptables(
                other,
                &[&["-A", "INPUT"], from, &["-m", "length", "--length", &large, "-j", "DROP"]].concat(),
            )?;
            self.namespaces()?.disable_gso(other)?;
        }
        Ok(())
    }

    /// Silently drops the packets of more than `max_bytes` bytes from `from` to `to`.
    pub fn drop_large_packets_between(&mut self, from: usize, to: usize, max_bytes: u16) -> io::Result<()> {
        let (source, large) = (self.hosts[from].address.ip().to_string(), format!("{}:65535", max_bytes + 1));
        self.iptables(to, &["-A", "INPUT", "-s", &source, "-m", "length", "--length", &large, "-j", "DROP"])
    }

    /// Limits a host's link to `kbits` kbit/s in each direction, with a queue of 50 ms plus 16 KiB. With `None`, the
    /// link only counts its bytes. Call it once per host.
    pub fn limit_rate(&mut self, index: usize, kbits: Option<u32>) -> io::Result<()> {
        self.namespaces()?.limit_rate(index, kbits)
    }

    /// Makes all later TCP connections between the hosts use this congestion control, such as `cubic`.
    pub fn set_congestion_control(&mut self, algorithm: &str) -> io::Result<()> {
        self.namespaces()?.set_congestion_control(algorithm)
    }

    /// Returns the bytes that have reached a host since [`Lab::limit_rate`], with packet headers.
    pub fn received_bytes(&mut self, index: usize) -> io::Result<u64> {
        self.namespaces()?.received_bytes(index)
    }

    /// Resets a host's TCP connections with other hosts, and returns their number.
    pub fn reset_connections(&mut self, index: usize) -> io::Result<usize> {
        let filter = format!("src {0} and not dst {0}", self.hosts[index].address.ip());
        let args = ["--kill", "--tcp", "--numeric", "--no-header", "state", "established", &filter];
        Ok(within(&self.network(index)?, || run("ss", &args))?.lines().count())
    }

    /// Removes all drop rules. A stopped container has already lost its rules.
    pub fn heal_all(&mut self) -> io::Result<()> {
        let has_rules = |index: &usize| match &self.backend {
            Backend::Containers(containers) => containers.pid(*index).is_ok_and(|pid| pid != 0),
            Backend::Namespaces(_) => true,
        };
        (0..self.hosts.len()).filter(has_rules).try_for_each(|index| self.iptables(index, &["-F"]))
    }

    /// Returns whether this process can add iptables rules, which requires root, `nsenter` and `iptables`.
    pub fn may_break_networks() -> bool {
        run("nsenter", &["--net=/proc/self/ns/net", "iptables", "-V"]).is_ok()
    }

    /// Runs `iptables` with `args` on a host.
    pub fn iptables(&self, index: usize, args: &[&str]) -> io::Result<()> {
        let mut command: Vec<String> = match &self.backend {
            Backend::Containers(containers) => {
                vec!["nsenter".to_owned(), format!("--net=/proc/{}/ns/net", containers.pid(index)?)]
            }
            Backend::Namespaces(namespaces) => {
                ["ip", "netns", "exec", &namespaces.name(index)].map(str::to_owned).into()
            }
        };
        command.extend(["iptables".to_owned(), "-w".to_owned()]);
        command.extend(args.iter().map(|arg| (*arg).to_owned()));
        let args: Vec<&str> = command[1..].iter().map(String::as_str).collect();
        run(&command[0], &args).map(drop)
    }
}
