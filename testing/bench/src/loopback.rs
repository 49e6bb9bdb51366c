//! A private loopback network. All its ports are free, and its counters include only one cluster's traffic.

use std::fs::File;
use std::io::{self, Read};
use std::process::{Command, Stdio};

use coterie_local_cluster::NodeProcess;

/// A network namespace without a name, which disappears with its last process.
pub(super) struct Loopback {
    /// A process in the namespace. It exits at the end of its stdin.
    holder: NodeProcess,
}

impl Loopback {
    /// Creates a namespace and moves the calling thread into it.
    pub(super) fn enter_new() -> io::Result<Self> {
        let (mut ready, output) = io::pipe()?;
        let args = ["--net", "sh", "-c", "ip link set lo up && echo && exec cat"];
        let holder =
            NodeProcess::spawn(Command::new("unshare").args(args).stdin(Stdio::piped()).stdout(output))?;
        ready.read_exact(&mut [0]).map_err(|_| io::Error::other("cannot create a network namespace"))?;
        coterie_lab::enter(&File::open(format!("/proc/{}/ns/net", holder.id()))?)?;
        Ok(Loopback { holder })
    }

    /// Returns the bytes sent so far, with packet headers.
    pub(super) fn bytes(&self) -> io::Result<u64> {
        let path = format!("/proc/{}/net/dev", self.holder.id());
        let text = std::fs::read_to_string(&path)?;
        let counters = text.lines().find_map(|line| line.trim().strip_prefix("lo:"));
        let bytes = counters.and_then(|counters| counters.split_whitespace().next()?.parse().ok());
        bytes.ok_or_else(|| io::Error::other(format!("{path} has no counters for lo")))
    }
}
