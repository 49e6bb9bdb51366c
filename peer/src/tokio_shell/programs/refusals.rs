//! Warns of the work that a limit has refused. The seeds list an outage if no other candidate does that work.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use coterie_common::base::clock::time_including_suspend;
use coterie_common::health::warnings::{ELECTION_REFUSED, GROUP_REFUSED, Warning};
use coterie_integrations::CandidateTarget;
use tokio::time::sleep;

use crate::tokio_shell::node::Handle;

/// How long a warning outlasts the last refusal. The packages try again at least every 5 s.
const WARNED_FOR: Duration = Duration::from_secs(15);

/// The number of elections and groups with a warning. A peer reports only a few warnings, so further ones would hide others.
const WARNED_MAX: usize = 4;

/// The current warnings, each with its end.
#[derive(Clone, Debug, Default)]
pub(super) struct Refusals(Arc<Mutex<Vec<(Warning, Duration)>>>);

impl Refusals {
    fn with<T>(&self, change: impl FnOnce(&mut Vec<(Warning, Duration)>) -> T) -> T {
        change(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Records a refusal for `cause`. The call that raises the warning returns only when it has cleared it.
    pub(super) async fn warn(self, peer: Handle, target: CandidateTarget, cause: String) {
        let warning = match &target {
            CandidateTarget::Election(name) => ELECTION_REFUSED.about(name),
            CandidateTarget::ShardGroup { name, .. } => GROUP_REFUSED.about(name),
        };
        let until = time_including_suspend() + WARNED_FOR;
        let is_new = self.with(|all| {
            let is_known =
                all.iter_mut().find(|(known, _)| *known == warning).map(|(_, end)| *end = until).is_some();
            let is_new = !is_known && all.len() < WARNED_MAX;
            all.extend(is_new.then(|| (warning.clone(), until)));
            is_new
        });
        if !is_new {
            return;
        }
        peer.set_warning(warning.clone(), Some(cause)).await;
        while let Some(end) = self.with(|all| {
            all.retain(|(known, end)| *known != warning || time_including_suspend() < *end);
            all.iter().find(|(known, _)| *known == warning).map(|(_, end)| *end)
        }) {
            sleep(end.saturating_sub(time_including_suspend())).await;
        }
        peer.set_warning(warning, None).await;
    }
}
