//! The queue of joiners that wait for a ballot.
//!
//! Thousands of peers may register at once, for example after a power cut. If the seeds probed all of them, each would
//! start with different ones, no ballot would be decided in time, and every joiner would retry. So the leader opens
//! only as many ballots as the seeds can probe, in arrival order. A joiner that needs a new ballot, because the member
//! at its address changed, goes to the end of the queue.

use std::collections::{BTreeMap, VecDeque};

use coterie_common::base::limits::REGISTRATION_TIME_MAX;
use coterie_common::wire::message::Joiner;
use coterie_common::{Address, Instant, RunId};

use crate::core::request::RequestId;

/// A FIFO queue of joiners, indexed by address and run ID.
#[derive(Clone, Debug, Default)]
pub(super) struct JoinerQueue {
    order: VecDeque<(Address, RunId)>,
    waiting: BTreeMap<(Address, RunId), Waiting>,
}

#[derive(Clone, Debug)]
struct Waiting {
    joiner: Joiner,
    /// The requests to answer, without duplicates.
    requests: Vec<RequestId>,
    /// When the requests time out. A repeated request extends it.
    until: Instant,
}

impl JoinerQueue {
    /// Appends a joiner that is not queued yet.
    pub(super) fn push(&mut self, now: Instant, joiner: Joiner, requests: Vec<RequestId>) {
        let key = (joiner.address, joiner.run_id);
        let waiting = Waiting { joiner, requests, until: now + REGISTRATION_TIME_MAX.get() };
        let before = self.waiting.insert(key, waiting);
        assert!(before.is_none(), "{} is already queued", key.0);
        self.order.push_back(key);
    }

    /// Adds requests to a queued joiner, which keeps its place and gets a new timeout. Returns `false` if the joiner is
    /// not queued.
    pub(super) fn add_requests(&mut self, now: Instant, joiner: &Joiner, requests: &[RequestId]) -> bool {
        let Some(waiting) = self.waiting.get_mut(&(joiner.address, joiner.run_id)) else { return false };
        merge_requests(&mut waiting.requests, requests);
        waiting.until = now + REGISTRATION_TIME_MAX.get();
        true
    }

    /// Removes and returns the first joiner that has not timed out.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(Joiner, Vec<RequestId>)> {
        loop {
            let waiting = self.waiting.remove(&self.order.pop_front()?);
            if let Some(waiting) = waiting.filter(|waiting| now < waiting.until) {
                return Some((waiting.joiner, waiting.requests));
            }
        }
    }

    /// Returns the number of queued joiners.
    pub(super) fn len(&self) -> usize {
        self.order.len()
    }

    /// Panics if an invariant is violated.
    pub(super) fn verify(&self) {
        assert_eq!(self.order.len(), self.waiting.len(), "queue and index differ in size");
        let lost = self.order.iter().find(|key| !self.waiting.contains_key(key));
        assert!(lost.is_none(), "queued joiner is not indexed: {lost:?}");
    }
}

/// Merges `others` into `own` without duplicates, so that each request is answered once.
pub(super) fn merge_requests(own: &mut Vec<RequestId>, others: &[RequestId]) {
    own.extend_from_slice(others);
    own.sort_unstable();
    own.dedup();
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::wire::message::SeedId;

    fn joiner(port: u16) -> Joiner {
        let address = Address::new([127, 0, 0, 1].into(), port);
        Joiner::new(address, RunId(1))
    }

    fn request(number: u64) -> RequestId {
        RequestId { seed: SeedId(0), number }
    }

    #[test]
    fn repeated_request_keeps_queue_position() {
        let mut queue = JoinerQueue::default();
        queue.push(Instant::START, joiner(1), vec![request(1)]);
        queue.push(Instant::START, joiner(2), vec![request(2)]);
        assert!(queue.add_requests(Instant::START, &joiner(1), &[request(3), request(1)]));
        assert!(!queue.add_requests(Instant::START, &joiner(3), &[request(4)]));
        queue.verify();
        assert_eq!(queue.pop(Instant::START), Some((joiner(1), vec![request(1), request(3)])));
        assert_eq!(queue.pop(Instant::START), Some((joiner(2), vec![request(2)])));
        assert_eq!(queue.pop(Instant::START), None);
    }

    #[test]
    fn expired_joiner_is_skipped() {
        let mut queue = JoinerQueue::default();
        queue.push(Instant::START, joiner(1), vec![request(1)]);
        let later = Instant::START + REGISTRATION_TIME_MAX.get();
        queue.push(later, joiner(2), vec![request(2)]);
        assert_eq!(queue.pop(later), Some((joiner(2), vec![request(2)])));
        assert_eq!(queue.len(), 0);
    }
}
