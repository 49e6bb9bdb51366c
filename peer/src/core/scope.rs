//! The scope under which the seeds admitted this member.
//!
//! A member keeps its scope when its token file changes, so the scope comes from the admitting seed and not from the
//! token. The seeds enforce it. This peer uses it only to fail early and to complete its tags.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use coterie_common::base::log_event::escape_controls;
use coterie_common::{RejectReason, Rejection, Scope};

use crate::core::context::Context;
use crate::core::effect::SeedSlot;

/// The number of different refusals that one membership logs. An application may request new names in a loop.
const LOGGED_REFUSALS_MAX: usize = 256;

/// The scope of this peer's latest membership.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnScope {
    /// The scope that belongs to the next admission on each session.
    announced: BTreeMap<SeedSlot, Arc<Scope>>,
    admitted: Option<Arc<Scope>>,
    /// The refusals that were logged since the admission.
    logged: BTreeSet<String>,
}

impl OwnScope {
    /// Returns the scope of the latest admission, if it had one.
    pub(crate) fn admitted(&self) -> Option<&Arc<Scope>> {
        self.admitted.as_ref()
    }

    /// Keeps the scope that `seed` sends before an admission.
    pub(crate) fn handle_announced(&mut self, seed: SeedSlot, scope: Arc<Scope>) {
        self.announced.insert(seed, scope);
    }

    /// Removes and returns the scope that `seed` has sent since its last answer to a registration.
    pub(crate) fn take_announced(&mut self, seed: SeedSlot) -> Option<Arc<Scope>> {
        self.announced.remove(&seed)
    }

    /// Starts a membership with `scope`.
    pub(crate) fn handle_admission(&mut self, scope: Option<Arc<Scope>>) {
        self.admitted = scope;
        self.logged.clear();
    }

    /// Warns of each new refusal by the scope. A quota's refusal is reported like that of a cluster's limit.
    pub(crate) fn log_refusals<'a>(
        &mut self,
        cx: &mut Context,
        refusals: impl IntoIterator<Item = &'a Rejection>,
    ) {
        for rejection in refusals.into_iter().filter(|it| it.reason == RejectReason::NotAllowed) {
            if self.logged.len() < LOGGED_REFUSALS_MAX && self.logged.insert(rejection.detail.clone()) {
                cx.warn(format!("request refused: {}", escape_controls(rejection.message())));
            }
        }
    }
}
