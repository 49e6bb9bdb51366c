//! What the seeds were told of this peer's links.

use coterie_common::limits::SOFT_STATE_EVERY;
use coterie_common::message::Links;
use coterie_common::{Address, Instant};

/// The links as the seeds were last told.
#[derive(Clone, Debug, Default)]
pub(super) struct LinksTold {
    /// The number of that tale: what is told late, by way of another seed, does not undo what is newer.
    number: u64,
    links: Vec<Address>,
    /// A seed was told others since, and would keep them: the next tale goes to all, even if it is as the last one.
    is_one_ahead: bool,
    /// Not before then; the first links are told at once.
    next: Instant,
    /// Whether a broken link has put the next tale off. Once: one after the other would put it off for ever.
    is_put_off: bool,
}

impl LinksTold {
    /// These links, to be told to a seed: under a number of their own. Not counted as told: it goes to one seed, and
    /// the others may know less.
    pub(super) fn tale(&mut self, links: impl Iterator<Item = Address>) -> Links {
        self.number += 1;
        let to: Vec<Address> = links.collect();
        self.is_one_ahead |= to != self.links;
        Links { number: self.number, to }
    }

    /// When to tell all seeds these links, if they differ from those last told: at once the first time, later not
    /// too often.
    pub(super) fn due<'a>(&self, links: impl Iterator<Item = &'a Address>) -> Option<Instant> {
        let is_news = self.is_one_ahead || !self.links.iter().eq(links);
        is_news.then_some(self.next)
    }

    /// A link broke. The seeds may have a death to decide now, and hear of the link together with the one that replaces
    /// it.
    pub(super) fn link_broke(&mut self, now: Instant) {
        if now >= self.next && !std::mem::replace(&mut self.is_put_off, true) {
            self.next = now + SOFT_STATE_EVERY.get();
        }
    }

    /// All seeds are told these.
    pub(super) fn told(&mut self, now: Instant, links: &Links) {
        self.links = links.to.clone();
        self.is_one_ahead = false;
        self.is_put_off = false;
        self.next = now + SOFT_STATE_EVERY.get();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A link came up and was closed a round trip later; between the two a seed was told of it, and kept it.
    #[test]
    fn what_one_seed_was_told_meanwhile_is_corrected() {
        let at = |port| Address::new([127, 0, 0, 1].into(), port);
        let mut told = LinksTold::default();
        let first = told.tale([at(1)].into_iter());
        told.told(Instant::START, &first);
        assert_eq!(told.due([at(1)].iter()), None);
        let _ = told.tale([at(1), at(2)].into_iter());
        assert_eq!(told.due([at(1)].iter()), Some(Instant::START + SOFT_STATE_EVERY.get()));
        let again = told.tale([at(1)].into_iter());
        told.told(Instant::START, &again);
        assert_eq!(told.due([at(1)].iter()), None);
    }
}
