//! A cluster in which each node has its own host, to inject network and machine faults that one host cannot show.
//!
//! Hosts are either containers, which need a Docker engine, or network namespaces, which need root. In both cases a
//! network fault is an iptables rule in the node's own network namespace, so it affects only the lab's hosts and leaves
//! nothing on the machine. However this process ends, a separate process, the [`Reaper`], removes what the lab created.

#![cfg(target_os = "linux")]

mod containers;
mod control_group;
mod delay;
mod fault;
mod host;
mod layout;
mod namespaces;
mod network;
mod reaper;
mod strain;
pub mod tool;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use coterie_common::Role;

use containers::Containers;
use coterie_local_cluster::{LogEvent, Tail};
use namespaces::Namespaces;
use strain::Strain;

pub use containers::engine_answers;
pub use control_group::ControlGroup;
pub use delay::Delay;
pub use fault::{HostFault, Victim};
pub use host::LabHost;
pub use layout::HostLayout;
pub use namespaces::{may_make_disks, may_make_namespaces};
pub use reaper::Reaper;

/// Moves the calling thread into a network namespace. Its later sockets and child processes use that namespace.
pub fn enter(network: &std::fs::File) -> io::Result<()> {
    let kind = Some(rustix::thread::LinkNameSpaceType::Network);
    Ok(rustix::thread::move_into_link_name_space(network.as_fd(), kind)?)
}

/// Calls `work` in a network namespace. The sockets and child processes that it creates stay there.
pub fn within<T>(network: &std::fs::File, work: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    let original = std::fs::File::open("/proc/thread-self/ns/net")?;
    enter(network)?;
    let result = work();
    enter(&original)?;
    result
}

/// The technology that provides a lab's hosts.
#[derive(Clone, Debug)]
pub enum HostKind {
    /// Docker containers.
    Containers {
        /// The image to run.
        image: String,
    },
    /// Network namespaces.
    Namespaces {
        /// The executable to run in them. It must have the `seed` and `peer` commands.
        program: PathBuf,
    },
}

/// A set of hosts with one node each. Methods identify a host by its index in `hosts`.
#[derive(Debug)]
pub struct Lab {
    /// The hosts, seeds first.
    pub hosts: Vec<LabHost>,
    /// The active deadlocks and CPU starvations, by host index. This field precedes the hosts' backend so that it is
    /// dropped first.
    strains: BTreeMap<usize, Strain>,
    backend: Backend,
    files: tempfile::TempDir,
}

#[derive(Debug)]
enum Backend {
    Containers(Containers),
    Namespaces(Namespaces),
}

/// The first seed port and the first peer port, as in the compose file.
const SEED_PORTS: u16 = 5001;
const PEER_PORTS: u16 = 6001;

impl Lab {
    /// Creates the hosts without starting their nodes.
    pub fn new(kind: HostKind, plan: &HostLayout) -> io::Result<Self> {
        let files = tempfile::Builder::new().prefix("coterie-lab-").tempdir()?;
        let logs = files.path().join("logs");
        std::fs::create_dir(&logs)?;
        // The containers run as another user.
        std::fs::set_permissions(&logs, std::fs::Permissions::from_mode(0o777))?;
        let names = (1..=plan.seeds)
            .map(|n| (format!("seed{n}"), Role::Seed, SEED_PORTS + n as u16 - 1))
            .chain((1..=plan.peers).map(|n| (format!("peer{n}"), Role::Peer, PEER_PORTS + n as u16 - 1)));
        let names: Vec<(String, Role, u16)> = names.collect();
        let (backend, addresses) = match kind {
            HostKind::Containers { image } => {
                let (containers, addresses) = Containers::new(image, &names, files.path(), plan.clone())?;
                (Backend::Containers(containers), addresses)
            }
            HostKind::Namespaces { program } => {
                let (namespaces, addresses) = Namespaces::new(program, &names, files.path(), plan.clone())?;
                (Backend::Namespaces(namespaces), addresses)
            }
        };
        let hosts = names.into_iter().zip(addresses).map(|((name, role, port), address)| {
            let log = logs.join(format!("outputfile_{}_{port}.txt", role.lower()));
            LabHost { name, role, address, tail: Tail::from_start(&log), log }
        });
        Ok(Lab { hosts: hosts.collect(), strains: BTreeMap::new(), backend, files })
    }

    /// Returns the directory with the lab's files.
    pub fn path(&self) -> &Path {
        self.files.path()
    }

    /// Keeps the lab's files for inspection after the lab is dropped, and returns their directory.
    pub fn keep_files(&mut self) -> &Path {
        // If even the marker cannot be written, there is little to inspect.
        let _ = reaper::keep_files(self.files.path());
        self.files.disable_cleanup(true);
        self.files.path()
    }

    /// Returns the lab's name, which prefixes everything that it creates on this machine.
    pub fn name(&self) -> &str {
        match &self.backend {
            Backend::Containers(containers) => containers.lab(),
            Backend::Namespaces(namespaces) => namespaces.lab(),
        }
    }

    /// Returns the indices of the hosts with the given role.
    pub fn with_role(&self, role: Role) -> Vec<usize> {
        (0..self.hosts.len()).filter(|&index| self.hosts[index].role == role).collect()
    }

    /// Returns the new events of all nodes with their host indices, sorted by time.
    pub fn events(&mut self) -> Vec<(usize, LogEvent)> {
        let mut events: Vec<(usize, LogEvent)> = Vec::new();
        for (index, host) in self.hosts.iter_mut().enumerate() {
            events.extend(host.tail.events().into_iter().map(|event| (index, event)));
        }
        events.sort_by(|(_, a), (_, b)| a.time.cmp(&b.time));
        events
    }

    /// Starts or restarts a node.
    pub fn start(&mut self, index: usize) -> io::Result<()> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.start(index),
            Backend::Namespaces(namespaces) => namespaces.start(index, &self.hosts[index]),
        }
    }

    /// Kills a node with SIGKILL. With containers, its host disappears too.
    pub fn kill(&mut self, index: usize) -> io::Result<()> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.docker(index, "kill"),
            Backend::Namespaces(namespaces) => namespaces.kill(index),
        }
    }

    /// Stops a node gracefully.
    pub fn stop(&mut self, index: usize) -> io::Result<()> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.docker(index, "stop"),
            Backend::Namespaces(namespaces) => namespaces.stop(index),
        }
    }

    /// Pauses a node. Its kernel keeps answering.
    pub fn pause(&mut self, index: usize) -> io::Result<()> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.docker(index, "pause"),
            Backend::Namespaces(namespaces) => namespaces.pause(index),
        }
    }

    /// Resumes a paused node.
    pub fn resume(&mut self, index: usize) -> io::Result<()> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.docker(index, "unpause"),
            Backend::Namespaces(namespaces) => namespaces.resume(index),
        }
    }

    /// Returns the process ID of a node.
    pub fn pid(&mut self, index: usize) -> io::Result<u32> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.pid(index),
            Backend::Namespaces(namespaces) => namespaces.pid(index),
        }
    }

    /// Blocks a node's protocol thread until [`Lab::relieve`] is called. Its other threads keep running. Requires
    /// `strace`.
    pub fn deadlock(&mut self, index: usize) -> io::Result<()> {
        let strain = Strain::deadlock(self.pid(index)?)?;
        self.strains.insert(index, strain);
        Ok(())
    }

    /// Lets a node run for only 5 ms in every 100 ms, until [`Lab::relieve`] is called.
    pub fn starve(&mut self, index: usize) -> io::Result<()> {
        let strain = Strain::starvation(self.pid(index)?)?;
        self.strains.insert(index, strain);
        Ok(())
    }

    /// Ends the effect of [`Lab::deadlock`] or [`Lab::starve`].
    pub fn relieve(&mut self, index: usize) {
        self.strains.remove(&index);
    }

    /// Prevents a node from opening files and connections until it is restarted.
    pub fn take_descriptors(&mut self, index: usize) -> io::Result<()> {
        strain::take_descriptors(self.pid(index)?)
    }

    /// Erases a seed's data directory. The seed must not be running.
    pub fn lose_disk(&mut self, index: usize) -> io::Result<()> {
        match &mut self.backend {
            Backend::Containers(containers) => containers.lose_disk(index),
            Backend::Namespaces(namespaces) => namespaces.lose_disk(index),
        }
    }

    /// Returns whether a node is running.
    pub fn is_running(&mut self, index: usize) -> bool {
        match &mut self.backend {
            Backend::Containers(containers) => containers.pid(index).is_ok_and(|pid| pid != 0),
            Backend::Namespaces(namespaces) => namespaces.is_running(index),
        }
    }

    // The disk operations below require network namespaces.

    fn namespaces(&mut self) -> io::Result<&mut Namespaces> {
        match &mut self.backend {
            Backend::Namespaces(namespaces) => Ok(namespaces),
            Backend::Containers(_) => {
                Err(io::Error::other("this operation requires network namespaces, not containers"))
            }
        }
    }

    /// Puts a seed's data directory on its own tmpfs of `mib` MiB. Call it before the seed's first start.
    pub fn give_disk(&mut self, index: usize, mib: u32) -> io::Result<()> {
        self.namespaces()?.give_disk(index, mib)
    }

    /// Gives a host a loop-device disk of `mib` MiB, which can be frozen. It holds a seed's data, or a peer's state and event log.
    pub fn give_real_disk(&mut self, index: usize, mib: u32) -> io::Result<()> {
        let directory = self.namespaces()?.give_real_disk(index, mib)?;
        match self.hosts[index].role {
            Role::Seed => Ok(()),
            Role::Peer => std::os::unix::fs::symlink(directory.join("log"), &self.hosts[index].log),
        }
    }

    /// Blocks all writes to a host's loop-device disk.
    pub fn freeze_disk(&mut self, index: usize) -> io::Result<()> {
        self.namespaces()?.freeze_disk(index)
    }

    /// Unblocks a frozen disk, so that the waiting writes complete.
    pub fn thaw_disk(&mut self, index: usize) -> io::Result<()> {
        self.namespaces()?.thaw_disk(index)
    }

    /// Makes a host's own disk read-only, or writable again. The node must not run while the disk becomes read-only.
    pub fn set_read_only(&mut self, index: usize, is_read_only: bool) -> io::Result<()> {
        self.namespaces()?.set_read_only(index, is_read_only)
    }

    /// Fills a host's own disk.
    pub fn fill_disk(&mut self, index: usize) -> io::Result<()> {
        self.namespaces()?.fill_disk(index)
    }

    /// Frees the space that [`Lab::fill_disk`] took.
    pub fn free_disk(&mut self, index: usize) -> io::Result<()> {
        self.namespaces()?.free_disk(index)
    }

    /// Returns what a node has written to stderr so far.
    pub fn stderr(&self, index: usize) -> String {
        match &self.backend {
            Backend::Containers(containers) => containers.stderr(index),
            Backend::Namespaces(namespaces) => namespaces.stderr(index, &self.hosts[index]),
        }
    }
}
