//! A handle to a process, through which the kernel proves that the process has ended. It needs Linux 5.4.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{fstat, fstatfs};
use rustix::io::Errno;
use rustix::process::{Pid, PidfdFlags, WaitId, WaitIdOptions, getpid, getppid, pidfd_open, waitid};
use tokio::net::unix::pipe::Receiver;

use super::linux::{peer_pid, peer_pidfd};

/// The type of the file system in which each process has an inode of its own, from Linux 6.9.
const PIDFS_MAGIC: u32 = 0x5049_4446;

/// A process on this host. It never refers to a later process with the same ID.
#[derive(Debug)]
pub struct Process {
    pidfd: OwnedFd,
    /// The process ID in this PID namespace, if it is known.
    id: Option<Pid>,
}

impl Process {
    /// Returns this process.
    pub fn own() -> io::Result<Self> {
        Process::open(Some(getpid()))
    }

    /// Returns the parent of this process.
    pub fn parent() -> io::Result<Self> {
        Process::open(getppid())
    }

    fn open(id: Option<Pid>) -> io::Result<Self> {
        let hidden = || io::Error::other("the process is in another PID namespace, which needs Linux 6.9");
        Ok(Process { pidfd: pidfd_open(id.ok_or_else(hidden)?, PidfdFlags::empty())?, id })
    }

    /// Returns the process that has connected the other end of a Unix socket.
    ///
    /// Before Linux 6.9 it is found by its ID. If that ID was reused, the process that connected has ended already.
    pub fn connected_to(socket: BorrowedFd<'_>) -> io::Result<Self> {
        let id = Pid::from_raw(peer_pid(socket)?);
        let has_own_inode = |pidfd: &OwnedFd| fstatfs(pidfd).is_ok_and(|it| it.f_type as u32 == PIDFS_MAGIC);
        match peer_pidfd(socket).ok().filter(has_own_inode) {
            Some(pidfd) => Ok(Process { pidfd, id }),
            None => Process::open(id),
        }
    }

    /// Takes a descriptor that another process has passed. Fails unless it is a pidfd.
    pub fn from_descriptor(pidfd: OwnedFd) -> io::Result<Self> {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
        match waitid(WaitId::PidFd(pidfd.as_fd()), options) {
            Ok(_) | Err(Errno::CHILD) => Ok(Process { pidfd, id: None }),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns whether two results of [`connected_to`](Self::connected_to) are one process, which still runs.
    pub fn is_same_and_running(&self, other: &Process) -> bool {
        let inode = |process: &Process| fstat(&process.pidfd).ok().map(|it| it.st_ino);
        self.id == other.id && inode(self).is_some_and(|it| Some(it) == inode(other)) && !self.has_ended()
    }

    /// Returns a value that is equal for all results of [`connected_to`](Self::connected_to) that are one running process.
    pub fn identity(&self) -> (i32, u64) {
        (Pid::as_raw(self.id), fstat(&self.pidfd).map_or(0, |it| it.st_ino))
    }

    /// Returns the name of the process's executable, if this PID namespace can see it.
    pub fn name(&self) -> Option<String> {
        let name = std::fs::read_to_string(format!("/proc/{}/comm", self.id?.as_raw_nonzero())).ok()?;
        Some(name.trim_end().to_owned())
    }

    /// Returns the ID under which the process knows itself, if this PID namespace can see it.
    pub fn own_id(&self) -> Option<u32> {
        let info = std::fs::read_to_string(format!("/proc/self/fdinfo/{}", self.pidfd.as_raw_fd())).ok()?;
        let ids = info.lines().find_map(|line| line.strip_prefix("NSpid:"))?;
        ids.split_whitespace().last()?.parse().ok().filter(|id| *id > 0)
    }

    /// Returns whether all threads of the process have ended.
    pub fn has_ended(&self) -> bool {
        let mut polled = [PollFd::new(&self.pidfd, PollFlags::IN)];
        poll(&mut polled, Some(&Timespec::default())).is_ok() && polled[0].revents().contains(PollFlags::IN)
    }

    /// Waits until all threads of the process have ended. It never completes if the runtime cannot watch the process.
    pub async fn ended(&self) {
        // A runtime watches each descriptor only once, and several tasks may wait. The receiver is only polled.
        let watched = self.pidfd.try_clone().and_then(Receiver::from_owned_fd_unchecked);
        while !self.has_ended() {
            let Ok(watched) = &watched else { return std::future::pending().await };
            let Ok(()) = watched.readable().await else { return std::future::pending().await };
            let _ = watched.try_io(|| Err::<(), _>(io::ErrorKind::WouldBlock.into()));
        }
    }
}

impl AsFd for Process {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.pidfd.as_fd()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixStream;
    use std::process::Command;

    use coterie_test_support::with_deadline;
    use rustix::process::{Signal, kill_process};

    use super::*;

    #[tokio::test]
    async fn only_the_end_of_a_process_counts() {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let process = Process::open(Some(Pid::from_child(&child))).unwrap();
        assert_eq!(process.own_id(), Some(child.id()));
        kill_process(Pid::from_child(&child), Signal::STOP).unwrap();
        assert!(!process.has_ended() && process.is_same_and_running(&process));
        assert!(!process.is_same_and_running(&Process::own().unwrap()));
        child.kill().unwrap();
        with_deadline("the exit", process.ended()).await;
        assert!(!process.is_same_and_running(&process));
        child.wait().unwrap();
    }

    #[test]
    fn socket_names_the_process_that_has_connected() {
        let (one, other) = UnixStream::pair().unwrap();
        let [first, second] = [&one, &other].map(|it| Process::connected_to(it.as_fd()).unwrap());
        assert!(first.is_same_and_running(&second));
        assert_eq!(first.own_id(), Some(std::process::id()));
    }

    #[test]
    fn readable_descriptor_is_no_process() {
        assert!(Process::from_descriptor(std::fs::File::open("/dev/null").unwrap().into()).is_err());
        assert!(Process::from_descriptor(Process::own().unwrap().pidfd).is_ok());
    }
}
