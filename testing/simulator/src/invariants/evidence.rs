//! The evidence of every committed death is valid. It has votes from a majority of distinct seeds, each for this
//! incarnation and ballot and with a finding of death. Its stages are in order, and the dead member is neither its own
//! reporter nor a juror.
//!
//! An entry names a witness only for a proved exit. Only after such an exit may a broken connection lack a reporter.

use std::collections::BTreeSet;

use coterie_common::wire::message::{Cause, Subject};
use coterie_common::{Instant, MemberId, Timestamp, majority};
use coterie_seed::core::Payload;
use coterie_seed::core::entry::DeathRecord;

use crate::check::invariant::Invariant;
use crate::check::observed::Observed;
use crate::check::truth::Truth;

#[derive(Default)]
pub(super) struct Evidence {
    /// The members whose exit is proved.
    exited: BTreeSet<MemberId>,
}

fn check(record: &DeathRecord, seeds: usize, has_exited: bool) -> Result<(), String> {
    let dead = record.dead;
    let voters: BTreeSet<_> = record.votes.iter().map(|vote| vote.seed).collect();
    if voters.len() != record.votes.len() || voters.len() < majority(seeds) {
        return Err(format!(
            "{dead} was confirmed dead by {} votes of {} seeds",
            record.votes.len(),
            voters.len()
        ));
    }
    for vote in &record.votes {
        if vote.subject != Subject::Death(dead)
            || vote.ballot != record.ballot
            || vote.finding.is_dead() != Some(true)
        {
            return Err(format!("{dead} was confirmed dead by an unrelated vote: {vote:?}"));
        }
    }
    let stages = &record.stages;
    // The default timestamp means that the stage was not recorded.
    if [stages.opened, stages.carried, stages.proposed].contains(&Timestamp::default()) {
        return Err(format!("a stage of {dead}'s death has no timestamp: {stages:?}"));
    }
    if stages.carried < stages.opened || stages.proposed < stages.carried {
        return Err(format!("the stages of {dead}'s death are out of order: {stages:?}"));
    }
    let suspected_late =
        stages.suspected.zip(stages.reported).is_some_and(|(suspected, reported)| reported < suspected);
    if suspected_late {
        return Err(format!("{dead} was reported before it was suspected: {stages:?}"));
    }
    match (record.reporter, record.cause) {
        (None, Cause::Absent | Cause::Lapsing) => Ok(()),
        (None, Cause::ConnectionLost) if has_exited => Ok(()),
        (None, cause) => Err(format!("{dead} was confirmed dead with cause {cause}, but has no reporter")),
        (Some(reporter), _) if reporter == dead.address => Err(format!("{dead} reported its own death")),
        (Some(_), _) if record.jurors.iter().any(|juror| juror.juror.address == dead.address) => {
            Err(format!("{dead} was on its own jury"))
        }
        (Some(_), _) => Ok(()),
    }
}

impl Invariant for Evidence {
    fn name(&self) -> &'static str {
        "evidence"
    }

    fn observe(&mut self, _now: Instant, observed: &Observed<'_>, truth: &Truth) -> Result<(), String> {
        match observed {
            Observed::ExitProved { member, .. } => drop(self.exited.insert(*member)),
            Observed::Committing { payload: Payload::Entry(entry), .. } => {
                if let Some((member, witness)) =
                    entry.exits().iter().find(|(it, _)| !self.exited.contains(it))
                {
                    return Err(format!("an entry says that {witness} has proved the exit of {member}"));
                }
            }
            Observed::Committed { index, .. } => {
                let seeds = truth.registry().voter_sets().iter().map(BTreeSet::len).max().unwrap_or(0);
                let mut new = truth.registry().deaths().rev().take_while(|death| death.epoch.0 == *index);
                new.try_for_each(|death| {
                    check(&death.record, seeds, self.exited.contains(&death.record.dead))
                })?;
            }
            _ => {}
        }
        Ok(())
    }
}
