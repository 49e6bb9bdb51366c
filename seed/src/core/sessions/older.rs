//! Converts today's messages for the sessions of older versions.
//!
//! | Session | Difference |
//! |---|---|
//! | Below version 4 | It gets no catalog |
//! | Version 4 | It gets one `Catalog`, whose advertisements include the instances that they can express |
//! | Version 5 | It gets whole records of instances, and neither Consul's fields nor the reasons of unhealthy services |
//! | Below version 7 | It gets only the ID of an operator's token |
//!
//! A form of the catalog is built only if a session needs it, and its sessions share the encoding.

use std::sync::Arc;

use coterie_common::wire::message::SessionMessage;
use coterie_common::{CatalogUpdate, Feature, MemberInstances, TokenSummary};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::SessionId;
use crate::core::registry::Registry;

impl Sessions {
    /// Sends the instances of `update` to the older sessions among `to`. For version 4, that message also has the
    /// advertisements.
    pub(super) fn send_older_instances(
        &self,
        cx: &mut Context,
        registry: &Registry,
        to: &[SessionId],
        update: &CatalogUpdate,
    ) {
        let fourth = self.between(to, Feature::Services, Feature::Instances);
        if !fourth.is_empty() {
            let combined = registry.catalog_for_older_clients(update);
            Self::send_shared(cx, fourth, SessionMessage::Catalog(Arc::new(combined)));
        }
        if !update.instances.is_empty()
            && let fifth = self.between(to, Feature::Instances, Feature::InstanceChanges)
            && !fifth.is_empty()
        {
            let records = update.instances.iter().map(MemberInstances::for_fifth_version).collect();
            Self::send_shared(cx, fifth, SessionMessage::Instances(records));
        }
    }

    /// Sends the advertisements of `update` to the sessions among `to` that cannot decode its reasons. Returns the
    /// sessions that take `update` as it is.
    #[must_use]
    pub(super) fn send_older_advertisements(
        &self,
        cx: &mut Context,
        to: &[SessionId],
        update: &CatalogUpdate,
    ) -> Vec<SessionId> {
        if update.members.iter().all(|it| it.reasons.is_empty()) {
            return self.supporting(to, Feature::Instances);
        }
        let fifth = self.between(to, Feature::Instances, Feature::Reasons);
        if !fifth.is_empty() {
            let mut older = update.clone();
            older.remove_reasons();
            Self::send_shared(cx, fifth, SessionMessage::Catalog(Arc::new(older)));
        }
        self.supporting(to, Feature::Reasons)
    }

    /// Reduces each operator's token to its ID if session `id` cannot decode an operator's rights.
    pub(crate) fn convert_tokens(&self, id: SessionId, tokens: &mut [TokenSummary]) {
        if self.version(id).supports(Feature::Operators) {
            return;
        }
        for token in tokens {
            if token.restriction.take_if(|it| it.operator().is_some()).is_some() {
                (token.signer, token.uses) = (None, None);
            }
        }
    }

    /// Returns those of `sessions` that support the feature `has`, but not `lacks`.
    fn between(&self, sessions: &[SessionId], has: Feature, lacks: Feature) -> Vec<SessionId> {
        let versions = has.version()..lacks.version();
        sessions.iter().copied().filter(|id| versions.contains(&self.version(*id))).collect()
    }
}
