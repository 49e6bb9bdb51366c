//! Validation of death reports.
//!
//! A report only triggers a ballot, and the seeds' own probes decide it. So the leader checks only that a member sent
//! the report, that it names another member, and that its jurors are eligible.
//!
//! The jury has no minimum size. Rapid (Suresh et al., 2018) waits for several observers, but here one peer may report,
//! because a false report costs only a few probes.

use std::collections::BTreeSet;

use coterie_common::base::limits::{BALLOTS_MAX, JURY_MAX};
use coterie_common::wire::message::DeathReport;
use coterie_common::{MemberId, RejectReason, Rejection};

use crate::core::registry::Registry;

/// Validates a report against the registry, and returns the member that it is about.
///
/// `open` is the number of open death ballots. `ended_recently` identifies removed members whose votes still count.
pub(super) fn check(
    registry: &Registry,
    report: &DeathReport,
    reporter: MemberId,
    open: usize,
    ended_recently: impl Fn(MemberId) -> bool,
) -> Result<MemberId, Rejection> {
    let dead = report.dead;
    if registry.member(reporter).is_none() {
        return Err(RejectReason::NonMember.into());
    }
    // A reporter is evidently alive. A member removes itself by leaving.
    if dead.address == reporter.address {
        return Err(RejectReason::SelfReport.into());
    }
    if registry.member(dead).is_none() {
        return Err(Rejection::new(RejectReason::NotMember, format!("{dead} is not a member")));
    }
    if report.votes.len() > JURY_MAX.get() {
        return Err(too_many_votes(report));
    }
    // A juror may be a member, a recently removed one, or one whose join is not applied here yet.
    let is_eligible = |juror: MemberId| registry.may_be_member(juror) || ended_recently(juror);
    let mut seen = BTreeSet::new();
    for vote in &report.votes {
        // Compare addresses, because only one process can listen on each.
        if !seen.insert(vote.juror.address) {
            return Err(Rejection::new(
                RejectReason::BadVotes,
                format!("{} voted twice", vote.juror.address),
            ));
        }
        if vote.juror.address == dead.address || !is_eligible(vote.juror) {
            return Err(Rejection::new(
                RejectReason::BadVotes,
                format!("{} is not eligible as a juror", vote.juror),
            ));
        }
    }
    // Checked last, so that an invalid report gets its specific reason even under overload.
    if open >= BALLOTS_MAX.get() {
        return Err(Rejection::new(
            RejectReason::Limit,
            format!("too many death ballots in progress (limit {BALLOTS_MAX})"),
        ));
    }
    Ok(dead)
}

/// Returns the rejection for a report with more votes than a jury has. The receiving seed checks this too, because the
/// forwarded report might not fit in a frame.
pub(crate) fn too_many_votes(report: &DeathReport) -> Rejection {
    let detail = format!("the report has {} votes, but a jury has at most {JURY_MAX}", report.votes.len());
    Rejection::new(RejectReason::BadVotes, detail)
}
