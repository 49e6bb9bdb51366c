//! No member is removed because of a version. All simulated programs share the oldest version, so no node may close a
//! peer's connection for that reason either.
//!
//! The cause of a removal is not observable. So this checks that `accuracy` holds for the members whose program is
//! older than the latest, and names their version.

use coterie_common::wire::message::CloseReason;
use coterie_common::{Event, Instant, Message, Version};

use super::accuracy::Accuracy;
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;
use crate::check::versions::KnownVersions;
use crate::model::host::Host;

#[derive(Default)]
pub(super) struct OldMembers {
    versions: KnownVersions,
    accuracy: Accuracy,
}

impl OldMembers {
    /// Returns the highest version of the member that `event` declares dead, if that is not the latest version.
    fn old_version_of_dead(&self, event: &Event) -> Option<Version> {
        let Event::Died(dead, _) = event else { return None };
        Some(self.versions.max_version(Host::at(dead.address)?)).filter(|max| *max < Version::LATEST)
    }
}

impl Invariant for OldMembers {
    fn name(&self) -> &'static str {
        "old_members"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.versions.observe(observed);
        match (observed, self.accuracy.observe(now, observed, truth)) {
            (Observed::Committed { outcome: Some(outcome), .. }, Err(wrong)) => {
                let old = outcome.changes.iter().find_map(|change| self.old_version_of_dead(&change.event));
                let cluster = truth.registry().version();
                old.map_or(Ok(()), |max| {
                    Err(format!("a cluster at version {cluster} removed a member of version {max}: {wrong}"))
                })
            }
            (Observed::FrameReceived { by, from, message: Message::Close(reason) }, _) => match reason {
                CloseReason::Rejected(text) | CloseReason::Protocol(text) if text.contains("version") => {
                    Err(format!("{from} closed its connection with {by}: {text}"))
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}
