//! Applying death entries.

use coterie_common::limits::DEATHS_KEPT;
use coterie_common::message::{Subject, Vote};
use coterie_common::{Certainty, Change, Ending, Epoch, Event, RejectReason};

use super::{Death, Registry};
use crate::core::entry::{Applied, DeathRecord};

/// Validates each death separately, and removes the members whose deaths are valid.
pub(super) fn record(
    registry: &mut Registry,
    index: u64,
    records: &[DeathRecord],
    changes: &mut Vec<Change>,
) -> Applied {
    let mut rejected = Vec::new();
    for record in records {
        let id = record.dead;
        let is_evidence = |v: &Vote| v.finding.is_dead() == Some(true);
        if registry.member(id).is_none() {
            rejected.push((id, RejectReason::NotMember.into()));
        } else if !record.votes.iter().all(is_evidence)
            || !registry.is_valid_quorum(record.ballot, &Subject::Death(id), &record.votes)
        {
            rejected.push((id, RejectReason::BadVotes.into()));
        } else {
            let certainty = Certainty::of(record.votes.iter().map(|vote| vote.finding));
            let ended = registry.remove_member(id.address, Epoch(index), Ending::Died(certainty));
            assert_eq!(ended, Some(id), "removed the wrong member");
            changes.push(Change { epoch: Epoch(index), event: Event::Died(id, certainty) });
            registry.deaths.push_back(Death { epoch: Epoch(index), record: record.clone() });
        }
    }
    while registry.deaths.len() > DEATHS_KEPT {
        registry.deaths.pop_front();
    }
    Applied::Died { rejected }
}
