//! Sends the part of the catalog that belongs to a view or to view changes, directly before that message.

use std::ops::RangeInclusive;
use std::sync::Arc;

use coterie_common::message::SessionMessage;
use coterie_common::{CatalogUpdate, Change, Epoch, Version};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::registry::Registry;

impl Sessions {
    /// Sends the services that belong to a whole view.
    pub(super) fn send_whole_catalog(&self, cx: &mut Context, registry: &Registry, to: &[SessionId]) {
        self.send_catalog(cx, registry, to, registry.whole_catalog());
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
        let older: Vec<SessionId> = at(Version::FOURTH..=Version::FOURTH).collect();
        if !older.is_empty() {
            let update = Arc::new(registry.catalog_for_older_clients(&update));
            Self::send_shared(cx, older, SessionMessage::Catalog(update));
        }
        let current: Vec<SessionId> = at(Version::FIFTH..=Version(u8::MAX)).collect();
        if !update.instances.is_empty() {
            let instances = std::mem::take(&mut update.instances).into();
            Self::send_shared(cx, current.clone(), SessionMessage::Instances(instances));
        }
        Self::send_shared(cx, current, SessionMessage::Catalog(Arc::new(update)));
    }
}
