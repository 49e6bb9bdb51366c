//! Sends the part of the catalog that belongs to a view or to view changes, directly before that message.

use std::sync::Arc;

use coterie_common::wire::message::SessionMessage;
use coterie_common::{CatalogUpdate, Epoch, MemberInstances};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::registry::Registry;

impl Sessions {
    /// Sends the services that belong to a whole view.
    pub(super) fn send_whole_catalog(&self, cx: &mut Context, registry: &Registry, to: &[SessionId]) {
        if !to.is_empty() {
            self.send_catalog(cx, to, registry.whole_catalog(), None);
        }
    }

    /// Records that the entry at `epoch` has replaced a member's instances. Call it before pushing that change.
    pub(crate) fn record_instances(
        &mut self,
        epoch: Epoch,
        before: Option<&MemberInstances>,
        after: &MemberInstances,
    ) {
        self.recent_instances.record(epoch, before, after);
    }

    /// Sends the instances of `update`, and then its advertisements. If the sessions have the catalog at `previous`,
    /// they get only the instances that have changed since then.
    pub(super) fn send_catalog(
        &self,
        cx: &mut Context,
        to: &[SessionId],
        update: Option<CatalogUpdate>,
        previous: Option<Epoch>,
    ) {
        let Some(mut update) = update else { return };
        let to = self.native(to.iter().copied());
        if !update.instances.is_empty() {
            self.send_instances(cx, &to, std::mem::take(&mut update.instances), previous);
        }
        Self::send_shared(cx, to, SessionMessage::Catalog(Arc::new(update)));
    }

    /// Sends each of `records` whole or as its changes since `previous`, whichever is shorter.
    fn send_instances(
        &self,
        cx: &mut Context,
        to: &[SessionId],
        mut records: Vec<Arc<MemberInstances>>,
        previous: Option<Epoch>,
    ) {
        let changes =
            previous.map_or_else(Vec::new, |it| self.recent_instances.extract_changes(it, &mut records));
        if !records.is_empty() {
            Self::send_shared(cx, to.to_vec(), SessionMessage::Instances(records.into()));
        }
        if !changes.is_empty() {
            Self::send_shared(cx, to.to_vec(), SessionMessage::InstanceChanges(changes.into()));
        }
    }
}
