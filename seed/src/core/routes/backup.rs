//! Routes for backups.

use crate::core::Seed;
use crate::core::effect::SessionId;

impl Seed {
    pub(super) fn handle_backup_request(&mut self, _id: SessionId, _linearizable: bool) {}
}
