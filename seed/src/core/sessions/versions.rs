//! The version of each session, and the statements that members make about themselves on it.

use coterie_common::history::Actor;
use coterie_common::wire::message::{MemberReport, SessionMessage, ViewDigest};
use coterie_common::{Build, Feature, Message, Version};

use super::Sessions;
use crate::core::context::Context;
use crate::core::effect::{Effect, SessionId};
use crate::core::registry::Registry;

impl Sessions {
    /// Returns the version that both ends of a session support.
    pub(crate) fn version(&self, id: SessionId) -> Version {
        self.all.get(&id).map_or(Version::FIRST, |session| session.version)
    }

    /// Returns those of `sessions` that support `feature`.
    pub(super) fn supporting(&self, sessions: &[SessionId], feature: Feature) -> Vec<SessionId> {
        sessions.iter().copied().filter(|id| self.version(*id).supports(feature)).collect()
    }

    /// Returns whether the client on a session can receive large views. A JSON client gets a sample.
    pub(crate) fn supports_large_views(&self, id: SessionId) -> bool {
        self.all
            .get(&id)
            .is_some_and(|session| session.is_json() || session.version.supports(Feature::LargeViews))
    }

    /// Returns the sessions whose clients cannot receive large views.
    pub(crate) fn without_large_views(&self) -> impl Iterator<Item = SessionId> {
        self.all.keys().copied().filter(|id| !self.supports_large_views(*id))
    }

    /// Records the negotiated `version` and the client's `build`, and states this seed's versions in return. Only the
    /// first statement on a session counts.
    pub(crate) fn set_version(&mut self, cx: &mut Context, id: SessionId, version: Version, build: Build) {
        let session = self.session(id);
        if session.build.is_some() {
            return;
        }
        session.version = version;
        session.build = Some(build);
        if let Some(message) = Message::announcement(cx.config.max_version) {
            cx.emit(Effect::Send { to: id, message });
        }
    }

    /// Announces the cluster version if the session does not have it yet. Both ends start from the first version.
    pub(crate) fn send_cluster_version(&mut self, cx: &mut Context, registry: &Registry, id: SessionId) {
        let session = self.session(id);
        let message = SessionMessage::ClusterVersion(registry.version());
        if session.version >= message.version() && session.sent_cluster_version != registry.version() {
            session.sent_cluster_version = registry.version();
            self.send(cx, id, message);
        }
    }

    /// Announces a new cluster version to every member.
    pub(crate) fn send_cluster_version_to_members(&mut self, cx: &mut Context, registry: &Registry) {
        let bound = self.all.iter().filter(|(_, session)| session.member.is_some());
        for id in bound.map(|(id, _)| *id).collect::<Vec<_>>() {
            self.send_cluster_version(cx, registry, id);
        }
    }

    /// Records the origin of an operator's session.
    pub(crate) fn set_actor(&mut self, id: SessionId, actor: Box<Actor>) {
        self.session(id).actor = Some(actor);
    }

    pub(crate) fn actor(&self, id: SessionId) -> Option<&Actor> {
        self.all.get(&id)?.actor.as_deref()
    }

    /// Records the digest of the view that the other end holds.
    pub(crate) fn set_digest(&mut self, id: SessionId, digest: ViewDigest) {
        self.session(id).digest = Some(digest);
    }

    /// Returns a report for each session of a current member.
    pub(crate) fn reports(&self, registry: &Registry) -> impl Iterator<Item = MemberReport> {
        self.all.values().filter_map(|session| {
            let member = registry.member(session.member?)?.id;
            Some(MemberReport { member, build: session.build.clone(), digest: session.digest })
        })
    }
}
