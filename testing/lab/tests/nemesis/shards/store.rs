//! The fenced store. It passes the workers' writes to a [`Record`] in the order of their arrival.

use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;

use super::record::{Record, Write};

/// A store that listens on a Unix socket, which the workers reach from every network namespace.
pub(super) struct Store {
    arrivals: mpsc::Receiver<Write>,
    record: Record,
    path: PathBuf,
}

pub(super) fn socket_path(directory: &Path) -> PathBuf {
    directory.join("store.socket")
}

impl Store {
    pub(super) fn start(directory: &Path) -> Self {
        let path = socket_path(directory);
        let socket = UnixDatagram::bind(&path).unwrap();
        let (sender, arrivals) = mpsc::channel();
        // A full socket would block the workers while the nemesis is busy.
        std::thread::spawn(move || {
            let mut buffer = [0; 256];
            while let length @ 1.. = socket.recv(&mut buffer).unwrap() {
                let _ = sender.send(Write::decode(&buffer[..length]));
            }
        });
        Store { arrivals, record: Record::default(), path }
    }

    /// Takes writes for `time`, and returns the record so far.
    pub(super) fn collect(&mut self, time: Duration) -> &Record {
        let end = time_including_suspend() + time;
        while let Ok(write) = self.arrivals.recv_timeout(end.saturating_sub(time_including_suspend())) {
            self.record.receive(write);
        }
        &self.record
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        // An empty datagram ends the thread.
        let _ = UnixDatagram::unbound().and_then(|socket| socket.send_to(&[], &self.path));
    }
}
