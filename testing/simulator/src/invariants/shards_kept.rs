//! An owner keeps its shard until it releases or loses it. The log takes a shard from a working
//! application only when it removes the member without a leave, or finds it without a lease. Every loss has a cause.

use coterie_common::{Ending, Instant, MemberId};
use coterie_peer::core::{CandidacyEvent, CandidacyId, LossReason};
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Payload};

use crate::check::candidacies::{Candidacies, Holding};
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::{LoggedGroups, Truth};

#[derive(Default)]
pub(super) struct ShardsKept {
    candidacies: Candidacies,
    /// The groups before the entry that is being committed.
    before: LoggedGroups,
    /// The member whose candidacies that entry ends, because it has had no lease.
    lapsed: Option<MemberId>,
    /// Whether that entry is a revocation. It ends a member as a leave does, but against its will.
    is_revocation: bool,
    /// Whether the seeds were restored or recovered in this run.
    has_other_history: bool,
}

fn is_logged(holding: &Holding, groups: &LoggedGroups) -> bool {
    let owner = groups.get(&holding.group).and_then(|group| group.table.owner(holding.shard));
    owner.is_some_and(|it| (it.candidate.member, it.token) == (holding.member, holding.token))
}

impl ShardsKept {
    fn check_entry(&self, index: u64, truth: &Truth) -> Result<(), String> {
        let has_failed = |member| {
            self.lapsed == Some(member)
                || truth.removal_of(member).is_some_and(|(_, it)| it != Ending::Left || self.is_revocation)
        };
        let is_taken = |it: &&Holding| is_logged(it, &self.before) && !is_logged(it, truth.shard_groups());
        match self.candidacies.held().filter(is_taken).find(|it| !has_failed(it.member)) {
            Some(Holding { shard, group, member, .. }) => Err(format!(
                "entry {index} took shard {shard} of {group} from {member}, which still works on it"
            )),
            None => Ok(()),
        }
    }

    fn check_loss(&self, id: CandidacyId, reason: LossReason, truth: &Truth) -> Result<(), String> {
        let Some(Holding { member, .. }) = self.candidacies.held().find(|it| it.id == id) else {
            return Ok(());
        };
        let has_cause = match reason {
            LossReason::Left | LossReason::LeaseLapsed => true,
            LossReason::ClusterChanged => self.has_other_history,
            LossReason::Removed => {
                let mut own = self.candidacies.held().filter(|it| it.member == *member);
                self.has_other_history || own.any(|it| !is_logged(it, truth.shard_groups()))
            }
            _ => false,
        };
        if has_cause {
            Ok(())
        } else {
            Err(format!("{member} lost its shards as {reason} without that cause"))
        }
    }
}

impl Invariant for ShardsKept {
    fn name(&self) -> &'static str {
        "shards_kept"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match *observed {
            Observed::Committing { payload, .. } => {
                self.before.clone_from(truth.shard_groups());
                self.is_revocation = matches!(payload, Payload::Entry(Entry { body: Body::Revoke(_), .. }));
                self.lapsed = match payload {
                    Payload::Entry(Entry { body: Body::Lapse { lapse, .. }, .. }) => Some(lapse.member),
                    _ => None,
                };
            }
            Observed::Committed { index, .. } => self.check_entry(index, truth)?,
            Observed::CandidacyChanged { id, event: CandidacyEvent::Lost(reason) } => {
                self.check_loss(id, *reason, truth)?;
            }
            Observed::SeedsRestored { .. } | Observed::Recovered => self.has_other_history = true,
            _ => {}
        }
        self.candidacies.observe(observed);
        Ok(())
    }
}
