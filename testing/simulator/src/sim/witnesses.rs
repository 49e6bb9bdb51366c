//! The witnesses, which keep the peers' exit statements and report them after a process has ended.
//!
//! A pause, a cut and a loss of power prove nothing, so they cause no report.

use std::collections::BTreeMap;

use coterie_common::Message;
use coterie_common::wire::message::{ExitMessage, ExitReport, ExitStatement, SessionMessage, Witness};
use coterie_peer::core::Input as PeerInput;
use coterie_seed::core::entry::Body;
use coterie_seed::core::{Entry, Input as SeedInput, SessionId};

use super::Simulation;
use super::queue::SimEvent;
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::plan::exits::WitnessKind;
use crate::plan::fault::Fault;
use crate::plan::injected_bug::InjectedBug;

/// The ID of a supervisor's session. It has no connection, because the supervisor needs no answer.
const SUPERVISOR: SessionId = SessionId(u64::MAX - 2);

/// The number of statements that a state directory holds.
const PREDECESSORS_MAX: usize = 8;

/// The statements that the witnesses hold, by the index of the peer that has signed them.
#[derive(Debug, Default)]
pub(super) struct Statements {
    /// The latest statement of each running process.
    running: BTreeMap<usize, ExitStatement>,
    /// The statements of ended processes that wait for a successor, oldest first.
    predecessors: BTreeMap<usize, Vec<ExitStatement>>,
}

impl Statements {
    /// Discards the statements of a host that has lost power. A successor trusts none from before its host's boot.
    pub(super) fn forget_host(&mut self, peer: usize) {
        self.running.remove(&peer);
        self.predecessors.remove(&peer);
    }
}

impl Simulation {
    /// Gives a peer's witness a new statement after each admission, and after a recovery has renamed the cluster.
    pub(super) fn update_statement(&mut self, index: usize) {
        if !self.plan.swarm.witnesses.contains_key(&index) {
            return;
        }
        let Some(core) = &self.peers[index].core else { return };
        let (Some(cluster), Some(member)) = (core.cluster(), core.member()) else { return };
        let is_current =
            |it: &ExitStatement| (it.cluster, it.member, it.run_id) == (cluster, member, core.run_id());
        if !self.statements.running.get(&index).is_some_and(is_current) {
            let is_ordinary = self.plan.injected_bug == Some(InjectedBug::ProgramsEndWithPeer);
            let own = core.exit_statement().filter(|_| !is_ordinary);
            self.statements
                .running
                .insert(index, own.unwrap_or_else(|| ExitStatement::new(cluster, member, &core.key())));
        }
    }

    /// Lets the witness of a peer notice that the process has ended.
    pub(super) fn witness_exit(&mut self, index: usize) {
        let Some(statement) = self.statements.running.remove(&index) else { return };
        if self.plan.swarm.witnesses[&index].kind != WitnessKind::Successor {
            return self.schedule_reports(index, &statement);
        }
        let kept = self.statements.predecessors.entry(index).or_default();
        kept.push(statement);
        kept.drain(..kept.len().saturating_sub(PREDECESSORS_MAX));
    }

    /// Makes a peer that has just started report its predecessors. Reports without a delay precede its registration.
    pub(super) fn report_predecessors(&mut self, index: usize) {
        for statement in self.statements.predecessors.get(&index).cloned().unwrap_or_default() {
            self.schedule_reports(index, &statement);
        }
    }

    fn schedule_reports(&mut self, index: usize, statement: &ExitStatement) {
        for delay in self.plan.swarm.witnesses[&index].delays.clone() {
            self.after(delay, SimEvent::ExitReportDue(index, Box::new(statement.clone())));
        }
    }

    /// Reports the statement of a process that has ended.
    pub(super) fn report_exit(&mut self, index: usize, statement: ExitStatement) {
        self.observe(&Observed::ExitProved { member: statement.member, run_id: statement.run_id });
        self.send_statement(index, statement);
    }

    /// Applies the injected bug that reports a process which `fault` has only paused or cut off.
    pub(super) fn tamper_with_witnesses(&mut self, fault: &Fault) {
        if self.plan.injected_bug != Some(InjectedBug::LiveProcessReported)
            || !matches!(fault, Fault::Pause(..) | Fault::Partition(..) | Fault::Firewall(..))
        {
            return;
        }
        for host in fault.hosts() {
            if let Host::Peer(index) = host
                && let Some(statement) = self.statements.running.get(&index).cloned()
            {
                self.send_statement(index, statement);
            }
        }
    }

    fn send_statement(&mut self, index: usize, statement: ExitStatement) {
        let (peer, witness) = match self.plan.swarm.witnesses[&index].kind.clone() {
            WitnessKind::Peer(peer) => (peer, Witness::Peer(Host::Peer(peer).address())),
            WitnessKind::Successor => (index, Witness::Successor(Host::Peer(index).address())),
            WitnessKind::Supervisor { misses } => {
                let report = ExitReport::new(statement, Witness::Supervisor);
                for seed in (0..self.seeds.len()).filter(|seed| !misses.contains(seed)) {
                    self.report_as_supervisor(Host::Peer(index), seed, &report);
                }
                return;
            }
        };
        if self.has_process(Host::Peer(peer)) {
            let input = PeerInput::ExitProved(Box::new(ExitReport::new(statement, witness)));
            self.step_peer(peer, self.peers[peer].start, input);
        } else {
            self.tally.marks.hit("exit_reports_lost");
        }
    }

    /// Opens a session from `host` to a seed, sends `report` and closes the session.
    fn report_as_supervisor(&mut self, host: Host, index: usize, report: &ExitReport) {
        let seed = Host::Seed(index);
        if !self.has_process(seed) {
            return;
        }
        if self.is_powered_off(host) || !self.traffic.network.connects(host.address(), seed.address()) {
            return self.tally.marks.hit("exit_reports_lost");
        }
        let start = self.seeds[index].process.start;
        let report = SessionMessage::Exit(ExitMessage::Report(Box::new(report.clone())));
        self.send_as_client(index, SUPERVISOR, report);
        self.step_seed(index, start, SeedInput::SessionHungUp(SUPERVISOR));
    }

    // ---- marks ----

    /// Counts the reports that a seed must ignore, because the cluster is too old or the member is gone.
    pub(super) fn note_exit_report(&mut self, index: usize, input: &SeedInput) {
        let SeedInput::Session { message: Message::Session(SessionMessage::Exit(message)), .. } = input
        else {
            return;
        };
        let (ExitMessage::Report(report), Some(core)) = (message, &self.seeds[index].process.core) else {
            return;
        };
        if core.registry().member(report.statement.member).is_none() {
            self.tally.marks.hit("exit_reports_ignored_as_late");
        }
    }

    /// Counts the removals with a witness in an entry that is about to be committed.
    pub(super) fn note_proved_exits(&mut self, entry: &Entry) {
        let mark =
            if matches!(entry.body, Body::Join { .. }) { "replacements_proved" } else { "deaths_proved" };
        for (member, witness) in entry.exits() {
            if self.checker.truth().registry().member(member).is_some() {
                self.tally.marks.hit(mark);
                self.tally.marks.hit(match witness {
                    Witness::Peer(_) => "exits_proved_by_peer",
                    Witness::Successor(_) => "exits_proved_by_successor",
                    Witness::Supervisor => "exits_proved_by_supervisor",
                });
            }
        }
    }
}
