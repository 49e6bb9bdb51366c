//! Sends the part of the catalog that belongs to a view or to view changes, directly before that message.

use std::ops::RangeInclusive;
use std::sync::Arc;

use coterie_common::wire::message::SessionMessage;
use coterie_common::{CatalogUpdate, Epoch, MemberInstances, Version};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::registry::Registry;

impl Sessions {
    /// Sends the services that belong to a whole view.
    pub(super) fn send_whole_catalog(&self, cx: &mut Context, registry: &Registry, to: &[SessionId]) {
        if !to.is_empty() {
            self.send_catalog(cx, registry, to, registry.whole_catalog(), None);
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

    /// Sends `update` in the form that each session supports. If the sessions have the catalog at `previous`, those of
    /// version 6 get only the instances that have changed since then.
    pub(super) fn send_catalog(
        &self,
        cx: &mut Context,
        registry: &Registry,
        to: &[SessionId],
        update: Option<CatalogUpdate>,
        previous: Option<Epoch>,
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
        let mut records = std::mem::take(&mut update.instances);
        if !records.is_empty() {
            let to: Vec<SessionId> = at(Version::FIFTH..=Version::FIFTH).collect();
            if !to.is_empty() {
                let records = records.iter().map(MemberInstances::for_fifth_version).collect();
                Self::send_shared(cx, to, SessionMessage::Instances(records));
            }
            let to: Vec<SessionId> = at(Version::SIXTH..=Version(u8::MAX)).collect();
            let changes =
                previous.map_or_else(Vec::new, |it| self.recent_instances.extract_changes(it, &mut records));
            if !records.is_empty() {
                Self::send_shared(cx, to.clone(), SessionMessage::Instances(records.into()));
            }
            if !changes.is_empty() {
                Self::send_shared(cx, to, SessionMessage::InstanceChanges(changes.into()));
            }
        }
        let mut lowest = Version::FIFTH;
        if update.members.iter().any(|it| !it.reasons.is_empty()) {
            let (to, mut older) = (at(Version::FIFTH..=Version::FIFTH).collect::<Vec<_>>(), update.clone());
            if !to.is_empty() {
                older.remove_reasons();
                Self::send_shared(cx, to, SessionMessage::Catalog(Arc::new(older)));
            }
            lowest = Version::SIXTH;
        }
        let to = at(lowest..=Version(u8::MAX)).collect();
        Self::send_shared(cx, to, SessionMessage::Catalog(Arc::new(update)));
    }
}
