//! Applying members' requests to leave or to change their tags.

use std::sync::Arc;

use coterie_common::message::{OwnAction, OwnRequest, TagUpdate};
use coterie_common::{Change, Ending, Epoch, Event, Member, RejectReason, tag_bytes};

use super::{Registry, rejected};
use crate::core::entry::Applied;

/// Applies a member's own request. In a secure cluster the member must have signed it, so that no seed can forge one.
pub(super) fn apply(
    registry: &mut Registry,
    index: u64,
    request: &OwnRequest,
    changes: &mut Vec<Change>,
) -> Applied {
    let Some(member) = registry.member(request.member()).cloned() else {
        return Applied::Rejected(RejectReason::NotMember.into());
    };
    if registry.is_secure() && !request.is_signed_by(member.life) {
        return rejected(RejectReason::NotAllowed, "the request is not signed by this member");
    }
    match &request.action {
        OwnAction::Leave(id) => {
            let ended = registry.remove_member(id.address, Epoch(index), Ending::Left);
            assert_eq!(ended, Some(*id), "removed the wrong member");
            changes.push(Change { epoch: Epoch(index), event: Event::Left(*id) });
            Applied::Left
        }
        OwnAction::Update(update) => update_tags(registry, index, (member, update), changes),
    }
}

fn update_tags(
    registry: &mut Registry,
    index: u64,
    (member, update): (Member, &TagUpdate),
    changes: &mut Vec<Change>,
) -> Applied {
    if member.tags == update.tags {
        return Applied::Updated;
    }
    if member.updated != update.after {
        return rejected(RejectReason::Superseded, "the member's tags changed after this update was made");
    }
    let new = tag_bytes(&update.tags);
    let old = tag_bytes(&member.tags);
    if let Err(rejection) = registry.check_all_tags(new.saturating_sub(old)) {
        return Applied::Rejected(rejection);
    }
    let id = member.id;
    let updated = Arc::new(Member { tags: update.tags.clone(), updated: Epoch(index), ..member });
    registry.tag_bytes = registry.tag_bytes + new - old;
    let before = registry.members.insert(id.address, Arc::clone(&updated));
    assert!(before.is_some_and(|before| before.id == id), "{id} was updated but is not a member");
    changes.push(Change { epoch: Epoch(index), event: Event::Updated(updated) });
    Applied::Updated
}
