//! The members that the committed votes mark as unreachable. The registry's own result is not used, so that a registry
//! that ignores a mark is detected.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::wire::message::{Reachability, SeedId, Subject};
use coterie_common::{Epoch, MemberId};
use coterie_seed::core::entry::{Body, ReachabilityRecord};
use coterie_seed::core::{Entry, Payload};

use super::observed::Observed;
use super::truth::Truth;

/// The changes of each member, oldest first. Each has its index, and whether it set the mark.
#[derive(Debug, Default)]
pub(crate) struct VotedMarks(BTreeMap<MemberId, Vec<(Epoch, bool)>>);

impl VotedMarks {
    /// Records an observation, and returns the changes that the entry being committed makes.
    pub(crate) fn observe<'a>(
        &mut self,
        observed: &Observed<'a>,
        truth: &Truth,
    ) -> Vec<&'a ReachabilityRecord> {
        let registry = truth.registry();
        let mut valid = Vec::new();
        match *observed {
            Observed::Committing {
                index,
                payload: Payload::Entry(Entry { body: Body::Reachability(records), .. }),
            } => {
                for record in records {
                    let Reachability { member, after, is_reachable } = record.change;
                    let votes =
                        record.votes.iter().filter(|it| it.subject == Subject::Reachability(record.change));
                    let seeds: BTreeSet<SeedId> =
                        votes.filter(|it| registry.is_authentic(it)).map(|it| it.seed).collect();
                    if registry.member(member).is_some()
                        && self.last_change(member) == (after, is_reachable)
                        && seeds.len() == record.votes.len()
                        && seeds.iter().all(|seed| registry.is_voter(*seed))
                        && registry.is_majority(&seeds)
                    {
                        self.0.entry(member).or_default().push((Epoch(index), !is_reachable));
                        valid.push(record);
                    }
                }
            }
            Observed::SeedsRestored { .. } | Observed::EntriesLost { .. } => {
                let marks = registry.marks();
                let change = |id: MemberId| (id, vec![(marks.changed_at(id), marks.is_unreachable(id))]);
                self.0 = registry.members().map(|member| change(member.id)).collect();
            }
            _ => {}
        }
        valid
    }

    fn last_change(&self, member: MemberId) -> (Epoch, bool) {
        self.0.get(&member).and_then(|changes| changes.last().copied()).unwrap_or_default()
    }

    /// Returns the index of the entry that marked `member`, if it is marked now.
    pub(crate) fn marked_at(&self, member: MemberId) -> Option<Epoch> {
        let (index, is_marked) = self.last_change(member);
        is_marked.then_some(index)
    }

    /// Returns the members that were marked at `epoch`, including removed ones.
    pub(crate) fn marked_in(&self, epoch: Epoch) -> impl Iterator<Item = MemberId> {
        let was_marked =
            move |changes: &[(Epoch, bool)]| changes.iter().rfind(|it| it.0 <= epoch).is_some_and(|it| it.1);
        self.0.iter().filter(move |(_, changes)| was_marked(changes)).map(|(member, _)| *member)
    }
}
