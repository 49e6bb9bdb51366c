//! Sends the reports of the exits that this peer has witnessed.

use coterie_common::Message;
use coterie_common::wire::message::{ExitMessage, ExitReport, SessionMessage};

use crate::core::Peer;

impl Peer {
    pub(super) fn handle_exit_proved(&mut self, report: ExitReport) {
        let member = report.statement.member;
        if !self.exits.insert(self.cx.now, report) {
            self.cx.warn(format!(
                "too many exits wait for the seeds, so the successors of {member} wait for its lease"
            ));
        }
    }

    /// Sends the reports that are due. It needs no membership, because a successor's join waits for its report.
    pub(super) fn poll_exits(&mut self) {
        if self.exits.is_empty() {
            return;
        }
        let seeds: Vec<_> = self.seeds.open().filter(|seed| self.seeds.is_usable(*seed)).collect();
        let (cluster, view) = (self.membership.cluster(), self.membership.view());
        for (seed, report) in self.exits.poll(self.cx.now, &seeds, cluster, view) {
            let message = SessionMessage::Exit(ExitMessage::Report(Box::new(report)));
            self.seeds.send(&mut self.cx, seed, Message::Session(message));
        }
    }
}
