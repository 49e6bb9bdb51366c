//! Marks the sockets of nodes, so that a forked child of the host program can close them.
//!
//! A child inherits every socket. If it kept a node's, the cluster would not notice the parent's crash. After
//! [`mark_sockets`], each socket of a node carries a mark by which the child finds it. The mark is a receive timeout, which
//! has no effect on a non-blocking socket and ends with the socket. A list of descriptors would name reused ones.

use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use socket2::SockRef;

use crate::net::lock;

/// The receive timeout of a marked socket. It has whole seconds, which no kernel rounds.
const MARK: Duration = Duration::from_secs(20_483);

/// The highest descriptor that was ever marked, or `None` while sockets are not marked.
static HIGHEST: Mutex<Option<i32>> = Mutex::new(None);

/// Marks all sockets that nodes open from now on.
pub fn mark_sockets() {
    lock(&HIGHEST).get_or_insert(0);
}

/// Returns whether `socket` belongs to a node.
pub fn is_marked(socket: &SockRef<'_>) -> bool {
    socket.read_timeout().is_ok_and(|timeout| timeout == Some(MARK))
}

/// The lock on the marks. A thread holds it from before it opens a socket until it has marked it, and so does a fork.
#[derive(Debug)]
pub(in crate::net) struct Marking(MutexGuard<'static, Option<i32>>);

impl Marking {
    /// Waits until no other thread opens a socket or forks.
    pub(in crate::net) fn begin() -> Self {
        Marking(lock(&HIGHEST))
    }

    /// Marks `socket`, if [`mark_sockets`] was called.
    pub(in crate::net) fn mark(mut self, socket: &SockRef<'_>) {
        if let Some(highest) = &mut *self.0 {
            #[cfg(unix)]
            let descriptor = std::os::fd::AsRawFd::as_raw_fd(&**socket);
            #[cfg(not(unix))]
            let descriptor = 0;
            *highest = descriptor.max(*highest);
            // This fails only for a connection that has ended already.
            let _ = socket.set_read_timeout(Some(MARK));
        }
    }

    /// Returns a number that no descriptor of a marked socket exceeds.
    pub(super) fn highest_descriptor(&self) -> i32 {
        self.0.unwrap_or(0)
    }
}
