//! The registry records no expired token for a member, and a renewal changes neither the view nor the member's scope.
//!
//! A recorded token readmits its address until the next renewal or join there, or until a revocation. That includes the
//! state after the member's removal. Once the faults are healed, each valid token that a member presents is recorded.

use std::collections::BTreeMap;
use std::sync::Arc;

use coterie_common::wire::message::{Renewal, RenewalMessage, SessionMessage};
use coterie_common::{Address, Instant, Scope, Timestamp};
use coterie_seed::core::entry::{Applied, Body, Outcome};
use coterie_seed::core::{Entry, Payload, Registry};

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Renewals {
    /// The renewal that is being committed, when it was proposed, and its member's scope before.
    committing: Option<(Renewal, Timestamp, Option<Arc<Scope>>)>,
    /// The renewals whose tokens must readmit their addresses.
    recorded: BTreeMap<Address, Renewal>,
    /// The last request of each peer.
    presented: BTreeMap<Address, Renewal>,
}

impl Renewals {
    fn handle_committing(&mut self, entry: &Entry, registry: &Registry) {
        match &entry.body {
            Body::Renewal { renewal, .. } => {
                let scope = registry.scope_of(renewal.member).cloned();
                self.committing = Some((Renewal::clone(renewal), entry.at, scope));
            }
            Body::Join { joiner, .. } => _ = self.recorded.remove(&joiner.address),
            Body::Revoke(_) => self.recorded.clear(),
            _ => {}
        }
    }

    fn check_committed(&mut self, outcome: &Outcome, registry: &Registry) -> Result<(), String> {
        if let Some((renewal, at, scope)) = self.committing.take()
            && outcome.applied == Applied::Updated
        {
            let member = renewal.member;
            // A simulated token has either always been expired, or never expires.
            if renewal.token.until < at {
                return Err(format!("an expired token was recorded for {member}"));
            }
            if !outcome.changes.is_empty() || registry.scope_of(member) != scope.as_ref() {
                return Err(format!("a renewal changed the member {member}"));
            }
            self.recorded.insert(member.address, renewal);
        }
        match self.recorded.values().find(|renewal| registry.needs_votes(renewal)) {
            Some(lost) => Err(format!("the renewed token of {} no longer readmits it", lost.member)),
            None => Ok(()),
        }
    }
}

impl Invariant for Renewals {
    fn name(&self) -> &'static str {
        "renewals"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match *observed {
            Observed::Committing { payload: Payload::Entry(entry), .. } => {
                self.handle_committing(entry, truth.registry());
            }
            Observed::Committed { outcome: Some(outcome), .. } => {
                return self.check_committed(outcome, truth.registry());
            }
            Observed::Requested {
                peer,
                request: SessionMessage::Renewal(RenewalMessage::Present(renewal)),
            } => {
                self.presented.insert(peer, Renewal::clone(renewal));
            }
            Observed::SeedsRestored { .. } | Observed::EntriesLost { .. } => self.recorded.clear(),
            _ => {}
        }
        Ok(())
    }

    fn find_unconverged(&self, _processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        let registry = truth.registry();
        let is_waiting = |renewal: &&Renewal| {
            registry.needs_votes(renewal) && registry.check_renewal(renewal, None).is_ok()
        };
        let waiting = self.presented.values().find(is_waiting)?;
        Some(format!("the new token of {} is valid but is not recorded", waiting.member))
    }
}
