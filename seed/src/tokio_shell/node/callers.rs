//! Pending registrations from callers in the same process.

use std::collections::BTreeMap;

use coterie_common::wire::message::Answer;
use tokio::sync::oneshot;

/// The reply channels of the pending registrations, by request ID.
#[derive(Default)]
pub(super) struct Callers {
    waiting: BTreeMap<u64, oneshot::Sender<Answer>>,
    last: u64,
}

impl Callers {
    /// Stores a reply channel and returns the request ID that the core will answer with.
    pub(super) fn add(&mut self, reply: oneshot::Sender<Answer>) -> u64 {
        self.last += 1;
        self.waiting.insert(self.last, reply);
        self.last
    }

    /// Delivers the core's answer to the caller.
    pub(super) fn answer(&mut self, request: u64, answer: Answer) {
        if let Some(reply) = self.waiting.remove(&request) {
            // The caller may have stopped waiting.
            let _ = reply.send(answer);
        }
    }
}
