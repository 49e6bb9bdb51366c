//! A cluster whose nodes are hosts of their own, for breaking what one host cannot break: cables, routes, machines.
//!
//! Two ways to make hosts: containers, where a Docker engine answers, and network namespaces, where this process is
//! root. What breaks the network is the same for both: rules in the node's own network namespace, so nothing is left
//! on the host, and nothing but the lab's own hosts is ever touched. Whatever becomes of this process, a process of
//! another session, the [`Reaper`], removes what it made.

mod aftermath;
pub mod bench;
mod canary;
mod containers;
mod delay;
mod fault;
mod host;
mod layout;
pub mod matrix;
mod namespaces;
mod network;
mod reaper;
pub mod soak;
mod strain;
mod tool;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use coterie_common::Role;

use containers::Containers;
use coterie_local_cluster::{LogEvent, Tail};
use namespaces::Namespaces;
use strain::Strain;

pub use containers::engine_answers;
pub use fault::{HostFault, Victim};
pub use host::LabHost;
pub use layout::HostLayout;
pub use namespaces::{may_make_disks, may_make_namespaces};
pub use reaper::Reaper;

/// Moves the calling thread into a network: its sockets, and the processes it starts, are there from now on.
pub fn enter(network: &std::fs::File) -> io::Result<()> {
    let kind = Some(rustix::thread::LinkNameSpaceType::Network);
    Ok(rustix::thread::move_into_link_name_space(network.as_fd(), kind)?)
}

/// Of what the hosts are made.
#[derive(Clone, Debug)]
pub enum Material {
    /// Containers of this image.
    Containers {
        /// Its name.
        image: String,
    },
    /// Network namespaces in which this program runs.
    Namespaces {
        /// The executable that has `seed` and `peer` as commands.
        program: PathBuf,
    },
}

/// The hosts, and what they are made of.
#[derive(Debug)]
pub struct Lab {
    /// The hosts, seeds first.
    pub hosts: Vec<LabHost>,
    /// What some processes suffer, by their hosts' places. It ends before the hosts go.
    strains: BTreeMap<usize, Strain>,
    made_of: MadeOf,
    files: tempfile::TempDir,
}

#[derive(Debug)]
enum MadeOf {
    Containers(Containers),
    Namespaces(Namespaces),
}

/// The ports of a lab's nodes, as in the compose file.
const SEED_PORTS: u16 = 5001;
const PEER_PORTS: u16 = 6001;

impl Lab {
    /// Makes the hosts; starts no node yet.
    pub fn new(material: Material, plan: &HostLayout) -> io::Result<Self> {
        let files = tempfile::Builder::new().prefix("coterie-lab-").tempdir()?;
        let logs = files.path().join("logs");
        std::fs::create_dir(&logs)?;
        coterie_cli::share::run(&logs).map_err(|e| io::Error::other(format!("{e:?}")))?;
        let names = (1..=plan.seeds)
            .map(|n| (format!("seed{n}"), Role::Seed, SEED_PORTS + n as u16 - 1))
            .chain((1..=plan.peers).map(|n| (format!("peer{n}"), Role::Peer, PEER_PORTS + n as u16 - 1)));
        let names: Vec<(String, Role, u16)> = names.collect();
        let (made_of, addresses) = match material {
            Material::Containers { image } => {
                let (containers, addresses) = Containers::new(image, &names, files.path(), plan.clone())?;
                (MadeOf::Containers(containers), addresses)
            }
            Material::Namespaces { program } => {
                let (namespaces, addresses) = Namespaces::new(program, &names, files.path(), plan.clone())?;
                (MadeOf::Namespaces(namespaces), addresses)
            }
        };
        let hosts = names.into_iter().zip(addresses).map(|((name, role, port), address)| {
            let log = logs.join(format!("outputfile_{}_{port}.txt", role.lower()));
            LabHost { name, role, address, tail: Tail::from_start(&log), log }
        });
        Ok(Lab { hosts: hosts.collect(), strains: BTreeMap::new(), made_of, files })
    }

    /// Where its files are.
    pub fn path(&self) -> &Path {
        self.files.path()
    }

    /// Its files are to be looked at: they stay when it goes.
    pub fn keep_files(&mut self) -> &Path {
        // Where not even that can be written, there is little to look at.
        let _ = reaper::keep_files(self.files.path());
        self.files.disable_cleanup(true);
        self.files.path()
    }

    /// Its name, with which everything that it makes on this machine begins.
    pub fn name(&self) -> &str {
        match &self.made_of {
            MadeOf::Containers(containers) => containers.lab(),
            MadeOf::Namespaces(namespaces) => namespaces.lab(),
        }
    }

    /// The places of the hosts of a role.
    pub fn of(&self, role: Role) -> Vec<usize> {
        (0..self.hosts.len()).filter(|&index| self.hosts[index].role == role).collect()
    }

    /// The new events of all nodes, each with its node's place, in the order of their times.
    pub fn events(&mut self) -> Vec<(usize, LogEvent)> {
        let mut events: Vec<(usize, LogEvent)> = Vec::new();
        for (index, host) in self.hosts.iter_mut().enumerate() {
            events.extend(host.tail.events().into_iter().map(|event| (index, event)));
        }
        events.sort_by(|(_, a), (_, b)| a.time.cmp(&b.time));
        events
    }

    // ---- nodes ----

    /// Starts a node, the first time or again.
    pub fn start(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.start(index),
            MadeOf::Namespaces(namespaces) => namespaces.start(index, &self.hosts[index]),
        }
    }

    /// Kills a node without a word. A container's host is gone with it.
    pub fn kill(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.docker(index, "kill"),
            MadeOf::Namespaces(namespaces) => namespaces.kill(index),
        }
    }

    /// Has a node stop in order.
    pub fn stop(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.docker(index, "stop"),
            MadeOf::Namespaces(namespaces) => namespaces.stop(index),
        }
    }

    /// Has a node stand still; its kernel goes on answering.
    pub fn pause(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.docker(index, "pause"),
            MadeOf::Namespaces(namespaces) => namespaces.pause(index),
        }
    }

    /// Has it go on.
    pub fn resume(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.docker(index, "unpause"),
            MadeOf::Namespaces(namespaces) => namespaces.resume(index),
        }
    }

    fn pid(&mut self, index: usize) -> io::Result<u32> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.pid(index),
            MadeOf::Namespaces(namespaces) => namespaces.pid(index),
        }
    }

    /// The thread in which a node decides hangs, and its others go on, until it is relieved. That takes `strace`.
    pub fn deadlock(&mut self, index: usize) -> io::Result<()> {
        let strain = Strain::deadlock(self.pid(index)?)?;
        self.strains.insert(index, strain);
        Ok(())
    }

    /// A node has 5 ms of each 100 to run, until it is relieved.
    pub fn starve(&mut self, index: usize) -> io::Result<()> {
        let strain = Strain::hunger(self.pid(index)?)?;
        self.strains.insert(index, strain);
        Ok(())
    }

    /// Ends what [`Lab::deadlock`] or [`Lab::starve`] began.
    pub fn relieve(&mut self, index: usize) {
        self.strains.remove(&index);
    }

    /// A node can open no file and no connection any more, until it is started again.
    pub fn take_descriptors(&mut self, index: usize) -> io::Result<()> {
        strain::take_descriptors(self.pid(index)?)
    }

    /// Throws away what a seed has on its disk. It must not run.
    pub fn lose_disk(&mut self, index: usize) -> io::Result<()> {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.lose_disk(index),
            MadeOf::Namespaces(namespaces) => namespaces.lose_disk(index),
        }
    }

    /// Whether a node runs.
    pub fn runs(&mut self, index: usize) -> bool {
        match &mut self.made_of {
            MadeOf::Containers(containers) => containers.pid(index).is_ok_and(|pid| pid != 0),
            MadeOf::Namespaces(namespaces) => namespaces.runs(index),
        }
    }

    // ---- what only namespaces can ----

    fn namespaces(&mut self) -> io::Result<&mut Namespaces> {
        match &mut self.made_of {
            MadeOf::Namespaces(namespaces) => Ok(namespaces),
            MadeOf::Containers(_) => {
                Err(io::Error::other("this operation requires network namespaces, not containers"))
            }
        }
    }

    /// Puts the data of a seed on a disk of its own, of so many MiB, before it is started for the first time.
    pub fn give_disk(&mut self, index: usize, mib: u32) -> io::Result<()> {
        self.namespaces()?.give_disk(index, mib)
    }

    /// The same, on one that can be made to hang. That takes a kernel with loop devices. A peer has its log there.
    pub fn give_real_disk(&mut self, index: usize, mib: u32) -> io::Result<()> {
        let place = self.namespaces()?.give_real_disk(index, mib)?;
        match self.hosts[index].role {
            Role::Seed => Ok(()),
            Role::Peer => std::os::unix::fs::symlink(place.join("log"), &self.hosts[index].log),
        }
    }

    /// Nothing that is written to a host's real disk is answered.
    pub fn freeze_disk(&mut self, index: usize) -> io::Result<()> {
        self.namespaces()?.freeze_disk(index)
    }

    /// All that waited is written.
    pub fn thaw_disk(&mut self, index: usize) -> io::Result<()> {
        self.namespaces()?.thaw_disk(index)
    }

    /// Leaves no room on a seed's own disk.
    pub fn fill_disk(&mut self, index: usize) -> io::Result<()> {
        self.namespaces()?.fill_disk(index)
    }

    /// Gives back what [`Lab::fill_disk`] took.
    pub fn free_disk(&mut self, index: usize) -> io::Result<()> {
        self.namespaces()?.free_disk(index)
    }

    // ---- what nodes say ----

    /// What a node has said on stderr so far.
    pub fn stderr(&self, index: usize) -> String {
        match &self.made_of {
            MadeOf::Containers(containers) => containers.stderr(index),
            MadeOf::Namespaces(namespaces) => namespaces.stderr(index, &self.hosts[index]),
        }
    }
}
