//! Routes for a witness's report that a member's process has ended.
//!
//! ```text
//! witness            any seed              leader                        every seed
//!   | Report ---------> | Exit ------------> | Exit, then a proposal ------> |  verifies the statement, and probes
//!   |                   |                    | <----------------------- Vote |  does not wait for its grant
//! ```
//!
//! A report replaces only the wait for the member's lease and pause tolerance. The seeds still probe, vote and commit, so a witness cannot
//! remove a member that answers. A bequest first goes through the log, which shows whether a program holds work.

use coterie_common::base::limits::BALLOTS_MAX;
use coterie_common::wire::message::{
    Cause, ExitMessage, ExitReport, MeshMessage, SeedId, SessionMessage, Witness,
};
use coterie_common::{EventLine, MemberId};

use crate::core::ballot::Proposal;
use crate::core::effect::SessionId;
use crate::core::entry::{Applied, Body};
use crate::core::leader::Suspicion;
use crate::core::{Counter, Seed};

impl Seed {
    pub(super) fn handle_exit_message(&mut self, id: SessionId, message: ExitMessage) {
        match message {
            ExitMessage::Report(report) => {
                if self.handle_exit(&report) {
                    self.pass_exit_to_leader(*report);
                }
            }
            ExitMessage::WitnessRequest(dead) => {
                let answer = ExitMessage::Witness(self.registry.witness_of(dead));
                self.sessions.send(&mut self.cx, id, SessionMessage::Exit(answer));
            }
            ExitMessage::Witness(_) => self.cx.count(Counter::FramesOutOfPlace),
        }
    }

    /// Verifies a report from a session or from another seed, and keeps it. Returns whether it counts.
    pub(super) fn handle_exit(&mut self, report: &ExitReport) -> bool {
        let (statement, member) = (&report.statement, report.statement.member);
        // Nothing waits for a removed member, so late copies end here.
        if self.registry.member(member).is_none()
            || !self.can_hold_lease(member) && !self.has_pause_tolerance(member)
        {
            return false;
        }
        if self.registry.is_bequest(statement) {
            if self.cx.bequests.insert(report.clone(), self.cx.now + self.longest_lease()) {
                self.propose_exit(member);
            }
            return true;
        }
        if self.registry.cluster() != Some(statement.cluster)
            || self.registry.member(member).is_none_or(|it| it.life != statement.run_id)
            || !statement.is_authentic(self.registry.is_secure())
        {
            self.cx.count(Counter::ExitsRejected);
            return false;
        }
        self.record_exit(report);
        true
    }

    fn record_exit(&mut self, report: &ExitReport) {
        let (member, witness) = (report.statement.member, report.witness);
        // The report is useless after a lease. The limit keeps a false one from weakening the member's later leases.
        if self.cx.exits.insert(report.clone(), self.cx.now + self.longest_lease()) {
            self.log_exit(member, witness);
            self.remove_exited(member, witness);
        }
    }

    pub(super) fn log_exit(&mut self, member: MemberId, witness: Witness) {
        self.cx.count(Counter::ExitsProved);
        let line = EventLine::new("EXIT_PROVED").with("peer", member.address);
        self.cx.log(line.with("incarnation", member.incarnation).show("witness", witness));
    }

    /// Proposes the reported bequest of `member`, if this seed leads.
    fn propose_exit(&mut self, member: MemberId) {
        if let Some(report) = self.cx.bequests.get(member).filter(|_| self.leadership.leads()).cloned() {
            self.cx.propose(Body::Exit(Box::new(report)));
        }
    }

    /// Ends the wait for a peer whose bequest the log has accepted. A replayed entry is too old for that.
    pub(super) fn handle_exit_applied(&mut self, index: u64, report: &ExitReport, applied: &Applied) {
        if *applied == Applied::ExitProved && self.leadership.is_new_entry(index) {
            self.record_exit(report);
        }
    }

    fn pass_exit_to_leader(&mut self, report: ExitReport) {
        if let Some(leader) = self.leadership.leader().filter(|it| *it != self.leadership.me()) {
            self.cx.send_to_seed(leader, MeshMessage::Exit(Box::new(report)));
        }
    }

    /// Gives the reports to a leader that is new or has reconnected. A supervisor sends its report only once.
    pub(super) fn resend_exits(&mut self) {
        for report in self.cx.exits.reports() {
            self.remove_exited(report.statement.member, report.witness);
            self.pass_exit_to_leader(report);
        }
        for report in self.cx.bequests.reports() {
            self.propose_exit(report.statement.member);
            self.pass_exit_to_leader(report);
        }
    }

    /// Starts a new round of the ballot that removes `member`, if this seed leads. The seeds may have withheld their
    /// votes already, because the member's connections close before its exit is proved.
    fn remove_exited(&mut self, member: MemberId, witness: Witness) {
        if !self.leadership.leads() || self.registry.member(member).is_none() {
            return;
        }
        for ballot in self.leader.registrations.unproposed_replacing(member) {
            let outcome = self.leader.registrations.take_for_retry(&mut self.cx, ballot);
            self.handle_registration_outcome(outcome);
        }
        // The successor's join removes the member in the same entry.
        if witness == Witness::Successor(member.address) {
            return;
        }
        if self.leader.deaths.is_open(member) {
            self.leader.deaths.repeat_after_exit(self.cx.now, member);
        } else if self.leader.deaths.len() < BALLOTS_MAX.get() {
            self.open_death(Suspicion { dead: member, cause: Cause::ConnectionLost, report: None });
        }
    }

    /// Sends `proposal` to another seed, after the report about the member that it would remove.
    pub(super) fn send_proposal_to(&mut self, seed: SeedId, proposal: Proposal) {
        if let Some(report) = self.cx.exits.get(proposal.removes()).cloned() {
            self.cx.send_to_seed(seed, MeshMessage::Exit(Box::new(report)));
        }
        self.leadership.record_proposal(self.cx.now, &self.registry, seed);
        self.cx.send_to_seed(seed, proposal.into());
    }
}
