//! Paces the requests for changes, digests and lists on each session.
//!
//! A seed closes a session that exceeds [`VIEWS_PER_SECOND`], and that also ends the history check. After a rollback
//! that it has not detected yet, a peer may have to discard every push, and so wants changes all the time. All requests
//! therefore wait in one queue. Only `Open` and a registration's request pass it, because later messages depend on them.

use std::collections::VecDeque;
use std::time::Duration;

use coterie_common::base::limits::VIEWS_PER_SECOND;
use coterie_common::wire::message::SessionMessage;
use coterie_common::{Epoch, Instant, Message};

use super::SeedSessions;
use crate::core::context::Context;
use crate::core::effect::SeedSlot;

/// Returns the shortest time between two requests on one session. The peer uses a fifth of the seed's limit, because a
/// seed that has stalled reads the requests of several seconds at once.
fn request_interval() -> Duration {
    Duration::from_secs(5) / VIEWS_PER_SECOND.get()
}

/// A waiting request. Its message is built when it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ViewRequest {
    /// The changes after the view's epoch.
    Changes,
    /// The digest or the list that the history check compares with the view.
    Comparison,
}

/// The waiting requests of one session.
#[derive(Clone, Debug, Default)]
pub(super) struct ViewRequests {
    /// Oldest first, so that neither kind starves the other. Invariant: it has each kind at most once.
    queue: VecDeque<ViewRequest>,
    /// The waiting `Changes` is no longer needed once the view has reached this epoch.
    wanted: Epoch,
    /// The earliest time of the next request.
    not_before: Instant,
}

impl ViewRequests {
    /// Appends `request`, unless it already waits.
    pub(super) fn push(&mut self, request: ViewRequest) {
        if !self.queue.contains(&request) {
            self.queue.push_back(request);
        }
    }
}

impl SeedSessions {
    /// Requests the missing changes from `seed`, unless the view reaches `wanted` before the request is due.
    pub(crate) fn request_changes(&mut self, seed: SeedSlot, wanted: Epoch) {
        let requests = self.view_requests(seed);
        requests.wanted = wanted.max(requests.wanted);
        requests.push(ViewRequest::Changes);
    }

    /// Records that this peer has discarded the push of `seed` up to `epoch`.
    pub(crate) fn record_gap(&mut self, seed: SeedSlot, epoch: Epoch) {
        self.request_changes(seed, epoch);
        // The view now lags, so a digest would be of another epoch.
        self.history.skip_digests();
    }

    /// Sends the requests that are due. `known` is the view's epoch.
    pub(crate) fn poll_view_requests(&mut self, cx: &mut Context, known: Epoch) {
        while let Some((seed, _)) = self.next_view_request().filter(|(_, at)| cx.now >= *at) {
            let requests = self.view_requests(seed);
            let message = match requests.queue.pop_front() {
                Some(ViewRequest::Changes) => (std::mem::take(&mut requests.wanted) > known)
                    .then_some(SessionMessage::ChangesSince(known)),
                Some(ViewRequest::Comparison) => self.begin_comparison(cx.now, seed),
                None => None,
            };
            if let Some(message) = message {
                self.view_requests(seed).not_before = cx.now + request_interval();
                self.send(cx, seed, Message::Session(message));
            }
        }
    }

    /// Returns the open session whose request is due first, and that time.
    pub(super) fn next_view_request(&self) -> Option<(SeedSlot, Instant)> {
        let all = self.open().map(|seed| (seed, &self.slots.get(seed).session.view_requests));
        let waiting = all.filter(|(_, requests)| !requests.queue.is_empty());
        waiting.map(|(seed, requests)| (seed, requests.not_before)).min_by_key(|(_, at)| *at)
    }

    pub(super) fn view_requests(&mut self, seed: SeedSlot) -> &mut ViewRequests {
        &mut self.slots.get_mut(seed).session.view_requests
    }
}
