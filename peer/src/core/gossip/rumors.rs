//! The cache of recent rumors, and of the links that each has crossed.
//!
//! The flood sends a rumor over a link at most once in each direction, and a neighbour can request it once more. The
//! cache is bounded by count, bytes and age. The sequence numbers of each origin outlive the cache, so detecting a
//! replay needs no clock.
//!
//! Plumtree (Leitao, Pereira, Rodrigues 2007) would use fewer links by maintaining a spanning tree. This implementation
//! only floods.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use coterie_common::base::limits::{LINKS_MAX, RECENT_MAX, RUMOR_AGE_MAX, RUMOR_BYTES_MAX, RUMORS_MAX};
use coterie_common::wire::message::{Rumor, RumorId};
use coterie_common::{Address, Instant};

use super::origins::Origins;
use super::sent_at::SentAt;
use crate::core::overlay::LinkNumber;

/// Returns how long a rumor without a sequence number is offered to new neighbours.
///
/// Only the cache detects its duplicates, so it must not reach a peer that has evicted it. A late receiver offers it
/// later too, so this is a fraction of the cache's age limit.
fn unnumbered_offer_time() -> Duration {
    RUMOR_AGE_MAX.get() / 8
}

/// The classification of a received rumor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Receipt {
    /// The rumor was not seen before.
    New,
    /// The rumor or its twin is in the cache. Twins have the same origin and content, but only one has a sequence
    /// number.
    Duplicate,
    /// The rumor is not in the cache, but its sequence number was seen.
    Replay,
}

/// The rumor cache.
#[derive(Clone, Debug, Default)]
pub(super) struct Rumors {
    /// The rumors by ID. A rumor has the same ID at every peer.
    known: BTreeMap<RumorId, CachedRumor>,
    /// The cached rumors in order of arrival, which is the order of eviction.
    order: VecDeque<(Instant, RumorId)>,
    /// The total size of the cached rumors, including their `via` names.
    bytes: usize,
    /// An index of the numbered rumors by origin and content. It needs no hashing and shares the content's buffer.
    numbered: BTreeSet<(Address, Bytes, RumorId)>,
    /// The unnumbered rumors that no numbered twin has claimed.
    unnumbered: BTreeSet<(Address, RumorId)>,
    /// The sequence numbers seen per origin. They outlive the cached rumors.
    pub(super) origins: Origins,
    /// The IDs of recent replays. They keep this peer from requesting the same old rumor on every new link.
    replays: BTreeSet<RumorId>,
    replay_order: VecDeque<RumorId>,
}

/// A rumor and the links that it has crossed in either direction.
#[derive(Clone, Debug)]
struct CachedRumor {
    rumor: Rumor,
    sent_at: SentAt,
    crossed: LinkSet,
    /// The links on which a request has fetched it.
    served: LinkSet,
}

impl CachedRumor {
    /// Returns whether the rumor is young enough to be offered and sent on request.
    fn is_current(&self, now: Instant) -> bool {
        self.sent_at.age(now) <= RUMOR_AGE_MAX.get()
    }
}

/// The last [`LINKS_MAX`] links that were inserted.
#[derive(Clone, Debug, Default)]
struct LinkSet(Vec<LinkNumber>);

impl LinkSet {
    /// Returns whether the link is new.
    fn insert(&mut self, link: LinkNumber) -> bool {
        if self.0.contains(&link) {
            return false;
        }
        if self.0.len() == LINKS_MAX {
            self.0.remove(0);
        }
        self.0.push(link);
        true
    }
}

impl Rumors {
    /// Classifies and caches a rumor from a link or from this peer. The ID is checked before the sequence number,
    /// because a duplicate would otherwise look like a replay.
    pub(super) fn insert(
        &mut self,
        now: Instant,
        rumor: &Rumor,
        sent_at: SentAt,
        from: Option<LinkNumber>,
    ) -> Receipt {
        self.evict_expired(now);
        let twin = (rumor.sequence == 0).then(|| self.numbered_twin(rumor)).flatten();
        if let Some(known) = self.known.get_mut(&twin.unwrap_or(rumor.id)) {
            if let Some(link) = from {
                known.crossed.insert(link);
            }
            return Receipt::Duplicate;
        }
        if rumor.sequence != 0 && !self.origins.insert(now, rumor, sent_at) {
            self.record_replay(rumor.id);
            return Receipt::Replay;
        }
        let twin = rumor.sequence != 0 && self.claim_unnumbered_twin(rumor);
        if rumor.sequence == 0 {
            self.unnumbered.insert((rumor.origin, rumor.id));
        } else {
            self.numbered.insert((rumor.origin, rumor.content.clone(), rumor.id));
        }
        self.bytes += rumor.bytes();
        self.order.push_back((now, rumor.id));
        let (crossed, served) = (LinkSet(from.into_iter().collect()), LinkSet::default());
        self.known.insert(rumor.id, CachedRumor { rumor: rumor.clone(), sent_at, crossed, served });
        // Evict after inserting, so that the limits cover the new rumor.
        self.evict_overflow();
        if twin { Receipt::Duplicate } else { Receipt::New }
    }

    /// Returns whether the rumor is cached, and if so records that it crossed `from`.
    #[must_use]
    pub(super) fn mark_if_known(&mut self, now: Instant, rumor: &Rumor, from: LinkNumber) -> bool {
        self.evict_expired(now);
        // Compare the content too, because the ID may be forged.
        let known = self.known.get_mut(&rumor.id).filter(|known| known.rumor.content == rumor.content);
        known.is_some_and(|known| {
            known.crossed.insert(from);
            true
        })
    }

    /// Returns the numbered rumor with the same origin and content. A JSON member may forward a rumor without its
    /// sequence number, which changes its ID.
    fn numbered_twin(&self, rumor: &Rumor) -> Option<RumorId> {
        let first = (rumor.origin, rumor.content.clone(), RumorId([0; 32]));
        let next = self.numbered.range(first..).next();
        let is_twin = |(origin, content, _): &&(Address, Bytes, RumorId)| {
            (*origin, content) == (rumor.origin, &rumor.content)
        };
        next.filter(is_twin).map(|(.., id)| *id)
    }

    /// Pairs a numbered rumor with its unnumbered twin, and returns whether there was one. A twin is claimed only once,
    /// because the origin may send the same content again.
    fn claim_unnumbered_twin(&mut self, rumor: &Rumor) -> bool {
        let first = self.unnumbered.range((rumor.origin, RumorId([0; 32]))..).next();
        first.is_some_and(|(origin, _)| *origin == rumor.origin)
            && self.unnumbered.remove(&(rumor.origin, RumorId::of_content(&rumor.content)))
    }

    /// Records that a rumor crosses `link`. Returns false if it already has, or is not cached.
    pub(super) fn mark_crossed(&mut self, id: RumorId, link: LinkNumber) -> bool {
        self.known.get_mut(&id).is_some_and(|known| known.crossed.insert(link))
    }

    /// Returns a rumor and its age in milliseconds for a request on `link`, unless an earlier request has fetched it. The
    /// neighbour may have dropped the copy that the flood sent.
    pub(super) fn serve(&mut self, now: Instant, id: RumorId, link: LinkNumber) -> Option<(Rumor, u64)> {
        let known = self.known.get_mut(&id).filter(|known| known.is_current(now))?;
        known.served.insert(link).then(|| (known.rumor.clone(), known.sent_at.age_ms(now)))
    }

    /// Returns the IDs of the unnumbered rumors to offer to a new neighbour, newest last.
    pub(super) fn recent(&mut self, now: Instant) -> Vec<RumorId> {
        self.evict_expired(now);
        let is_offered = |(at, id): &&(Instant, RumorId)| {
            self.known.get(id).is_none_or(|known| known.rumor.sequence == 0)
                && now.since(*at) <= unnumbered_offer_time()
        };
        let skip = self.order.len().saturating_sub(RECENT_MAX.get());
        self.order.iter().skip(skip).filter(is_offered).map(|(_, id)| *id).collect()
    }

    /// Returns those of `ids` that this peer has not seen. Ignores entries beyond `RECENT_MAX`.
    pub(super) fn missing(&self, ids: Vec<RumorId>) -> Vec<RumorId> {
        let is_missing = |id: &RumorId| !self.known.contains_key(id) && !self.replays.contains(id);
        ids.into_iter().take(RECENT_MAX.get()).filter(is_missing).collect()
    }

    /// Returns a cached rumor.
    pub(super) fn get(&mut self, now: Instant, id: RumorId) -> Option<&Rumor> {
        self.evict_expired(now);
        self.known.get(&id).map(|known| &known.rumor)
    }

    fn record_replay(&mut self, id: RumorId) {
        if self.replays.insert(id) {
            self.replay_order.push_back(id);
        }
        if self.replay_order.len() > RECENT_MAX.get()
            && let Some(oldest) = self.replay_order.pop_front()
        {
            self.replays.remove(&oldest);
        }
    }

    /// Checks the invariants that hold between steps.
    ///
    /// # Panics
    /// Panics if an invariant is broken.
    pub(super) fn verify(&self) {
        assert_eq!(self.order.len(), self.known.len(), "the eviction order must list each cached rumor once");
        // A wrong sum stays wrong, so a large cache needs only occasional checks.
        let is_sampled = |(_, RumorId(id)): &(Instant, RumorId)| self.order.len() < 64 || id[0] < 4;
        if self.order.back().is_none_or(is_sampled) {
            let bytes: usize = self.known.values().map(|known| known.rumor.bytes()).sum();
            assert_eq!(self.bytes, bytes, "the byte count must match the cached rumors");
        }
        assert!(self.numbered.len() <= self.known.len(), "the numbered index is larger than the cache");
        self.origins.verify();
        assert_eq!(
            self.replay_order.len(),
            self.replays.len(),
            "the eviction order must list each replay once"
        );
    }

    /// Evicts the expired rumors. It runs on every insertion, so it needs no deadline.
    pub(super) fn evict_expired(&mut self, now: Instant) {
        while self.order.front().is_some_and(|(at, _)| now.since(*at) > RUMOR_AGE_MAX.get()) {
            self.evict_oldest();
        }
    }

    /// Evicts the oldest rumors until the count and byte limits hold.
    fn evict_overflow(&mut self) {
        while self.order.len() > RUMORS_MAX.get() || self.bytes > RUMOR_BYTES_MAX.get() {
            self.evict_oldest();
        }
    }

    /// Evicts the oldest rumor but keeps its sequence number.
    fn evict_oldest(&mut self) {
        let Some((_, id)) = self.order.pop_front() else { panic!("cannot evict from an empty cache") };
        let known = self.known.remove(&id);
        let Some(known) = known else { panic!("{id:?} is in the eviction order but not in the cache") };
        self.origins.evict(&known.rumor);
        let Rumor { origin, content, .. } = &known.rumor;
        self.unnumbered.remove(&(*origin, id));
        self.numbered.remove(&(*origin, content.clone(), id));
        let bytes = known.rumor.bytes();
        assert!(bytes <= self.bytes, "evicting {bytes} bytes from a cache of {}", self.bytes);
        self.bytes -= bytes;
    }
}

#[cfg(test)]
mod tests {
    use coterie_common::Incarnation;

    use super::*;

    impl Rumors {
        fn insert_fresh(&mut self, now: Instant, rumor: &Rumor, from: Option<LinkNumber>) -> Receipt {
            self.insert(now, rumor, SentAt::new(now, 0), from)
        }
    }

    fn rumor(sequence: u64, bytes: usize) -> Rumor {
        let origin = "127.0.0.1:1".parse().unwrap();
        let content = Bytes::from(vec![b'x'; bytes]);
        let id = RumorId::of(origin, Incarnation(3), sequence, &content);
        Rumor { id, origin, incarnation: Incarnation(3), sequence, via: None, content, proof: None }
    }

    #[test]
    fn repeated_content_is_a_new_rumor() {
        let mut rumors = Rumors::default();
        assert_eq!(rumors.insert_fresh(Instant::START, &rumor(1, 5), None), Receipt::New);
        assert_eq!(rumors.insert_fresh(Instant::START, &rumor(2, 5), None), Receipt::New);
        assert_eq!(rumors.insert_fresh(Instant::START, &rumor(1, 5), None), Receipt::Duplicate);
    }

    #[test]
    fn rumor_crosses_each_link_once() {
        let mut rumors = Rumors::default();
        let from = LinkNumber(1);
        let to = LinkNumber(2);
        rumors.insert_fresh(Instant::START, &rumor(1, 5), Some(from));
        assert!(!rumors.mark_crossed(rumor(1, 5).id, from), "the rumor arrived on this link");
        assert!(rumors.mark_crossed(rumor(1, 5).id, to));
        assert!(!rumors.mark_crossed(rumor(1, 5).id, to));
    }

    #[test]
    fn known_id_with_other_content_is_not_a_duplicate() {
        let mut rumors = Rumors::default();
        let (real, honest, forger) = (rumor(1, 5), LinkNumber(1), LinkNumber(2));
        rumors.insert_fresh(Instant::START, &real, None);
        assert!(rumors.mark_if_known(Instant::START, &real, honest));
        assert!(!rumors.mark_crossed(real.id, honest), "the duplicate arrived on this link");
        assert!(!rumors.mark_if_known(Instant::START, &Rumor { id: real.id, ..rumor(1, 6) }, forger));
        assert!(rumors.mark_crossed(real.id, forger), "this link has not carried the real rumor");
    }

    #[test]
    fn unnumbered_copy_is_a_duplicate() {
        let stripped = |rumor: Rumor| Rumor {
            id: RumorId::of_content(&rumor.content),
            incarnation: Incarnation::NONE,
            sequence: 0,
            ..rumor
        };
        let mut numbered_first = Rumors::default();
        assert_eq!(numbered_first.insert_fresh(Instant::START, &rumor(1, 5), None), Receipt::New);
        assert_eq!(
            numbered_first.insert_fresh(Instant::START, &stripped(rumor(1, 5)), None),
            Receipt::Duplicate
        );
        let mut stripped_first = Rumors::default();
        assert_eq!(stripped_first.insert_fresh(Instant::START, &stripped(rumor(1, 5)), None), Receipt::New);
        assert_eq!(stripped_first.insert_fresh(Instant::START, &rumor(1, 5), None), Receipt::Duplicate);
        assert_eq!(
            stripped_first.insert_fresh(Instant::START, &rumor(1, 5), None),
            Receipt::Duplicate,
            "a second numbered copy"
        );
        assert_eq!(
            stripped_first.insert_fresh(Instant::START, &rumor(2, 5), None),
            Receipt::New,
            "the same content with a new number"
        );
    }

    #[test]
    fn sequence_number_detects_evicted_replay() {
        let mut rumors = Rumors::default();
        rumors.insert_fresh(Instant::START, &rumor(1, 5), None);
        let later = Instant::START + RUMOR_AGE_MAX.get() + Duration::from_secs(1);
        assert_eq!(rumors.insert_fresh(later, &rumor(2, 5), None), Receipt::New);
        assert!(rumors.get(later, rumor(1, 5).id).is_none(), "the rumor has expired");
        assert_eq!(rumors.missing(vec![rumor(1, 5).id]).len(), 1, "its ID was evicted");
        assert_eq!(rumors.insert_fresh(later, &rumor(1, 5), None), Receipt::Replay);
        assert_eq!(rumors.missing(vec![rumor(1, 5).id]).len(), 0, "a replay is not requested again");
    }

    /// In an idle cluster, a new member must not receive old rumors as new, or spread an unnumbered one a second time.
    #[test]
    fn old_rumors_are_not_offered() {
        let mut rumors = Rumors::default();
        let words = Bytes::from_static(b"hi");
        let id = RumorId::of_content(&words);
        let bare = Rumor { id, incarnation: Incarnation::NONE, sequence: 0, content: words, ..rumor(1, 5) };
        rumors.insert_fresh(Instant::START, &bare, None);
        rumors.insert_fresh(Instant::START, &rumor(1, 5), None);
        let at = |part| Instant::START + RUMOR_AGE_MAX.get() / 8 * part + Duration::from_nanos(1);
        assert_eq!(rumors.recent(Instant::START), [bare.id]);
        assert_eq!(rumors.recent(at(1)), []);
        assert!(rumors.get(at(8), bare.id).is_none());
    }

    #[test]
    fn memory_is_bounded_by_count_and_bytes() {
        let mut rumors = Rumors::default();
        for sequence in 1..=(RUMORS_MAX.get() as u64 + 5) {
            rumors.insert_fresh(Instant::START, &rumor(sequence, 1), None);
        }
        assert_eq!(rumors.known.len(), RUMORS_MAX.get());
        let mut rumors = Rumors::default();
        for sequence in 1..=20 {
            rumors.insert_fresh(Instant::START, &rumor(sequence, 1 << 20), None);
        }
        assert_eq!((rumors.known.len(), rumors.bytes), (16, RUMOR_BYTES_MAX.get()));
    }

    #[test]
    fn recent_list_is_bounded() {
        let mut rumors = Rumors::default();
        for number in 0..RECENT_MAX.get() + 5 {
            let content = Bytes::from(number.to_string());
            let id = RumorId::of_content(&content);
            let bare = Rumor { id, incarnation: Incarnation::NONE, sequence: 0, content, ..rumor(1, 1) };
            assert_eq!(rumors.insert_fresh(Instant::START, &bare, None), Receipt::New);
        }
        let recent = rumors.recent(Instant::START);
        assert_eq!(recent.len(), RECENT_MAX.get());
        assert_eq!(recent.last(), rumors.order.back().map(|(_, id)| id), "the newest rumors are offered");
        let offered = (0..=RECENT_MAX.get() as u64).map(|n| rumor(n, 7).id).collect();
        assert_eq!(Rumors::default().missing(offered).len(), RECENT_MAX.get());
    }
}
