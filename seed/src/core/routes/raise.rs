//! Raises an outdated log, which is one below [`Version::OLDEST`], to that version.
//!
//! ```text
//! Raft elects this seed -> it proposes Upgrade(OLDEST) -> the entry is applied -> the core leads
//! ```
//!
//! The core does not lead in between, so the upgrade is the first command of this release in the log. It needs only a Raft
//! quorum, so a lost seed does not block it. A seed with an outdated log is not ready and grants no lease. It serves no
//! view, backup or digest.

use coterie_common::Version;
use coterie_common::wire::message::{SeedId, SessionMessage, TransferMessage};

use crate::core::Seed;
use crate::core::entry::Body;

/// The reason why a seed with an outdated log refuses a request.
pub(super) const OUTDATED: &str = "this seed has not raised the cluster version of its log yet";

const RAISE: Body = Body::Upgrade(Version::OLDEST);

#[derive(Clone, Debug, Default)]
pub(in crate::core) struct Raise {
    /// Whether Raft has made this seed its leader.
    pub(in crate::core) is_elected: bool,
    is_proposed: bool,
    /// Whether the log was outdated at the last poll.
    was_outdated: bool,
}

impl Raise {
    /// Lets the next poll repeat the upgrade, if that is the proposal which has failed.
    pub(super) fn handle_failed(&mut self, body: &Body) {
        self.is_proposed &= *body != RAISE;
    }
}

/// Returns whether a seed with an outdated log handles `message`. A registration waits for the upgrade.
pub(super) fn is_handled_while_outdated(message: &SessionMessage) -> bool {
    matches!(
        message,
        SessionMessage::Cluster(_)
            | SessionMessage::Authorize(_)
            | SessionMessage::StatusRequest
            | SessionMessage::CapacityRequest
            | SessionMessage::Problems(_)
            | SessionMessage::Register(_)
            | SessionMessage::Transfer(TransferMessage::Hold)
            | SessionMessage::ReadsServices(_)
            | SessionMessage::HealthScore(_)
    )
}

impl Seed {
    /// Handles a change of Raft's leader or term.
    pub(super) fn handle_raft_leader(&mut self, leader: Option<SeedId>, term: u64) {
        self.raise.is_elected = leader == Some(self.id());
        self.raise.is_proposed = false;
        let must_raise = self.raise.is_elected && self.registry.is_outdated();
        self.handle_leader(leader.filter(|_| !must_raise), term);
        self.poll_raise();
    }

    /// Proposes the upgrade, and resumes the work that has waited for it. Called after each election, each batch of
    /// commits and each upkeep pass.
    pub(super) fn poll_raise(&mut self) {
        let is_outdated = self.registry.is_outdated();
        if std::mem::replace(&mut self.raise.was_outdated, is_outdated) && !is_outdated {
            self.resend_requests();
        }
        if self.raise.is_elected {
            self.handle_leader((!is_outdated).then(|| self.id()), self.leadership.term());
            if is_outdated && !std::mem::replace(&mut self.raise.is_proposed, true) {
                self.cx.propose(RAISE);
            }
        }
    }
}
