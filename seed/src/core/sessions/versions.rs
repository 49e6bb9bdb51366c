//! The version of each session, and the statements that members make about themselves on it.

use coterie_common::history::Actor;
use coterie_common::wire::message::{MemberReport, SessionMessage, ViewDigest};
use coterie_common::{Build, Message, Version, VersionRange};

use super::Sessions;
use super::session::Session;
use crate::core::context::Context;
use crate::core::effect::{Effect, SessionId};
use crate::core::registry::Registry;

impl Session {
    pub(super) fn has_ninth_version(&self, cx: &Context) -> bool {
        Build::versions_of(self.build.as_ref()).max.min(cx.config.max_version) >= Version::NINTH
    }
}

impl Sessions {
    /// Checks that the client on a session shares a version with this seed. A JSON client needs none.
    pub(crate) fn check_versions(&self, cx: &Context, id: SessionId) -> Result<(), String> {
        let Some(session) = self.all.get(&id).filter(|session| !session.is_json()) else { return Ok(()) };
        let own = VersionRange::up_to(cx.config.max_version);
        own.negotiate(Build::versions_of(session.build.as_ref())).map(drop)
    }

    /// Returns whether both ends of a session support version 9.
    pub(crate) fn has_ninth_version(&self, cx: &Context, id: SessionId) -> bool {
        self.all.get(&id).is_some_and(|session| session.has_ninth_version(cx))
    }

    /// Returns whether a native member has a session below version 9.
    pub(crate) fn has_eighth_member(&self, cx: &Context) -> bool {
        self.all.values().any(|it| it.member.is_some() && !it.is_json() && !it.has_ninth_version(cx))
    }

    /// Records the client's `build`. Only the first statement on a session counts.
    ///
    /// The seed states its own versions in return only if they share one. The client would otherwise report the mismatch
    /// itself, and an earlier release names no remedy.
    ///
    /// The stated range begins with the client's. A command of 0.5.0 uses a feature only if the range contains the version that
    /// added it, and this seed has all of those.
    pub(crate) fn set_build(&mut self, cx: &mut Context, id: SessionId, build: Build) {
        let session = self.session(id);
        if session.build.is_some() {
            return;
        }
        let mut own = Build::own(cx.config.max_version);
        let is_compatible = own.versions.negotiate(build.versions).is_ok();
        own.versions.min = own.versions.min.min(build.versions.min);
        session.build = Some(build);
        if is_compatible {
            cx.emit(Effect::Send { to: id, message: Message::Versions(own) });
        }
    }

    /// Announces the cluster version if the session does not have it yet.
    pub(crate) fn send_cluster_version(&mut self, cx: &mut Context, registry: &Registry, id: SessionId) {
        let (session, version) = (self.session(id), registry.version());
        let own = VersionRange::up_to(cx.config.max_version);
        if session.build.as_ref().is_some_and(|build| own.negotiate(build.versions).is_ok())
            && registry.has_current_rules()
            && session.sent_cluster_version.replace(version) != Some(version)
        {
            self.send(cx, id, SessionMessage::ClusterVersion(version));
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
