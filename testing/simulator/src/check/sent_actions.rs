//! The updates of campaigns and candidacies as their members sent them, before an injected bug could change them.

use std::collections::BTreeMap;

use coterie_common::MemberId;
use coterie_common::state::record::RecordKind;
use coterie_common::wire::message::{OwnAction, SessionMessage};

use super::observed::Observed;

/// The member, whether the update has candidacies, and its sequence number.
type Key = (MemberId, bool, u64);

/// Each update, or `None` if different ones had the same key. A restore of all seeds can repeat a member ID.
#[derive(Debug, Default)]
pub(crate) struct SentActions(BTreeMap<Key, Option<OwnAction>>);

fn key(action: &OwnAction) -> Option<Key> {
    match action {
        OwnAction::Campaigns(update) | OwnAction::FailedCampaigns { update, .. } => {
            Some((update.member, false, update.sequence))
        }
        OwnAction::Record(update) if update.record.kind() == RecordKind::ShardGroups => {
            Some((update.member, true, update.sequence))
        }
        _ => None,
    }
}

impl SentActions {
    pub(crate) fn observe(&mut self, observed: &Observed<'_>) {
        if let Observed::Requested { request: SessionMessage::Own(request), .. } = observed
            && let Some(key) = key(&request.action)
        {
            let known = self.0.entry(key).or_insert_with(|| Some(request.action.clone()));
            known.take_if(|known| *known != request.action);
        }
    }

    /// Returns what the member sent for the `committed` action.
    pub(crate) fn original<'a>(&'a self, committed: &'a OwnAction) -> &'a OwnAction {
        key(committed).and_then(|key| self.0.get(&key)?.as_ref()).unwrap_or(committed)
    }
}
