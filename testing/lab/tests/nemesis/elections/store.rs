//! The fenced store. It refuses a write whose token is lower than one that it has seen.

use std::path::Path;
use std::sync::{Arc, Mutex};

use super::record::{Received, Write};
use crate::harness::StoreSocket;

pub(super) struct Store {
    writes: Arc<Mutex<Vec<Received>>>,
    _socket: StoreSocket,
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
        let writes = Arc::<Mutex<Vec<Received>>>::default();
        let stored = Arc::clone(&writes);
        let socket = StoreSocket::listen(directory, move |bytes| {
            receive(&mut stored.lock().unwrap(), Write::decode(str::from_utf8(bytes).unwrap()));
        });
        Store { writes, _socket: socket }
    }

    /// Returns all writes in the order of their arrival.
    pub(super) fn writes(&self) -> Vec<Received> {
        self.writes.lock().unwrap().clone()
    }

    pub(super) fn last_accepted(&self) -> Option<Write> {
        last_accepted(&self.writes.lock().unwrap()).cloned()
    }
}
