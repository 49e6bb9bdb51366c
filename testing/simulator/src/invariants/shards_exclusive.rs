//! No two applications may act on one shard at the same instant of true time.
//!
//! An application may act from the grant until it releases the shard, but only before the latest end of a lease that it
//! could read while it held the shard. That also holds after a loss, and while the process is paused. Only a grant or a
//! renewed lease lets an application begin, so it is enough to check at those instants. After its process has ended,
//! an application counts until that lease ends or a witness has proved the exit.
//!
//! A grant that a restore of all seeds has discarded does not count, because the seeds know nothing of it. One that a
//! recovery has lost does count.

use std::collections::BTreeMap;

use coterie_common::Instant;
use coterie_peer::core::CandidacyEvent;

use crate::check::candidacies::{Candidacies, Holding};
use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct ShardsExclusive {
    candidacies: Candidacies,
    ignores_leases: bool,
    /// Whether all seeds were restored in this run.
    is_restored: bool,
}

impl ShardsExclusive {
    fn may_act(&self, holding: &Holding, now: Instant) -> bool {
        now < holding.lost_with.unwrap_or_else(|| self.candidacies.deadline_of(holding.member))
            || self.ignores_leases && holding.lost_with.is_none()
    }

    fn check(&self, now: Instant, truth: &Truth) -> Result<(), String> {
        let mut actors = BTreeMap::new();
        for Holding { group, shard, member, token, .. } in
            self.candidacies.unreleased().filter(|it| self.may_act(it, now))
        {
            if (!self.is_restored || truth.has_granted(group, *shard, *member, *token))
                && let Some(other) = actors.insert((group, shard), member)
            {
                return Err(format!("{other} and {member} both act on shard {shard} of {group}"));
            }
        }
        Ok(())
    }
}

impl Invariant for ShardsExclusive {
    fn name(&self) -> &'static str {
        "shards_exclusive"
    }

    fn observe(&mut self, now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        let may_begin = match *observed {
            Observed::Active { member, .. } => self.candidacies.deadline_of(member) <= now,
            Observed::CandidacyChanged { event, .. } => matches!(event, CandidacyEvent::Granted { .. }),
            Observed::ExitProved { member, .. } => {
                self.candidacies.forget_stopped(member);
                false
            }
            Observed::LeasesIgnored => {
                self.ignores_leases = true;
                false
            }
            Observed::SeedsRestored { .. } => {
                self.is_restored = true;
                false
            }
            _ => false,
        };
        self.candidacies.observe(observed);
        if may_begin { self.check(now, truth) } else { Ok(()) }
    }
}
