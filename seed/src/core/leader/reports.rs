//! Validation of death reports.
//!
//! A report only triggers a ballot, and the seeds' own probes decide it. So the leader checks only that a member sent
//! the report, that it names another member, and that its jurors are eligible.
//!
//! The jury has no minimum size. Rapid (Suresh et al., 2018) waits for several observers, but here one peer may report,
//! because a false report costs only a few probes.

use std::collections::BTreeSet;

use coterie_common::limits::{BALLOTS_MAX, JURY_MAX};
use coterie_common::message::DeathReport;
use coterie_common::{MemberId, Refusal, Why};

use crate::core::registry::Registry;

/// Validates a report against the registry, and returns the member that it is about.
///
/// `open` is the number of open death ballots. `ended_recently` identifies removed members whose votes still count.
pub(super) fn check(
    registry: &Registry,
    report: &DeathReport,
    reporter: MemberId,
    open: usize,
    ended_lately: impl Fn(MemberId) -> bool,
) -> Result<MemberId, Refusal> {
    let dead = report.dead;
    if registry.member(reporter).is_none() {
        return Err(Why::Stranger.into());
    }
    // A reporter is evidently alive. A member removes itself by leaving.
    if dead.address == reporter.address {
        return Err(Why::Oneself.into());
    }
    if registry.member(dead).is_none() {
        return Err(Refusal::new(Why::NotMember, format!("{dead} is not a member")));
    }
    if report.votes.len() > JURY_MAX.get() {
        return Err(too_many_votes(report));
    }
    // A juror may be a member, a recently removed one, or one whose join is not applied here yet.
    let may_judge = |juror: MemberId| registry.may_be_member(juror) || ended_lately(juror);
    let mut seen = BTreeSet::new();
    for vote in &report.votes {
        // Compare addresses, because only one process can listen on each.
        if !seen.insert(vote.juror.address) {
            return Err(Refusal::new(Why::BadVotes, format!("{} voted twice", vote.juror.address)));
        }
        if vote.juror.address == dead.address || !may_judge(vote.juror) {
            return Err(Refusal::new(Why::BadVotes, format!("{} is not eligible as a juror", vote.juror)));
        }
    }
    // Checked last, so that an invalid report gets its specific reason even under overload.
    if open >= BALLOTS_MAX.get() {
        return Err(Refusal::new(
            Why::Limit,
            format!("too many death ballots in progress (limit {BALLOTS_MAX})"),
        ));
    }
    Ok(dead)
}

/// Returns the rejection for a report with more votes than a jury has. The receiving seed checks this too, because the
/// forwarded report might not fit in a frame.
pub(crate) fn too_many_votes(report: &DeathReport) -> Refusal {
    let detail = format!("the report has {} votes, but a jury has at most {JURY_MAX}", report.votes.len());
    Refusal::new(Why::BadVotes, detail)
}
