//! Sends the part of the catalog that belongs to a view or to view changes, directly before that message.

use std::sync::Arc;

use coterie_common::message::SessionMessage;
use coterie_common::{CatalogUpdate, Change, Epoch};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::registry::Registry;

impl Sessions {
    /// Sends the services that belong to a whole view.
    pub(super) fn send_whole_catalog(&self, cx: &mut Context, registry: &Registry, id: SessionId) {
        self.send_catalog(cx, &[id], registry.whole_catalog());
    }

    /// Sends the services that belong to `changes`, which lead from `previous` to the current view.
    pub(super) fn send_catalog_since(
        &self,
        cx: &mut Context,
        registry: &Registry,
        to: &[SessionId],
        previous: Epoch,
        changes: &[Change],
    ) {
        self.send_catalog(cx, to, registry.catalog_since(previous, changes));
    }

    fn send_catalog(&self, cx: &mut Context, to: &[SessionId], update: Option<CatalogUpdate>) {
        let Some(update) = update else { return };
        let message = SessionMessage::Catalog(Arc::new(update));
        for id in to.iter().filter(|id| self.version(**id) >= message.version()) {
            self.send(cx, *id, message.clone());
        }
    }
}
