//! Applies the injected bugs about unreachable members, failing work and small groups.

use coterie_common::state::record::{Record, RecordUpdate};
use coterie_common::wire::message::{OwnAction, Reachability, Subject, Vote};
use coterie_common::{Epoch, Finding};
use coterie_seed::core::Registry;
use coterie_seed::core::entry::ReachabilityRecord;

use crate::plan::injected_bug::InjectedBug;

/// Applies `bug` to the records of a proposed entry.
pub(super) fn tamper_with_marks(
    bug: InjectedBug,
    registry: &Registry,
    records: &mut Vec<ReachabilityRecord>,
) {
    let forge = |model: &ReachabilityRecord, change: Reachability, finding: Finding| {
        let vote = |it: &Vote| Vote::new(it.seed, model.ballot, Subject::Reachability(change), finding);
        ReachabilityRecord { change, ballot: model.ballot, votes: model.votes.iter().map(vote).collect() }
    };
    let Some(first) = records.first().cloned() else { return };
    let marks = registry.marks();
    match bug {
        InjectedBug::MarksWithoutProbe => {
            let others = registry.members().filter(|it| marks.changed_at(it.id) == Epoch(0));
            records.extend(others.map(|it| forge(&first, marks.next_change(it.id), Finding::Silent)));
        }
        InjectedBug::MarksClearedWithoutProbe => {
            records
                .extend(marks.unreachable().map(|id| forge(&first, marks.next_change(id), Finding::Alive)));
        }
        InjectedBug::MarksNeverCleared => records.retain(|record| !record.change.is_reachable),
        // The registry rejects votes of another ballot, and the invariants count them.
        InjectedBug::MarksIgnored => records.iter_mut().for_each(|record| record.ballot.number += 1),
        _ => {}
    }
}

/// Returns `action` without what `bug` makes the registry ignore.
pub(super) fn without_ignored(bug: InjectedBug, mut action: OwnAction) -> OwnAction {
    match (bug, &mut action) {
        (
            InjectedBug::OtherGroupsIgnored,
            OwnAction::Record(RecordUpdate { record: Record::ShardGroups(all), .. }),
        ) => *all = all.pop().into_iter().collect(),
        (InjectedBug::OtherGroupsIgnored, _) => {}
        (InjectedBug::FailuresIgnored, OwnAction::FailedCampaigns { failed, .. }) => failed.clear(),
        (_, OwnAction::Record(RecordUpdate { record: Record::FailingShardGroups(record), .. })) => {
            if bug == InjectedBug::DeclinesIgnored {
                record.declined.clear();
            } else {
                record.failed.clear();
            }
        }
        _ => {}
    }
    action
}
