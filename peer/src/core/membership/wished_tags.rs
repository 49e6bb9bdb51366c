//! The tags that this peer is to carry, and those that the view says it carries.
//!
//! It asks until the two are the same, and asks again when they come apart: so nothing has to be answered, and a
//! request that is lost with a seed is made good.

use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::message::TagUpdate;
use coterie_common::{Instant, Member, Tags};

/// An update that is not in the view by then is asked for again, of another seed (a guess).
const UPDATE_AGAIN: Knob<Duration> = Knob::new("UPDATE_AGAIN", Duration::from_secs(1));

/// One that was refused for want of room is asked for again after so long (a guess).
const REFUSED_AGAIN: Knob<Duration> = Knob::new("REFUSED_AGAIN", Duration::from_secs(60));

/// What it is to carry, and when it asks for that again.
#[derive(Clone, Debug)]
pub(super) struct WishedTags {
    tags: Tags,
    again: Instant,
    tries: usize,
}

impl WishedTags {
    pub(super) fn new(tags: Tags) -> Self {
        WishedTags { tags, again: Instant::START, tries: 0 }
    }

    pub(super) fn get(&self) -> &Tags {
        &self.tags
    }

    /// It is to carry these, and asks at once.
    pub(super) fn wish(&mut self, now: Instant, tags: Tags) {
        self.tags = tags;
        self.again = now;
    }

    /// There is no room for these among the tags of all members. There may be later. Returns whether they are still
    /// wished for.
    #[must_use]
    pub(super) fn refused(&mut self, now: Instant, tags: &Tags) -> bool {
        let is_it = self.tags == *tags;
        if is_it {
            self.again = now + REFUSED_AGAIN.get();
        }
        is_it
    }

    /// What is to be asked now of a seed by the member that the view has as `own`.
    pub(super) fn due(&mut self, now: Instant, own: &Member) -> Option<(usize, TagUpdate)> {
        if now < self.deadline(own) {
            return None;
        }
        let turn = self.tries;
        self.again = now + UPDATE_AGAIN.get();
        self.tries = turn + 1;
        Some((turn, TagUpdate { member: own.id, after: own.updated, tags: self.tags.clone() }))
    }

    /// When that is. Never, where the view says what it should.
    pub(super) fn deadline(&self, own: &Member) -> Instant {
        if own.tags == self.tags { Instant::NEVER } else { self.again }
    }
}
