//! Lets a host program fork while nodes run in it, and start nodes in the child.
//!
//! The child has only the thread that forked. A lock that another thread held at the fork would stay locked for ever.

pub use super::marks::{is_marked, mark_sockets};

use super::marks::Marking;
use super::{dial, listener, resolve};

/// All locks that the nodes of a process share. Take them before a fork. Afterwards the parent drops them, and the child
/// calls [`release_in_child`](Self::release_in_child).
pub struct SharedLocks {
    marking: Marking,
    resolver: resolve::Locked,
    _others: Box<dyn Held>,
}

trait Held {}

impl<T> Held for T {}

impl SharedLocks {
    /// Waits for the locks. No thread holds one while it waits for the network.
    pub fn take() -> Self {
        SharedLocks {
            marking: Marking::begin(),
            resolver: resolve::Locked::take(),
            _others: Box::new((dial::lock_routes(), listener::lock_shortage())),
        }
    }

    /// Returns a number that no descriptor of a [marked](is_marked) socket exceeds.
    pub fn highest_descriptor(&self) -> i32 {
        self.marking.highest_descriptor()
    }

    /// Releases the locks, and forgets the work of the parent's threads.
    pub fn release_in_child(mut self) {
        self.resolver.forget_lookups();
    }
}

#[cfg(test)]
mod tests {
    use socket2::SockRef;

    use super::*;
    use crate::net::tcp;

    #[tokio::test]
    async fn only_the_sockets_of_nodes_are_marked() {
        mark_sockets();
        let listening = tcp::adopt(tcp::bind(([127, 0, 0, 1], 0).into()).unwrap()).unwrap();
        let dialled = tcp::connect(listening.local_addr().unwrap()).await.unwrap();
        let accepted = listener::accept(&listening).await;
        for socket in [SockRef::from(&listening), SockRef::from(&dialled), SockRef::from(&accepted)] {
            assert!(is_marked(&socket));
            #[cfg(unix)]
            assert!(std::os::fd::AsRawFd::as_raw_fd(&*socket) <= SharedLocks::take().highest_descriptor());
        }
        let foreign = std::net::TcpStream::connect(listening.local_addr().unwrap()).unwrap();
        assert!(!is_marked(&SockRef::from(&foreign)));
    }
}
