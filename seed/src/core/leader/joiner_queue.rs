//! The queue of joiners that wait for a ballot.
//!
//! Thousands of peers may register at once, for example after a power cut. If the seeds probed all of them, each would
//! start with different ones, no ballot would be decided in time, and every joiner would retry. So the leader opens
//! only as many ballots as the seeds can probe, in arrival order. A joiner that needs a new ballot, because the member
//! at its address changed, goes to the end of the queue.

use std::collections::{BTreeMap, VecDeque};

use coterie_common::limits::REGISTRATION_TIME_MAX;
use coterie_common::message::Candidate;
use coterie_common::{Address, Instant, Life};

use crate::core::request::RequestId;

/// A FIFO queue of joiners, indexed by address and run ID.
#[derive(Clone, Debug, Default)]
pub(super) struct JoinerQueue {
    order: VecDeque<(Address, Life)>,
    waiting: BTreeMap<(Address, Life), Waiting>,
}

#[derive(Clone, Debug)]
struct Waiting {
    joiner: Candidate,
    /// The requests to answer, without duplicates.
    requests: Vec<RequestId>,
    /// When the requests time out. A repeated request extends it.
    until: Instant,
}

impl JoinerQueue {
    /// Appends a joiner that is not queued yet.
    pub(super) fn push(&mut self, now: Instant, joiner: Candidate, requests: Vec<RequestId>) {
        let life = (joiner.address, joiner.life);
        let waiting = Waiting { joiner, requests, until: now + REGISTRATION_TIME_MAX.get() };
        let before = self.waiting.insert(life, waiting);
        assert!(before.is_none(), "{} is already queued", life.0);
        self.order.push_back(life);
    }

    /// Adds requests to a queued joiner, which keeps its place and gets a new timeout. Returns `false` if the joiner is
    /// not queued.
    pub(super) fn join(&mut self, now: Instant, life: (Address, Life), requests: &[RequestId]) -> bool {
        let Some(waiting) = self.waiting.get_mut(&life) else { return false };
        join(&mut waiting.requests, requests);
        waiting.until = now + REGISTRATION_TIME_MAX.get();
        true
    }

    /// Removes and returns the first joiner that has not timed out.
    pub(super) fn pop(&mut self, now: Instant) -> Option<(Candidate, Vec<RequestId>)> {
        loop {
            let waiting = self.waiting.remove(&self.order.pop_front()?);
            if let Some(Waiting { joiner, requests, .. }) = waiting.filter(|waiting| now < waiting.until) {
                return Some((joiner, requests));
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
        let lost = self.order.iter().find(|life| !self.waiting.contains_key(life));
        assert!(lost.is_none(), "queued joiner is not indexed: {lost:?}");
    }
}

/// Merges `others` into `own` without duplicates, so that each request is answered once.
pub(super) fn join(own: &mut Vec<RequestId>, others: &[RequestId]) {
    own.extend_from_slice(others);
    own.sort_unstable();
    own.dedup();
}

#[cfg(test)]
mod tests {
    use super::*;
    use coterie_common::message::SeedId;

    fn joiner(port: u16) -> Candidate {
        let address = Address::new([127, 0, 0, 1].into(), port);
        Candidate::new(address, Life(1))
    }

    fn request(number: u64) -> RequestId {
        RequestId { seed: SeedId(0), number }
    }

    #[test]
    fn who_came_first_comes_first_and_who_asks_again_keeps_its_place() {
        let mut queue = JoinerQueue::default();
        queue.push(Instant::START, joiner(1), vec![request(1)]);
        queue.push(Instant::START, joiner(2), vec![request(2)]);
        let first = (joiner(1).address, Life(1));
        assert!(queue.join(Instant::START, first, &[request(3), request(1)]));
        assert!(!queue.join(Instant::START, (joiner(3).address, Life(1)), &[request(4)]));
        queue.verify();
        assert_eq!(queue.pop(Instant::START), Some((joiner(1), vec![request(1), request(3)])));
        assert_eq!(queue.pop(Instant::START), Some((joiner(2), vec![request(2)])));
        assert_eq!(queue.pop(Instant::START), None);
    }

    #[test]
    fn whose_time_is_over_is_passed_over() {
        let mut queue = JoinerQueue::default();
        queue.push(Instant::START, joiner(1), vec![request(1)]);
        let later = Instant::START + REGISTRATION_TIME_MAX.get();
        queue.push(later, joiner(2), vec![request(2)]);
        assert_eq!(queue.pop(later), Some((joiner(2), vec![request(2)])));
        assert_eq!(queue.len(), 0);
    }
}
