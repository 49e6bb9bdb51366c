//! Changing the seeds while they run: adding one, removing one, giving the place of one that lost its disk to another.
//! And what else operators want of a cluster: to be rid of somebody.
//!
//! ```text
//! operator            asked seed        leader                             every seed
//!   | ChangeSeeds -----> | ------------> |  SeedAdd or SeedRemove in the log |  dials a new seed, tells its sessions
//!   | <-- SeedsChanged   | <------ Reply  |
//!                    new seed connects -->|  SeedDirectory in the log
//!                                         |  ChangeVoters: joint consensus, until the votes are as the registry wants
//! ```
//!
//! What is wanted stands in the registry, so whoever leads compares it with the sets of voters that the log has, and
//! goes on where the last leader stopped: also with a joint configuration that was left behind. (Raft, section 6; the
//! order of membership entry and vote is etcd's.)
//!
//! By Ongaro's thesis (chapter 4) one could change one server at a time without joint consensus. A replacement would
//! then be two changes, with a set of even size between them. Left out is also an automatic removal of seeds that are
//! away: whether one comes back, only the operator knows.

use std::collections::BTreeSet;
use std::time::Duration;

use coterie_common::knob::Knob;
use coterie_common::limits::SEEDS_MAX;
use coterie_common::message::{Revocation, SeedChange, SeedId};
use coterie_common::seed_list::canonical;
use coterie_common::{Address, Instant, Refusal, Why, majority};

use crate::core::context::Context;
use crate::core::effect::Effect;
use crate::core::entry::Body;
use crate::core::registry::Registry;
use crate::core::request::RequestId;

/// How long a change of the voters may take before it is asked for again: a new seed has to be sent the log first. A
/// guess, but more than the 4 s that the log gives a new seed to catch up.
const CHANGE_AGAIN: Knob<Duration> = Knob::new("CHANGE_AGAIN", Duration::from_secs(5));

/// What the leader has under way.
#[derive(Clone, Debug, Default)]
pub(super) struct SeedChanges {
    /// Entries that are proposed, and who wants to know. Several may want the same, as when an operator repeats the
    /// command at another seed.
    asked: Vec<(Body, RequestId)>,
    /// The voters that the log was asked to change to, and when it is asked again.
    changing: Option<(BTreeSet<SeedId>, Instant)>,
    /// Whether the last change failed: a new seed may not catch up, and must not keep the others from theirs.
    has_failed: bool,
}

/// Checks a change before the leader is asked, and spells its address as seed lists do. The asked seed does so by
/// its own registry, so a typing error is answered even without a leader. Whether an address to be added is a seed
/// already is left to the leader, whose registry is newer.
pub(crate) fn check(registry: &Registry, change: SeedChange) -> Result<SeedChange, Refusal> {
    let parsed = canonical(change.address());
    let address = parsed.map_err(|problem| Refusal::new(Why::BadRequest, problem))?;
    match (&change, registry.seed_at(&address)) {
        // It may well be one: who the seeds are is not written down yet.
        (SeedChange::Remove(_) | SeedChange::Replace { .. }, None) if registry.cluster().is_none() => {
            Err(Refusal::new(Why::NoQuorum, "the cluster has not bootstrapped yet"))
        }
        (SeedChange::Remove(_) | SeedChange::Replace { .. }, None) => Err(stranger(&address)),
        (SeedChange::Add { key, .. }, _) if key.is_some() != registry.is_closed() => {
            let why = match key {
                Some(_) => "this cluster is insecure, so its seeds have no keys; add the seed without a key",
                None => {
                    "this cluster is secure, so the new seed needs a key; create one with `coterie keygen`"
                }
            };
            Err(Refusal::new(Why::BadRequest, why))
        }
        (SeedChange::Add { .. }, _) | (SeedChange::Remove(_) | SeedChange::Replace { .. }, Some(_)) => {
            Ok(change.at(address))
        }
    }
}

fn stranger(address: &str) -> Refusal {
    Refusal::new(Why::Stranger, format!("{address} is not a seed of this cluster"))
}

impl SeedChanges {
    /// The leader is asked for a change. False if it is made already, as when the same is asked again.
    pub(super) fn open(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        is_available: impl Fn(SeedId) -> bool,
        (change, seat): (SeedChange, Option<SeedId>),
        request: RequestId,
    ) -> Result<bool, Refusal> {
        // Asked again, for the answer is long in coming: it was judged once, and may still happen.
        if self.asked.iter().any(|(_, asked)| *asked == request) {
            return Ok(true);
        }
        let leaving = self.asked.iter().filter_map(|(body, _)| leaves(body)).collect();
        let Some(body) = entry_for(registry, &is_available, change, seat, leaving)? else { return Ok(false) };
        check_majority_now(registry, &is_available)?;
        let is_about_seeds = matches!(body, Body::SeedAdd { .. } | Body::SeedRemove(_));
        assert!(is_about_seeds, "a change of the seeds that is none: {body:?}");
        self.propose(cx, body, request);
        Ok(true)
    }

    /// An operator has told a seed of whom the cluster is to be rid.
    pub(super) fn revoke(&mut self, cx: &mut Context, revocation: Revocation, request: RequestId) {
        self.propose(cx, Body::Revoke(revocation), request);
    }

    /// The same entry may be under way for another request: both are answered by it.
    fn propose(&mut self, cx: &mut Context, body: Body, request: RequestId) {
        let is_first = self.asked.iter().all(|(asked, _)| *asked != body);
        if !self.asked.contains(&(body.clone(), request)) {
            self.asked.push((body.clone(), request));
        }
        if is_first {
            cx.propose(body);
        }
    }

    /// An entry that was asked for is applied: who asked for it. Compared as a whole: the registry may have refused it,
    /// and that is answered as well. Nobody, at a seed that did not propose it.
    pub(super) fn close(&mut self, body: &Body) -> Vec<RequestId> {
        let asked = std::mem::take(&mut self.asked);
        let (these, others): (Vec<_>, Vec<_>) = asked.into_iter().partition(|(asked, _)| asked == body);
        self.asked = others;
        these.into_iter().map(|(_, request)| request).collect()
    }

    /// An entry about the seeds was not taken: it is proposed again, for whoever asked. If nobody did, an election came
    /// between, and its owner asks the next leader.
    pub(super) fn failed(&mut self, cx: &mut Context, body: Body) {
        if self.asked.iter().any(|(asked, _)| *asked == body) {
            cx.propose(body);
        }
    }

    /// Has the voters changed to those that the registry wants, if they are others. A new seed that is away gets no
    /// vote: later changes might need that vote, and the seed may never come back.
    pub(super) fn settle(
        &mut self,
        cx: &mut Context,
        registry: &Registry,
        is_available: impl Fn(SeedId) -> bool,
    ) {
        if self.changing.as_ref().is_some_and(|(_, until)| cx.now < *until) {
            return;
        }
        let mut wanted = registry.voters_wanted();
        wanted.retain(|seed| registry.votes(*seed) || is_available(*seed));
        if std::mem::take(&mut self.has_failed) {
            let without_new: BTreeSet<SeedId> =
                wanted.iter().copied().filter(|seed| registry.votes(*seed)).collect();
            if !without_new.is_empty() && registry.seed_sets() != [without_new.clone()] {
                wanted = without_new;
            }
        }
        // No voters are wanted only before the founding; a log without any could never decide anything again.
        if registry.seed_sets() == [wanted.clone()] || wanted.is_empty() {
            return;
        }
        // What was judged may be decided long after: who was there then may be gone, with its disk. Of two sets the old
        // one decides nothing without the new one, not even the way back. So the votes wait until there are enough.
        if !has_majority(&wanted, &is_available) {
            return;
        }
        cx.count("voter_changes");
        self.changing = Some((wanted.clone(), cx.now + CHANGE_AGAIN.get()));
        cx.want(Effect::ChangeVoters(wanted));
    }

    /// The log has these sets of voters. Where they are what was asked for, the next change may follow at once. The log
    /// first takes a new seed without a vote, which changes no set.
    pub(super) fn voters_are(&mut self, sets: &[BTreeSet<SeedId>]) {
        assert!(!sets.is_empty(), "the log has no voters");
        self.changing.take_if(|(asked, _)| *sets == [asked.clone()]);
    }

    /// The voters were not changed: this seed leads no longer, or a new one was not there to catch up.
    pub(super) fn voters_unchanged(&mut self, cx: &mut Context) {
        cx.count("voter_changes_failed");
        self.has_failed = true;
        // Sooner than a change that was not heard of again, but not at once: what was missing will hardly be there by
        // now. A guess.
        if let Some((_, until)) = &mut self.changing {
            *until = (*until).min(cx.now + CHANGE_AGAIN.get() / 5);
        }
    }
}

/// The seed that loses its vote by this entry.
fn leaves(body: &Body) -> Option<SeedId> {
    match body {
        Body::SeedRemove(seed) => Some(*seed),
        Body::SeedAdd { replaces, .. } => *replaces,
        Body::Found { .. }
        | Body::SeedDirectory { .. }
        | Body::Join { .. }
        | Body::Own(_)
        | Body::SeedKey { .. }
        | Body::Close(_)
        | Body::Revoke(_)
        | Body::Lease(_)
        | Body::Deaths(_) => None,
    }
}

/// The entry that makes the change; none when it is made already. What goes is the seed that had the `seat` when this
/// was asked: an operator who asks twice, or whose answer was lost, does not have two taken away. Others may be
/// `leaving` by entries that are not applied yet.
fn entry_for(
    registry: &Registry,
    is_available: impl Fn(SeedId) -> bool,
    change: SeedChange,
    seat: Option<SeedId>,
    mut leaving: BTreeSet<SeedId>,
) -> Result<Option<Body>, Refusal> {
    let is_another = |id: &SeedId| seat.is_some_and(|seat| seat != *id);
    // Added, or put in another's place, and not come yet: to ask for it again changes nothing.
    let waits = |id: &SeedId| registry.seeds().get(id).is_some_and(|seed| seed.directory_id.is_none());
    match change {
        SeedChange::Add { address, key } => match registry.seed_at(&address) {
            // There was no such seed when this was asked: the answer was lost, and the seed has come meanwhile.
            Some(id) if seat.is_none() || waits(&id) && !registry.votes(id) => Ok(None),
            Some(_) => Err(Refusal::new(Why::Superseded, format!("{address} is already a seed"))),
            None if address.parse().is_ok_and(|address: Address| registry.at(address).is_some()) => {
                Err(Refusal::new(
                    Why::BadRequest,
                    format!("{address} is in use by a member; choose another address for the seed"),
                ))
            }
            None if registry.seeds().len() >= SEEDS_MAX => Err(Refusal::new(
                Why::Limit,
                format!("the cluster already has the maximum of {SEEDS_MAX} seeds"),
            )),
            None => Ok(Some(Body::SeedAdd { address, key, replaces: None })),
        },
        SeedChange::Remove(address) => match registry.seed_at(&address) {
            Some(id) if is_another(&id) => Ok(None),
            Some(_) if registry.seeds().len() == 1 => {
                Err(Refusal::new(Why::BadRequest, "the last seed cannot be removed"))
            }
            Some(id) => {
                leaving.insert(id);
                check_majority_without(registry, is_available, &leaving).map(|()| Some(Body::SeedRemove(id)))
            }
            None => Ok(None),
        },
        SeedChange::Replace { address, force } => match registry.seed_at(&address) {
            Some(id) if is_another(&id) || waits(&id) && !registry.votes(id) => Ok(None),
            Some(id) if is_available(id) && !force => {
                let detail = format!(
                    "{address} is connected and has its data directory; use --force to replace it anyway"
                );
                Err(Refusal::new(Why::BadRequest, detail))
            }
            Some(id) => {
                leaving.insert(id);
                check_majority_without(registry, is_available, &leaving)?;
                // It has lost its disk, and not its key.
                let key = registry.seeds().get(&id).and_then(|seat| seat.key);
                Ok(Some(Body::SeedAdd { address, key, replaces: Some(id) }))
            }
            None => Err(stranger(&address)),
        },
    }
}

/// Whether enough of them take part to decide anything.
fn has_majority(voters: &BTreeSet<SeedId>, is_available: impl Fn(SeedId) -> bool) -> bool {
    voters.iter().filter(|id| is_available(**id)).count() >= majority(voters.len())
}

/// Those that are left must be able to decide anything: an operator who takes the wrong one away while others are
/// down would stop the cluster for good.
fn check_majority_without(
    registry: &Registry,
    is_available: impl Fn(SeedId) -> bool,
    leaving: &BTreeSet<SeedId>,
) -> Result<(), Refusal> {
    // By those that are to vote, not by those that do: a change before this one may be on its way.
    let left = &registry.voters_wanted() - leaving;
    if has_majority(&left, &is_available) {
        return Ok(());
    }
    let there = left.iter().filter(|id| is_available(**id)).count();
    let all = left.len();
    let needed = majority(left.len());
    let detail =
        format!("only {there} of the {all} remaining seeds are available, but a quorum needs {needed}");
    Err(Refusal::new(Why::NoQuorum, detail))
}

/// Refuses a change that cannot be committed now: it would take effect whenever a seed comes back, long after the
/// operator was told that it failed. The seed to be removed counts, too: its vote may be needed.
fn check_majority_now(registry: &Registry, is_available: impl Fn(SeedId) -> bool) -> Result<(), Refusal> {
    let Some(set) = registry.seed_sets().iter().find(|set| !has_majority(set, &is_available)) else {
        return Ok(());
    };
    let there = set.iter().filter(|id| is_available(**id)).count();
    let all = set.len();
    let needed = majority(set.len());
    let detail =
        format!("only {there} of the {all} seeds are available, but a change needs a quorum of {needed}");
    Err(Refusal::new(Why::NoQuorum, detail))
}
