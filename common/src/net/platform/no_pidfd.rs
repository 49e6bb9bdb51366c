//! The counterpart of `pidfd` on systems whose kernel proves no exit.

use std::io;
#[cfg(unix)]
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

/// A process on this host. No value of it exists on this system.
#[derive(Debug)]
pub enum Process {}

fn unsupported() -> io::Result<Process> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux proves the exit of a process"))
}

#[expect(missing_docs, reason = "`pidfd` documents these methods")]
impl Process {
    pub fn own() -> io::Result<Self> {
        unsupported()
    }

    pub fn parent() -> io::Result<Self> {
        unsupported()
    }

    #[cfg(unix)]
    pub fn connected_to(_: BorrowedFd<'_>) -> io::Result<Self> {
        unsupported()
    }

    #[cfg(unix)]
    pub fn from_descriptor(_: OwnedFd) -> io::Result<Self> {
        unsupported()
    }

    pub fn is_same_and_running(&self, _: &Process) -> bool {
        match *self {}
    }

    pub fn identity(&self) -> (i32, u64) {
        match *self {}
    }

    pub fn name(&self) -> Option<String> {
        match *self {}
    }

    pub fn own_id(&self) -> Option<u32> {
        match *self {}
    }

    pub fn has_ended(&self) -> bool {
        match *self {}
    }

    pub async fn ended(&self) {
        match *self {}
    }
}

#[cfg(unix)]
impl AsFd for Process {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match *self {}
    }
}
