//! The reasons for which this seed withholds a vote that would remove a member or end its campaigns.
//!
//! | Reason | Purpose | Applies to | Meanwhile |
//! |---|---|---|---|
//! | `PauseTolerance` | A member survives a pause | A death by silence | The seed changes nothing |
//! | `LeaseGranted` | An active member keeps its place and its work | A death, a replacing join and a lapse | The seed stops renewing its grant |
//!
//! Every vote passes through `withhold_if_early` before it is signed. A withheld vote counts as an abstention, and the
//! leader repeats the ballot. A vote that waits for a grant says when that ends. A revocation has no ballot, so `revocation`
//! waits for the grant by itself. A proved exit (`exits`) ends both waits. An heir's join needs neither, because it frees no work.

use std::time::Duration;

use coterie_common::wire::message::{Subject, VoteReply};
use coterie_common::{MemberId, RejectReason};

use crate::core::voter::{DraftVote, is_tolerated};
use crate::core::{Counter, Seed};

impl Seed {
    /// Turns a yes vote against a member into an abstention while this seed has a reason to wait.
    pub(super) fn withhold_if_early(
        &mut self,
        DraftVote { mut reply, silent_for, is_on_heir }: DraftVote,
    ) -> VoteReply {
        let member = match reply.vote.subject {
            Subject::Death(dead) => dead,
            Subject::Lapse(lapse) => lapse.member,
            Subject::Admission { address, replaces, .. } => MemberId { address, incarnation: replaces },
            // A mark takes nothing from the member that its lease or its tolerance protects.
            Subject::Reachability(_) => return reply,
        };
        if reply.rejection.is_some() || self.registry.member(member).is_none() {
            return reply;
        }
        let reason = self.reason_to_wait(member, silent_for).filter(|_| !is_on_heir);
        // A vote counts even if the member is no holder, because it may become one. A member within its tolerance has no
        // vote against it yet.
        if reason != Some(RejectReason::PauseTolerance) {
            self.voter.leases.record_removal_vote(member, reply.vote.ballot);
        }
        if reason == Some(RejectReason::LeaseGranted) {
            self.cx.count(Counter::VotesWithheld);
            reply.age_ms = self.grant_end(member).since(self.cx.now).as_millis() as u64 + 1;
        }
        VoteReply { rejection: reason.map(Into::into), ..reply }
    }

    /// Returns why this seed must not vote against `member` yet. `silent_for` is that of the [`DraftVote`].
    fn reason_to_wait(&self, member: MemberId, silent_for: Option<Duration>) -> Option<RejectReason> {
        let tolerance = self.voter.pause_tolerance(&self.cx, &self.registry, member);
        if self.cx.exits.get(member).is_some() {
            None
        } else if silent_for.zip(tolerance).is_some_and(|(time, tolerance)| is_tolerated(time, tolerance)) {
            Some(RejectReason::PauseTolerance)
        } else if self.has_granted(member) {
            Some(RejectReason::LeaseGranted)
        } else {
            None
        }
    }
}
