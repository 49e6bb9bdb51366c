//! Requests the rumors that neighbours offer and this peer lacks.
//!
//! One neighbour at a time is asked for an origin's rumors, so a large rumor arrives once. An offer is only a hint. A false
//! one costs one request, and delays the other neighbours by [`REQUEST_TIMEOUT`] at most.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use coterie_common::base::limits::{GOSSIP_REQUESTS_MAX, ORIGINS_MAX};
use coterie_common::wire::message::Span;
use coterie_common::{Instant, MemberId};

use super::origin::REPAIR_TIME;
use super::origins::Origins;
use super::sequences::RANGES_MAX;

/// The time after which another neighbour is asked too. A full answer takes that long at 17 Mbit/s.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of copies that may arrive at a time. The second helps if the first neighbour's link is the slow one. If both
/// are slow, this peer's link probably is, and more copies would only delay them.
const COPIES_MAX: usize = 2;

/// After an answer, other neighbours are preferred for this multiple of its duration.
const SLOW_ANSWER_FACTOR: u32 = 8;

/// The number of spans in one request.
pub(super) const SPANS_MAX: usize = RANGES_MAX + 1;

/// The offers of the neighbours, and the requests to them.
#[derive(Clone, Debug, Default)]
pub(super) struct Fetcher {
    suppliers: BTreeMap<MemberId, Supplier>,
    /// When a request may next be due.
    due_at: Option<Instant>,
}

/// One neighbour. Both maps are by origin.
#[derive(Clone, Debug, Default)]
struct Supplier {
    offers: BTreeMap<MemberId, Offer>,
    /// The times of the unanswered requests.
    requests: BTreeMap<MemberId, Instant>,
    /// The neighbour with the earliest turn is asked first. A slow answer postpones the turn.
    turn: Option<Instant>,
    /// Until when a long message from this neighbour counts as arriving.
    sends_until: Instant,
    /// The origin of the last request. Origins take turns too.
    last_origin: Option<MemberId>,
}

#[derive(Clone, Copy, Debug)]
struct Offer {
    /// The numbers that the neighbour holds and has not been asked for.
    span: Span,
    /// If the origin is a neighbour too: until when it may take to send the numbers up to this one itself.
    direct_wait: Option<(Instant, u64)>,
}

/// A request to send.
pub(super) struct Request {
    pub(super) neighbour: MemberId,
    pub(super) origin: MemberId,
    pub(super) spans: Vec<Span>,
}

impl Fetcher {
    /// Adds a neighbour, or repeats the requests to one whose connection may have lost frames.
    pub(super) fn restart(&mut self, now: Instant, neighbour: MemberId) {
        self.suppliers.entry(neighbour).or_default().requests.clear();
        self.due_at = Some(now);
    }

    pub(super) fn remove(&mut self, now: Instant, neighbour: MemberId) {
        self.suppliers.remove(&neighbour);
        self.due_at = Some(now);
    }

    /// Replaces a neighbour's offer for `origin`.
    pub(super) fn handle_offer(
        &mut self,
        now: Instant,
        neighbour: MemberId,
        origin: MemberId,
        held: Option<Span>,
    ) {
        let Some(Supplier { offers, .. }) = self.suppliers.get_mut(&neighbour) else { return };
        let direct_wait = offers.remove(&origin).and_then(|offer| offer.direct_wait);
        if let Some(span) = held.filter(|_| offers.len() < ORIGINS_MAX.get()) {
            offers.insert(origin, Offer { span, direct_wait });
            self.due_at = Some(now);
        }
    }

    /// Ends a request. The neighbour is not asked for `served` again until its next offer.
    pub(super) fn handle_served(
        &mut self,
        now: Instant,
        origins: &Origins,
        neighbour: MemberId,
        origin: MemberId,
        served: Span,
    ) {
        let Some(supplier) = self.suppliers.get_mut(&neighbour) else { return };
        let Some(asked_at) = supplier.requests.remove(&origin) else { return };
        supplier.turn = Some(now + now.since(asked_at).min(REQUEST_TIMEOUT) * SLOW_ANSWER_FACTOR);
        self.due_at = Some(now);
        // An offer that arrived after the request may start lower.
        if let Some(Offer { span, .. }) = supplier.offers.get_mut(&origin)
            && origins.first_unseen(origin, span.low) >= served.low
        {
            if served.high < span.high {
                span.low = span.low.max(served.high + 1);
            } else {
                supplier.offers.remove(&origin);
            }
        }
    }

    pub(super) fn handle_progress(&mut self, now: Instant, neighbour: MemberId) {
        if let Some(supplier) = self.suppliers.get_mut(&neighbour) {
            supplier.sends_until = now + REPAIR_TIME;
        }
    }

    /// Returns the origins whose rumors may be arriving, once for each neighbour that sends them.
    fn arriving(&self, now: Instant) -> impl Iterator<Item = MemberId> {
        let sending = self.suppliers.iter().filter(move |(_, supplier)| now < supplier.sends_until);
        sending
            .flat_map(|(id, supplier)| supplier.requests.keys().filter(move |it| *it != id).chain([id]))
            .copied()
    }

    /// Returns whether a long message is arriving from `origin`, or from a neighbour that was asked for its rumors.
    pub(super) fn is_arriving(&self, now: Instant, origin: MemberId) -> bool {
        self.arriving(now).any(|it| it == origin)
    }

    /// Returns whether some neighbour may still supply this number.
    pub(super) fn is_offered(&self, origin: MemberId, number: u64) -> bool {
        let mut offers = self.suppliers.values().filter_map(|supplier| supplier.offers.get(&origin));
        offers.any(|Offer { span, .. }| (span.low..=span.high).contains(&number))
    }

    /// Returns the requests that are due, and records them as sent.
    pub(super) fn poll(&mut self, now: Instant, origins: &Origins) -> Vec<Request> {
        let mut requests = Vec::new();
        if self.due_at.take_if(|at| now >= *at).is_none() {
            return requests;
        }
        let pending = self.suppliers.values().flat_map(|supplier| &supplier.requests);
        let mut busy: BTreeMap<MemberId, Instant> = pending
            .map(|(origin, at)| (*origin, *at + REQUEST_TIMEOUT))
            .filter(|(_, until)| now < *until)
            .collect();
        let mut copies: BTreeMap<MemberId, usize> = BTreeMap::new();
        self.arriving(now).for_each(|origin| *copies.entry(origin).or_default() += 1);
        copies.retain(|_, count| *count >= COPIES_MAX);
        busy.extend(copies.into_keys().map(|origin| (origin, now + REQUEST_TIMEOUT)));
        let neighbours: Vec<MemberId> = self.suppliers.keys().copied().collect();
        let mut suppliers: Vec<_> = self.suppliers.iter_mut().collect();
        suppliers.sort_by_key(|(_, supplier)| supplier.turn);
        for (&neighbour, supplier) in suppliers {
            let mut previous = supplier.last_origin;
            for _ in 0..supplier.offers.len() {
                let Some((origin, mut offer)) = supplier.next_offer(previous) else { break };
                previous = Some(origin);
                let lowest = origins.gaps(origin, offer.span, 1);
                let Some(lowest) = lowest.first() else {
                    supplier.offers.remove(&origin);
                    continue;
                };
                let is_direct = origin != neighbour && neighbours.binary_search(&origin).is_ok();
                let (not_before, high) =
                    if is_direct { offer.wait_for_origin(now, lowest.low) } else { (now, offer.span.high) };
                supplier.offers.insert(origin, offer);
                let not_before = busy.get(&origin).map_or(not_before, |until| not_before.max(*until));
                if now < not_before {
                    self.due_at = Some(self.due_at.map_or(not_before, |at| at.min(not_before)));
                } else if let Entry::Vacant(entry) = supplier.requests.entry(origin) {
                    entry.insert(now);
                    supplier.last_origin = Some(origin);
                    busy.insert(origin, now + REQUEST_TIMEOUT);
                    let spans = origins.gaps(origin, Span { high, ..offer.span }, SPANS_MAX);
                    requests.push(Request { neighbour, origin, spans });
                }
            }
        }
        requests
    }

    pub(super) fn deadline(&self) -> Instant {
        self.due_at.unwrap_or(Instant::NEVER)
    }
}

impl Supplier {
    /// Returns the offer that follows the origin `previous` in a circle, unless too many requests are unanswered.
    fn next_offer(&self, previous: Option<MemberId>) -> Option<(MemberId, Offer)> {
        let later =
            previous.and_then(|previous| self.offers.range(previous..).find(|(id, _)| **id != previous));
        let (origin, offer) = later.or(self.offers.first_key_value())?;
        (self.requests.len() < GOSSIP_REQUESTS_MAX).then_some((*origin, *offer))
    }
}

impl Offer {
    /// Returns when the numbers from `lowest` on may be requested, and up to which number. An origin sends even large rumors
    /// to its neighbours, so an immediate request would fetch a second copy.
    fn wait_for_origin(&mut self, now: Instant, lowest: u64) -> (Instant, u64) {
        self.direct_wait.take_if(|(_, high)| *high < lowest);
        *self.direct_wait.get_or_insert((now + REQUEST_TIMEOUT, self.span.high))
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::{Address, Incarnation};

    use super::*;

    #[test]
    fn third_neighbour_is_asked_only_after_a_transfer_has_stalled() {
        let id = |port| MemberId {
            address: Address::new([127, 0, 0, 1].into(), port),
            incarnation: Incarnation(1),
        };
        let (mut fetcher, origins, origin) = (Fetcher::default(), Origins::default(), id(9));
        for neighbour in [1, 2, 3].map(id) {
            fetcher.restart(Instant::START, neighbour);
            fetcher.handle_offer(Instant::START, neighbour, origin, Some(Span { low: 1, high: 1 }));
        }
        let mut asked = Vec::new();
        for second in 0..100 {
            let now = Instant::START + Duration::from_secs(second);
            asked.extend(fetcher.poll(now, &origins).iter().map(|it| (second, it.neighbour)));
            if second < 60 {
                asked.iter().for_each(|(_, neighbour)| fetcher.handle_progress(now, *neighbour));
            }
            assert_eq!(fetcher.is_arriving(now, origin), second < 64);
        }
        assert_eq!(asked, [(0, id(1)), (2, id(2)), (64, id(3))]);
    }
}
