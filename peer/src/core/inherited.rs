//! The campaigns or candidacies that this peer has inherited, until their programs reclaim them.
//!
//! A program may still act under a renewal from this peer's predecessor. So every update lists its work unchanged, until
//! the program is back or that renewal has ended.

use std::collections::BTreeMap;
use std::time::Duration;

use coterie_common::wire::message::InheritedWork;
use coterie_common::{Instant, RejectReason, Rejection};

use crate::core::effect::Participation;

/// How long a candidate without work keeps its place. Its program tries to reach the peer several times in this time.
const PLACE_KEPT_FOR: Duration = Duration::from_secs(1);

/// The claim in the history if the work moves because no program has reclaimed it.
pub(crate) const NOT_RECLAIMED: &str = "no program has reclaimed the work since its restart";

/// The work by its number.
#[derive(Clone, Debug, Default)]
pub(crate) struct Inherited(BTreeMap<u64, Kept>);

#[derive(Clone, Debug)]
pub(crate) struct Kept {
    pub(crate) work: InheritedWork,
    /// When the last renewal of the predecessor has ended.
    pub(crate) until: Instant,
}

impl Inherited {
    /// Keeps `all` the work of a predecessor that has ended before `Instant::START`, and whose renewals were within `lease`.
    pub(crate) fn new(all: Vec<InheritedWork>, lease: Duration, now: Instant) -> Self {
        let keep = |work: InheritedWork| {
            let waits = work.holdings.is_empty() && work.secret.is_some();
            let until = if waits { now + PLACE_KEPT_FOR } else { Instant::START + work.renewal.min(lease) };
            (work.number, Kept { work, until })
        };
        Inherited(all.into_iter().map(keep).collect())
    }

    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &InheritedWork> {
        self.0.values().map(|it| &it.work)
    }

    /// Returns the highest number. This peer's own numbers must exceed it.
    pub(crate) fn last_number(&self) -> u64 {
        self.0.keys().next_back().copied().unwrap_or(0)
    }

    /// Returns whether a program may still work on any of it.
    pub(crate) fn is_working(&self) -> bool {
        self.iter().any(|it| !it.holdings.is_empty())
    }

    /// Lets no program reclaim the work, because the seeds may end it from now on.
    pub(crate) fn forbid_claims(&mut self) {
        self.0.values_mut().for_each(|it| it.work.secret = None);
    }

    /// Removes the work that a program has had in `name`, if there is any. Fails unless that includes all that it still runs.
    pub(crate) fn take(
        &mut self,
        name: &str,
        shards: u32,
        claim: &Participation,
    ) -> Result<Option<Kept>, Rejection> {
        let Participation { participant, running } = claim;
        let is_claimed = |_: &u64, Kept { work, .. }: &mut Kept| {
            (work.secret, work.renewal) == (Some(participant.secret), participant.renewal)
                && (work.name.as_str(), work.shards) == (name, shards)
                && running.iter().all(|it| work.holdings.binary_search(it).is_ok())
        };
        match self.0.extract_if(.., is_claimed).next() {
            None if !running.is_empty() => {
                Err(Rejection::new(RejectReason::Ended, "this peer has not inherited that work"))
            }
            found => Ok(found.map(|(_, kept)| kept)),
        }
    }

    /// Removes the work that no program can be doing any more.
    pub(crate) fn take_expired(&mut self, now: Instant) -> Vec<InheritedWork> {
        self.0.extract_if(.., |_, it| now >= it.until).map(|(_, it)| it.work).collect()
    }

    pub(crate) fn deadline(&self) -> Instant {
        self.0.values().map(|it| it.until).min().unwrap_or(Instant::NEVER)
    }
}
