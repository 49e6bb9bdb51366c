//! The fenced store. It refuses a write whose token is lower than one that it has seen.

use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use super::record::{Received, Write};

/// A store that listens on a Unix socket, which the candidates reach from every network namespace.
pub(super) struct Store {
    writes: Arc<Mutex<Vec<Received>>>,
    path: PathBuf,
}

pub(super) fn socket_path(directory: &Path) -> PathBuf {
    directory.join("store.socket")
}

/// Decides on one write, given the writes that the store has received before.
pub(super) fn receive(writes: &mut Vec<Received>, write: Write) {
    let is_accepted = last_accepted(writes).is_none_or(|last| write.token >= last.token);
    writes.push(Received { write, is_accepted });
}

fn last_accepted(writes: &[Received]) -> Option<&Write> {
    writes.iter().rev().find(|it| it.is_accepted).map(|it| &it.write)
}

impl Store {
    pub(super) fn start(directory: &Path) -> Self {
        let store = Store { writes: Arc::default(), path: socket_path(directory) };
        let socket = UnixDatagram::bind(&store.path).unwrap();
        let writes = Arc::clone(&store.writes);
        std::thread::spawn(move || {
            let mut buffer = [0; 256];
            while let length @ 1.. = socket.recv(&mut buffer).unwrap() {
                let write = Write::decode(str::from_utf8(&buffer[..length]).unwrap());
                receive(&mut writes.lock().unwrap(), write);
            }
        });
        store
    }

    /// Returns all writes in the order of their arrival.
    pub(super) fn writes(&self) -> Vec<Received> {
        self.writes.lock().unwrap().clone()
    }

    pub(super) fn last_accepted(&self) -> Option<Write> {
        last_accepted(&self.writes.lock().unwrap()).cloned()
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // An empty datagram ends the thread.
        let _ = UnixDatagram::unbound().and_then(|socket| socket.send_to(&[], &self.path));
    }
}
