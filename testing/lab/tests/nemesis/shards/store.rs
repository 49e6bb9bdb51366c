//! The fenced store. It passes the workers' writes to a [`Record`] in the order of their arrival.

use std::path::Path;
use std::sync::mpsc;
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;

use super::record::{Record, Write};
use crate::harness::StoreSocket;

pub(super) struct Store {
    arrivals: mpsc::Receiver<Write>,
    record: Record,
    _socket: StoreSocket,
}

impl Store {
    pub(super) fn start(directory: &Path) -> Self {
        let (sender, arrivals) = mpsc::channel();
        let socket = StoreSocket::listen(directory, move |bytes| drop(sender.send(Write::decode(bytes))));
        Store { arrivals, record: Record::default(), _socket: socket }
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
