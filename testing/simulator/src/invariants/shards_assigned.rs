//! After healing, the log has exactly the live candidacies, and every withdrawal is confirmed. Each shard of a group
//! with a candidate has an owner that works on it, and the candidates' counts differ by at most one.
//!
//! A candidate that cannot open connections blocks no shard, although it answers probes.
//!
//! Only an older cluster, another number of shards or a token rejects a candidacy, because the applications stay within
//! the cluster's limits. `scopes` checks the refusals by a token. A candidacy that was accepted before is not rejected,
//! and may be missing from the log for as long as it keeps retrying and the seeds keep refusing it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use coterie_common::state::record::RecordUpdate;
use coterie_common::wire::message::{OwnAction, OwnRequest};
use coterie_common::{Address, Instant, MemberId, RejectReason};
use coterie_peer::core::CandidacyEvent;
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Payload};

use crate::check::campaigns::is_refused_claim;
use crate::check::candidacies::{Candidacies, Holding, OpenCandidacy};
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::processes::Processes;
use crate::check::scoped_members::is_by_token;
use crate::check::truth::Truth;

/// The longest time between two attempts of a refused candidacy, with a margin for the commit.
const RETRY_TIME_MAX: Duration = Duration::from_secs(7);

#[derive(Default)]
pub(super) struct ShardsAssigned {
    candidacies: Candidacies,
    /// The peers in maintenance mode. They take no shards.
    draining: BTreeSet<Address>,
    /// The peers that have a cut of outgoing connections, each with the time of its latest cut.
    cut: BTreeMap<Address, Instant>,
    /// When each member last got a lease.
    renewed: BTreeMap<MemberId, Instant>,
    /// The record in the entry that is being committed.
    committing: Option<RecordUpdate>,
    /// When the seeds last refused a candidacy of a peer in a group. Older refusals than `RETRY_TIME_MAX` are dropped.
    refused: BTreeMap<(String, Address), Instant>,
}

impl ShardsAssigned {
    fn wants_shards(&self, candidacy: &OpenCandidacy) -> bool {
        !candidacy.has_withdrawn && !self.draining.contains(&candidacy.peer)
    }

    fn record_refusals(&mut self, now: Instant, update: &RecordUpdate, truth: &Truth) {
        for (number, rejection) in truth.registry().refusals(update) {
            let candidacy = update.record.candidacies().iter().find(|it| it.number == number);
            if let Some(candidacy) = candidacy.filter(|_| rejection.reason != RejectReason::Ended) {
                self.refused.insert((candidacy.group.clone(), update.member.address), now);
            }
        }
    }

    fn find_other_candidates(&self, truth: &Truth) -> Option<String> {
        let wanting = self.candidacies.iter().filter(|it| self.wants_shards(it));
        let mut believed: Vec<_> = wanting.map(|it| (&it.group, it.peer)).collect();
        let groups = truth.shard_groups().iter();
        let mut logged: Vec<_> = groups
            .flat_map(|(name, group)| group.candidates.iter().map(move |it| (name, it.id.member.address)))
            .collect();
        believed.sort_unstable();
        logged.sort_unstable();
        let is_retrying =
            |(group, peer): &(&String, Address)| self.refused.contains_key(&((*group).clone(), *peer));
        believed.retain(|it| !is_retrying(it));
        logged.retain(|it| !is_retrying(it));
        (believed != logged).then(|| {
            format!("the applications have the candidacies {believed:?}, but the log has {logged:?}")
        })
    }

    fn find_other_owners(&self, truth: &Truth) -> Option<String> {
        let held = self.candidacies.held();
        let believed: BTreeSet<_> = held.map(|it| (&it.group, it.shard, it.member, it.token)).collect();
        let mut logged = BTreeSet::new();
        for (name, group) in truth.shard_groups().iter().filter(|(_, it)| !it.candidates.is_empty()) {
            if !group.is_balanced() {
                return Some(format!("{name} is not balanced: {:?}", group.candidates));
            }
            logged
                .extend(group.table.owners().map(|(shard, it)| (name, shard, it.candidate.member, it.token)));
        }
        let difference = believed.symmetric_difference(&logged).next()?;
        let only = if believed.contains(difference) { "an application" } else { "the log" };
        Some(format!("only {only} has the ownership {difference:?}"))
    }

    /// Returns whether the owner has a lease that was renewed after any cut of its peer.
    fn has_lease(&self, member: MemberId, now: Instant) -> bool {
        now < self.candidacies.deadline_of(member)
            && self.renewed.get(&member) > self.cut.get(&member.address)
    }
}

impl Invariant for ShardsAssigned {
    fn name(&self) -> &'static str {
        "shards_assigned"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        self.candidacies.observe(observed);
        self.refused.retain(|_, at| now.since(*at) <= RETRY_TIME_MAX);
        match *observed {
            Observed::Committing {
                payload:
                    Payload::Entry(Entry {
                        body: Body::Own(OwnRequest { action: OwnAction::Record(update), .. }),
                        ..
                    }),
                ..
            } => self.committing = Some(update.clone()),
            Observed::Committed { .. } => {
                self.committing
                    .take()
                    .into_iter()
                    .for_each(|update| self.record_refusals(now, &update, truth));
            }
            Observed::CandidacyChanged { event: CandidacyEvent::Rejected(rejection), .. } => {
                let has_other_count = rejection.reason == RejectReason::Superseded
                    && rejection.detail.contains("this member expects");
                if !has_other_count
                    && !rejection.detail.contains("coterie upgrade")
                    && !is_by_token(rejection)
                    && !is_refused_claim(rejection)
                {
                    return Err(format!("a valid candidacy was rejected: {rejection}"));
                }
            }
            Observed::Advertising { peer, advertisement } if advertisement.is_draining => {
                self.draining.insert(peer);
            }
            Observed::Advertising { peer, .. } => drop(self.draining.remove(&peer)),
            Observed::Started { host } => drop(self.draining.remove(&host.address())),
            Observed::OutgoingCut { peer } => drop(self.cut.insert(peer, now)),
            Observed::Healed => self.cut.clear(),
            Observed::Active { member, until } if now < until => drop(self.renewed.insert(member, now)),
            _ => {}
        }
        Ok(())
    }

    fn find_blocked(&self, now: Instant, truth: &Truth) -> Option<String> {
        let is_reachable = |it: &&OpenCandidacy| {
            let is_retrying = self.refused.contains_key(&(it.group.clone(), it.peer));
            self.wants_shards(it) && !self.cut.contains_key(&it.peer) && !is_retrying
        };
        self.candidacies.iter().filter(is_reachable).find_map(|OpenCandidacy { peer, group, .. }| {
            let is_active = |it: &&Holding| it.group == *group && self.has_lease(it.member, now);
            let active: BTreeSet<u32> =
                self.candidacies.held().filter(is_active).map(|it| it.shard).collect();
            let count = truth.shard_groups().get(group).map_or(1, |it| it.table.count());
            let idle = (0..count).find(|shard| !active.contains(shard))?;
            Some(format!("{peer} is a candidate in {group}, but no owner works on shard {idle}"))
        })
    }

    fn find_unconverged(&self, _processes: &Processes<'_>, truth: &Truth) -> Option<String> {
        if truth.grants_no_leases() {
            return None;
        }
        for candidacy @ OpenCandidacy { peer, group, .. } in self.candidacies.iter() {
            if candidacy.has_withdrawn {
                return Some(format!("the withdrawal of {peer} from {group} is not confirmed"));
            }
            if !candidacy.has_joined && self.wants_shards(candidacy) {
                return Some(format!("the candidacy of {peer} in {group} is neither accepted nor rejected"));
            }
        }
        self.find_other_candidates(truth).or_else(|| self.find_other_owners(truth))
    }
}
