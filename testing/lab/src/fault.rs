//! The faults that the lab can inject into a host.

use std::io;

use clap::ValueEnum;
use coterie_common::Role;

use crate::Lab;

/// A fault that makes a host unreachable or unable to work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum HostFault {
    /// Send SIGKILL; with containers, the host disappears too
    Kill,
    /// Pause the process; the host's kernel still responds
    Pause,
    /// Disconnect the host from the network
    Disconnect,
    /// Drop all incoming packets
    Deaf,
    /// Drop all outgoing packets
    Mute,
    /// Block the protocol thread; the other threads keep running
    Deadlock,
    /// Block writes to a seed's data directory or to a peer's state directory and event log
    HungDisk,
    /// Let the process run for only 5 ms in every 100 ms
    Starve,
    /// Prevent the process from opening files and connections
    Descriptors,
}

impl HostFault {
    /// Injects the fault into host `index`.
    pub fn inject(self, lab: &mut Lab, index: usize) -> io::Result<()> {
        match self {
            HostFault::Kill => lab.kill(index),
            HostFault::Pause => lab.pause(index),
            HostFault::Disconnect => lab.disconnect(index),
            HostFault::Deaf => lab.deafen(index),
            HostFault::Mute => lab.silence(index),
            HostFault::Deadlock => lab.deadlock(index),
            HostFault::HungDisk => lab.freeze_disk(index),
            HostFault::Starve => lab.starve(index),
            HostFault::Descriptors => lab.take_descriptors(index),
        }
    }

    /// Undoes the fault. After `Kill` or `Descriptors` the caller must also restart the node.
    pub fn undo(self, lab: &mut Lab, index: usize) -> io::Result<()> {
        match self {
            HostFault::Kill | HostFault::Descriptors => Ok(()),
            HostFault::Pause => lab.resume(index),
            HostFault::Disconnect => lab.connect(index),
            HostFault::Deaf | HostFault::Mute => lab.heal_all(),
            HostFault::Deadlock | HostFault::Starve => {
                lab.relieve(index);
                Ok(())
            }
            HostFault::HungDisk => lab.thaw_disk(index),
        }
    }
}

/// The kind of node that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Victim {
    /// Any peer
    Peer,
    /// A seed that is not the leader
    Follower,
    /// The leader
    Leader,
}

impl Victim {
    /// Returns the victim's role.
    pub fn role(self) -> Role {
        match self {
            Victim::Peer => Role::Peer,
            Victim::Follower | Victim::Leader => Role::Seed,
        }
    }
}
