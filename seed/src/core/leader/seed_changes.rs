//! Operator requests: adding, removing and replacing seeds at run time, revoking members and tokens, and upgrades.
//!
//! ```text
//! operator            its seed          leader                             every seed
//!   | ChangeSeeds -----> | ------------> |  SeedAdd or SeedRemove in the log |  dials a new seed, notifies sessions
//!   | <-- SeedsChanged   | <------ Reply  |
//!                    new seed connects -->|  SeedDirectory in the log
//!                                         |  ChangeVoters: joint consensus, until the voters match the registry
//! ```
//!
//! The registry holds the desired seeds. Each leader compares them with Raft's voter sets and continues where the
//! previous leader stopped, even from a joint configuration (Raft, section 6). As in etcd, a seed is recorded first and
//! votes later.
//!
//! Single-server changes (Ongaro's thesis, chapter 4) are not used, because a replacement would take two changes with
//! an even-sized set between them. Unreachable seeds are never removed automatically, because only the operator knows
//! whether they will return.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::base::knob::Knob;
use coterie_common::base::limits::SEEDS_MAX;
use coterie_common::identity::seed_list::canonical;
use coterie_common::wire::message::{Revocation, SeedChange, SeedId};
use coterie_common::{Address, Instant, RejectReason, Rejection, majority};

use super::pending_removals::PendingRemovals;
use crate::core::Counter;
use crate::core::context::Context;
use crate::core::effect::Effect;
use crate::core::entry::Body;
use crate::core::registry::{Registry, has_majority};
use crate::core::request::RequestId;

/// How long a voter change may take before the leader requests it again. It must exceed the 4 s that Raft gives a new
/// seed to catch up.
const CHANGE_RETRY_AFTER: Knob<Duration> = Knob::new("CHANGE_RETRY_AFTER", Duration::from_secs(5));

/// The seed changes and revocations in progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeedChanges {
    /// The proposed entries and the requests that wait for them. Several requests may share an entry, for example if an
    /// operator repeats a command at another seed.
    proposed: Vec<(Body, RequestId)>,
    /// The voter set that Raft was asked to change to, and when to retry.
    changing: Option<(BTreeSet<SeedId>, Instant)>,
    /// Whether the last voter change failed. A new seed that cannot catch up must not block other changes.
    has_failed: bool,
}

/// The result of a valid request to change the seeds.
#[derive(Debug)]
pub(crate) enum SeedChangeStart {
    /// The entry is proposed, and the request waits for it.
    Proposed,
    /// The change is already made. The caller answers the request.
    AlreadyMade,
}

/// Validates a seed change and canonicalises its address.
///
/// The receiving seed calls this before it forwards the request, so a typing error is rejected even without a leader.
/// The leader, whose registry is newer, checks whether an added address is already a seed.
pub(crate) fn check(registry: &Registry, change: SeedChange) -> Result<SeedChange, Rejection> {
    let parsed = canonical(change.address());
    let address = parsed.map_err(|problem| Rejection::new(RejectReason::BadRequest, problem))?;
    match (&change, registry.seed_at(&address)) {
        (SeedChange::Add { key, .. }, _) if key.is_some() != registry.is_secure() => {
            let detail = match key {
                Some(_) => "this cluster is insecure, so its seeds have no keys; add the seed without a key",
                None => {
                    "this cluster is secure, so the new seed needs a key; create one with `coterie keygen`"
                }
            };
            Err(Rejection::new(RejectReason::BadRequest, detail))
        }
        (SeedChange::Add { .. }, _) => Ok(change.at(address)),
        // The address may be a seed, but the seeds are not recorded yet.
        (_, None) if registry.cluster().is_none() => {
            Err(Rejection::new(RejectReason::NoQuorum, "the cluster has not bootstrapped yet"))
        }
        (_, None) => Err(not_a_seed(&address)),
        // Only a secure cluster has tokens.
        (SeedChange::RemoveKeepingTokens(_), Some(_)) if !registry.is_secure() => {
            Ok(SeedChange::Remove(address))
        }
        (_, Some(_)) => Ok(change.at(address)),
    }
}

fn not_a_seed(address: &str) -> Rejection {
    Rejection::new(RejectReason::NonMember, format!("{address} is not a seed of this cluster"))
}

impl SeedChanges {
    /// Validates and proposes a seed change.
    pub(crate) fn open(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        is_available: impl Fn(SeedId) -> bool,
        change: SeedChange,
        target: Option<SeedId>,
        request: RequestId,
    ) -> Result<SeedChangeStart, Rejection> {
        // A resent request was already validated, and its entry may still commit.
        if self.proposed.iter().any(|(_, waiting)| *waiting == request) {
            return Ok(SeedChangeStart::Proposed);
        }
        let leaving = self.proposed.iter().filter_map(|(body, _)| removed_seed(body)).collect();
        let Some(body) = entry_for(registry, &is_available, change, target, leaving)? else {
            return Ok(SeedChangeStart::AlreadyMade);
        };
        check_majority_now(registry, &is_available)?;
        self.propose(cx, body, request);
        Ok(SeedChangeStart::Proposed)
    }

    /// Proposes one seed's revocation of a member or token.
    pub(crate) fn revoke(
        &mut self,
        cx: &mut Context,
        pending_removals: &mut PendingRemovals,
        revocation: Revocation,
        request: RequestId,
    ) {
        pending_removals.insert_revocation(&revocation);
        self.propose(cx, Body::Revoke(revocation), request);
    }

    /// Proposes `body` unless it is already proposed for another request. One entry answers both.
    pub(crate) fn propose(&mut self, cx: &mut Context, body: Body, request: RequestId) {
        let is_first = self.proposed.iter().all(|(other, _)| *other != body);
        if !self.proposed.contains(&(body.clone(), request)) {
            self.proposed.push((body.clone(), request));
        }
        if is_first {
            cx.propose_for(request, body);
        }
    }

    /// Returns the requests that wait here for the entry `body`, which the registry has applied or rejected.
    pub(crate) fn close(&mut self, body: &Body) -> Vec<RequestId> {
        self.proposed.extract_if(.., |(other, _)| other == body).map(|(_, request)| request).collect()
    }

    /// Proposes a failed entry again if a request still waits for it. Otherwise an election has cleared the request,
    /// and its seed resends it to the next leader.
    pub(crate) fn handle_entry_failed(
        &mut self,
        cx: &mut Context,
        pending_removals: &mut PendingRemovals,
        body: Body,
    ) {
        if let Body::Revoke(revocation) = &body {
            pending_removals.insert_revocation(revocation);
        }
        if let Some((_, request)) = self.proposed.iter().find(|(other, _)| *other == body) {
            cx.propose_for(*request, body);
        }
    }

    /// Starts a voter change if the voters differ from those that the registry calls for. An unavailable new seed does
    /// not become a voter, because later changes might need its vote and it may never return.
    pub(crate) fn poll_voters(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        is_available: impl Fn(SeedId) -> bool,
    ) {
        if self.changing.as_ref().is_some_and(|(_, until)| cx.now < *until) {
            return;
        }
        let mut desired = registry.desired_voters();
        desired.retain(|seed| registry.is_voter(*seed) || is_available(*seed));
        if std::mem::take(&mut self.has_failed) {
            let without_new: BTreeSet<SeedId> =
                desired.iter().copied().filter(|seed| registry.is_voter(*seed)).collect();
            if !without_new.is_empty() && registry.voter_sets() != [without_new.clone()] {
                desired = without_new;
            }
        }
        // The set is empty only before bootstrap. Raft could never commit again without voters.
        if registry.voter_sets() == [desired.clone()] || desired.is_empty() {
            return;
        }
        // Seeds may have failed since the change was validated. A joint configuration cannot commit anything without a
        // majority of the new set, not even a rollback, so wait until that majority is available.
        if !has_majority(&desired, &is_available) {
            return;
        }
        cx.count(Counter::VoterChanges);
        self.changing = Some((desired.clone(), cx.now + CHANGE_RETRY_AFTER.get()));
        cx.emit(Effect::ChangeVoters(desired));
    }

    /// Handles committed voter sets. If they complete the requested change, the next change may start immediately. Raft
    /// first adds a new seed as a learner, which changes no set.
    pub(crate) fn handle_voters_changed(&mut self, sets: &[BTreeSet<SeedId>]) {
        assert!(!sets.is_empty(), "the log has no voters");
        self.changing.take_if(|(target, _)| *sets == [target.clone()]);
    }

    /// Handles a failed voter change: this seed lost leadership, or a new seed did not catch up.
    pub(crate) fn handle_voters_unchanged(&mut self, cx: &mut Context) {
        cx.count(Counter::VoterChangesFailed);
        self.has_failed = true;
        // Retry sooner than after a timeout, but not immediately, because the cause probably persists.
        if let Some((_, until)) = &mut self.changing {
            *until = (*until).min(cx.now + CHANGE_RETRY_AFTER.get() / 5);
        }
    }
}

/// Returns the seed that the entry `body` removes, if any.
fn removed_seed(body: &Body) -> Option<SeedId> {
    match body {
        Body::SeedRemove(seed) | Body::SeedRemoveKeepingTokens(seed) => Some(*seed),
        Body::SeedAdd { replaces, .. } => *replaces,
        _ => None,
    }
}

/// Returns the entry that makes the change, or `None` if the change is already made.
///
/// `target` is the seed that had the address when the request was made, so a repeated request cannot remove its
/// successor. `leaving` holds the seeds that proposed entries will remove.
fn entry_for(
    registry: &Registry,
    is_available: impl Fn(SeedId) -> bool,
    change: SeedChange,
    target: Option<SeedId>,
    mut leaving: BTreeSet<SeedId>,
) -> Result<Option<Body>, Rejection> {
    let is_another = |id: &SeedId| target.is_some_and(|target| target != *id);
    // Adding or replacing a seed that has not connected yet changes nothing.
    let waits = |id: &SeedId| registry.seeds().get(id).is_some_and(|seed| seed.directory_id.is_none());
    let removal = match change {
        SeedChange::RemoveKeepingTokens(_) => Body::SeedRemoveKeepingTokens,
        _ => Body::SeedRemove,
    };
    match change {
        SeedChange::Add { address, key } => match registry.seed_at(&address) {
            // If no such seed existed when the request was made, this is a retry after a lost answer.
            Some(id) if target.is_none() || waits(&id) && !registry.is_voter(id) => Ok(None),
            Some(_) => Err(Rejection::new(RejectReason::Superseded, format!("{address} is already a seed"))),
            None if address.parse().is_ok_and(|address: Address| registry.at(address).is_some()) => {
                Err(Rejection::new(
                    RejectReason::BadRequest,
                    format!("{address} is in use by a member; choose another address for the seed"),
                ))
            }
            None if registry.seeds().len() >= SEEDS_MAX => Err(Rejection::new(
                RejectReason::Limit,
                format!("the cluster already has the maximum of {SEEDS_MAX} seeds"),
            )),
            None => Ok(Some(Body::SeedAdd { address, key, replaces: None })),
        },
        SeedChange::Remove(address) | SeedChange::RemoveKeepingTokens(address) => {
            match registry.seed_at(&address) {
                Some(id) if is_another(&id) => Ok(None),
                Some(_) if registry.seeds().len() == 1 => {
                    Err(Rejection::new(RejectReason::BadRequest, "the last seed cannot be removed"))
                }
                Some(id) => {
                    leaving.insert(id);
                    check_majority_without(registry, is_available, &leaving).map(|()| Some(removal(id)))
                }
                None => Ok(None),
            }
        }
        SeedChange::Replace { address, force } => match registry.seed_at(&address) {
            Some(id) if is_another(&id) || waits(&id) && !registry.is_voter(id) => Ok(None),
            Some(id) if is_available(id) && !force => {
                let detail = format!(
                    "{address} is connected and has its data directory; use --force to replace it anyway"
                );
                Err(Rejection::new(RejectReason::BadRequest, detail))
            }
            Some(id) => {
                leaving.insert(id);
                check_majority_without(registry, is_available, &leaving)?;
                // The replacement has a new data directory but the same key.
                let key = registry.seeds().get(&id).and_then(|target| target.key);
                Ok(Some(Body::SeedAdd { address, key, replaces: Some(id) }))
            }
            None => Err(not_a_seed(&address)),
        },
    }
}

/// Checks that the remaining seeds have a quorum. Otherwise, removing the wrong seed while others are down would stop
/// the cluster permanently.
fn check_majority_without(
    registry: &Registry,
    is_available: impl Fn(SeedId) -> bool,
    leaving: &BTreeSet<SeedId>,
) -> Result<(), Rejection> {
    // Count the desired voters rather than the current ones, because an earlier change may be in progress.
    let remaining = &registry.desired_voters() - leaving;
    if has_majority(&remaining, &is_available) {
        return Ok(());
    }
    let available = remaining.iter().filter(|id| is_available(**id)).count();
    let all = remaining.len();
    let needed = majority(remaining.len());
    let detail =
        format!("only {available} of the {all} remaining seeds are available, but a quorum needs {needed}");
    Err(Rejection::new(RejectReason::NoQuorum, detail))
}

/// Rejects a change that cannot be committed now. It would otherwise take effect when a seed returns, long after the
/// operator saw it fail. The seed to be removed counts too, because its vote may be needed.
fn check_majority_now(registry: &Registry, is_available: impl Fn(SeedId) -> bool) -> Result<(), Rejection> {
    let Some(set) = registry.voter_sets().iter().find(|set| !has_majority(set, &is_available)) else {
        return Ok(());
    };
    let available = set.iter().filter(|id| is_available(**id)).count();
    let all = set.len();
    let needed = majority(set.len());
    let detail =
        format!("only {available} of the {all} seeds are available, but a change needs a quorum of {needed}");
    Err(Rejection::new(RejectReason::NoQuorum, detail))
}
