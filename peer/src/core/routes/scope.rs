//! Connects this member's scope to its tags and its requests.

use std::sync::Arc;

use coterie_common::base::limits::TAG_BYTES_MAX;
use coterie_common::history::Claims;
use coterie_common::{RejectReason, Rejection, Scope, Tags, tag_bytes};

use crate::core::Peer;
use crate::core::effect::Effect;

impl Peer {
    /// Returns the scope of this peer while it is a member, if its token has one.
    pub fn scope(&self) -> Option<&Arc<Scope>> {
        self.member().and(self.scope.admitted())
    }

    /// Returns the scope that new tags must satisfy. For a joiner, that is the scope of the token that it will present.
    pub fn scope_of_tags(&self) -> Option<Arc<Scope>> {
        if self.member().is_some() { self.scope().cloned() } else { self.token.current()?.scope().cloned() }
    }

    /// Returns the tags that the view would show after [`Input::SetTags`](crate::core::Input::SetTags) with `tags`.
    ///
    /// # Errors
    ///
    /// Returns the reason if the scope does not allow the tags, or if they are too large with the fixed ones.
    pub fn complete_tags(&self, tags: &Tags) -> Result<Tags, Rejection> {
        let Some(scope) = self.scope_of_tags() else { return Ok(tags.clone()) };
        let tags = scope.with_fixed_tags(tags);
        scope.check_tags(&tags)?;
        let bytes = tag_bytes(&tags);
        if bytes > TAG_BYTES_MAX {
            let detail = format!(
                "the tags would take {bytes} bytes with those that the token fixes; the limit is {TAG_BYTES_MAX} bytes"
            );
            return Err(Rejection::new(RejectReason::Limit, detail));
        }
        Ok(tags)
    }

    /// Replaces the desired tags, unless the scope forbids them. They would also make the next join fail.
    pub(super) fn set_tags(&mut self, tags: Tags, claims: Claims) {
        match self.complete_tags(&tags) {
            Ok(_) => {
                self.tag_claims = claims;
                self.membership.set_tags(self.cx.now, tags);
            }
            Err(rejection) => self.cx.emit(Effect::TagsRejected { tags, reason: rejection.to_string() }),
        }
    }

    /// Warns if a member's new token does not allow its tags. The seeds record that token, but would reject a new process.
    pub(super) fn warn_of_refused_tags(&mut self) {
        let Some(scope) = self.member().and(self.token.current()).and_then(|token| token.scope().cloned())
        else {
            return;
        };
        if let Err(rejection) = scope.check_tags(&scope.with_fixed_tags(&self.membership.joiner(None).tags)) {
            self.cx.warn(format!(
                "the new token would not admit this peer after a restart: {}",
                rejection.detail
            ));
        }
    }

    /// Adopts the scope of a new membership, and warns of each tag that it no longer allows.
    pub(super) fn adopt_scope(&mut self, scope: Option<Arc<Scope>>) {
        for rejection in self.membership.apply_scope(scope.as_deref()) {
            self.cx.warn(format!("this peer has rejoined without one of its tags: {}", rejection.detail));
        }
        self.scope.handle_admission(scope);
    }

    /// Returns and logs the refusal of a request, if this member's scope fails `check`.
    pub(super) fn refuse_by_scope(
        &mut self,
        check: impl FnOnce(&Scope) -> Result<(), Rejection>,
    ) -> Option<Rejection> {
        let rejection = check(self.scope()?).err()?;
        self.scope.log_refusals(&mut self.cx, [&rejection]);
        Some(rejection)
    }
}
