//! Sends the part of the catalog that belongs to a view or to view changes, directly before that message.

use std::ops::RangeInclusive;
use std::sync::Arc;

use coterie_common::message::SessionMessage;
use coterie_common::{CatalogUpdate, Change, Epoch, Message, Version};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::{Effect, SessionId};
use crate::core::registry::Registry;

impl Sessions {
    /// Sends the services that belong to a whole view.
    pub(super) fn send_whole_catalog(&self, cx: &mut Context, registry: &Registry, id: SessionId) {
        self.send_catalog(cx, registry, &[id], registry.whole_catalog());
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
        self.send_catalog(cx, registry, to, registry.catalog_since(previous, changes));
    }

    fn send_catalog(
        &self,
        cx: &mut Context,
        registry: &Registry,
        to: &[SessionId],
        update: Option<CatalogUpdate>,
    ) {
        let Some(mut update) = update else { return };
        let at = |versions: RangeInclusive<Version>| {
            to.iter().copied().filter(move |id| versions.contains(&self.version(*id)))
        };
        let mut older = None;
        for id in at(Version::FOURTH..=Version::FOURTH) {
            let update = older.get_or_insert_with(|| Arc::new(registry.catalog_for_older_clients(&update)));
            self.send(cx, id, SessionMessage::Catalog(Arc::clone(update)));
        }
        let current: Vec<SessionId> = at(Version::FIFTH..=Version(u8::MAX)).collect();
        if !update.instances.is_empty() {
            let message =
                Message::Session(SessionMessage::Instances(std::mem::take(&mut update.instances).into()));
            cx.emit(Effect::SendShared { to: current.clone(), message });
        }
        let update = Arc::new(update);
        current.into_iter().for_each(|id| self.send(cx, id, SessionMessage::Catalog(Arc::clone(&update))));
    }
}
