//! Starts and ends triggers, and checks that the cluster recovers from them.

use std::time::Duration;

use coterie_common::wire::message::{Cause, LinkMessage};
use coterie_common::{Instant, Message};
use coterie_peer::core::Input as PeerInput;

use super::Simulation;
use super::phases::RunPhase;
use super::queue::SimEvent;
use crate::check::observed::Observed;
use crate::check::report::Violation;
use crate::model::host::Host;
use crate::model::tcp::Purpose;
use crate::plan::fault::Fault;
use crate::plan::trigger::Trigger;

/// The time limit for recovery after a trigger's backlog has drained.
const RECOVERS_WITHIN: Duration = Duration::from_secs(10);

/// The maximum time that a trigger's backlog gets to drain.
const DRAINS_WITHIN: Duration = Duration::from_secs(20);

/// The number of unsolicited vote requests that add one unit to the budget of the `proportion` invariant. Each request
/// costs two frames.
const VOTE_REQUESTS_PER_UNIT: usize = 20;

/// The largest backlog at which a node counts as idle.
const IDLE_BACKLOG: Duration = Duration::from_millis(50);

impl Simulation {
    pub(super) fn trigger(&mut self, trigger: &Trigger) {
        self.tally.marks.hit(trigger.name());
        self.load.start_trigger(trigger);
        let peers = self.peers.len();
        match trigger {
            Trigger::StealCpu(..) | Trigger::SlowDisks(..) => {}
            Trigger::PauseAll(time) => {
                let seeds = (0..self.seeds.len()).map(Host::Seed);
                for host in seeds.chain((0..peers).map(Host::Peer)).collect::<Vec<_>>() {
                    self.apply_fault(&Fault::Pause(host, *time));
                }
            }
            Trigger::Flood(messages) => {
                for message in 0..*messages {
                    for index in 0..peers {
                        let at = Duration::from_millis(u64::from(message));
                        let start = self.peers[index].start;
                        let broadcast = PeerInput::Broadcast(self.broadcasts.next_content("flood"));
                        if self.peers[index].core.as_ref().is_some_and(|core| core.incarnation().is_some()) {
                            self.after(at, SimEvent::Peer(index, start, broadcast));
                        }
                    }
                }
            }
            Trigger::VoteRequests(requesters) => {
                requesters.iter().for_each(|index| self.flood_vote_requests(*index));
            }
            Trigger::MassDeath(dead) => dead.iter().for_each(|index| self.end_process(Host::Peer(*index))),
            Trigger::MassJoin => (0..peers).for_each(|index| self.start_peer(index)),
            Trigger::IsolateSeeds(_) => {
                let seeds = (0..self.seeds.len()).map(Host::Seed).collect();
                self.apply_fault(&Fault::Partition(seeds, (0..peers).map(Host::Peer).collect()));
            }
        }
        self.after(trigger.duration(), SimEvent::TriggerEnds(trigger.clone()));
    }

    /// Makes a peer send each neighbour a vote request about every other member.
    fn flood_vote_requests(&mut self, index: usize) {
        let host = Host::Peer(index);
        let Some(view) = self.peers[index].core.as_ref().map(|core| core.view().clone()) else { return };
        let cluster = self.checker.truth().registry().cluster();
        let is_link = |id: &u64| {
            self.traffic.connections.get(*id).is_some_and(|it| matches!(it.purpose, Purpose::Link))
        };
        let links: Vec<u64> = self.traffic.connections.of(host).into_iter().filter(is_link).collect();
        let requests = links.len() * view.members().len();
        self.observe(&Observed::HostsAffected { hosts: requests / VOTE_REQUESTS_PER_UNIT });
        for id in links {
            for suspect in view.members().map(|member| member.id).filter(|id| id.address != host.address()) {
                let cause = Cause::PingsMissed;
                let requester = host.address();
                let request = LinkMessage::SuspectRequest { suspect, cause, requester, cluster };
                self.send_message(id, host, Message::Link(request));
            }
        }
    }

    pub(super) fn end_trigger(&mut self, trigger: &Trigger) {
        self.load.end_slowdown(trigger);
        if matches!(trigger, Trigger::IsolateSeeds(_)) {
            self.heal_network();
        }
        // Wait first, because the trigger's last messages are still in flight.
        self.after(IDLE_BACKLOG, SimEvent::DrainCheck { deadline: self.now + DRAINS_WITHIN });
    }

    /// Waits until the trigger's backlog has drained, and then starts the recovery period. Any backlog that remains at
    /// `deadline` is attributed to suspicions, not to the trigger.
    pub(super) fn poll_drained(&mut self, deadline: Instant) {
        let nodes = (0..self.peers.len()).map(Host::Peer).chain((0..self.seeds.len()).map(Host::Seed));
        let waits = nodes.map(|host| self.backlog(host)).max().unwrap_or_default();
        if (self.traffic.has_unread() || waits > IDLE_BACKLOG) && self.now < deadline {
            return self.after(IDLE_BACKLOG, SimEvent::DrainCheck { deadline });
        }
        self.load.clear_trigger();
        (0..self.peers.len()).for_each(|index| self.update_reached(index));
        self.update_calm();
        self.after(RECOVERS_WITHIN, SimEvent::RecoveryDue);
    }

    /// Records a violation if the cluster has not recovered from the last trigger.
    pub(super) fn check_recovered(&mut self) {
        // After fault injection the convergence check takes over, and the final broadcasts may be in flight.
        if self.load.has_trigger() || !matches!(self.phase, RunPhase::Chaos) {
            return;
        }
        if let Some((invariant, message)) = self.find_unconverged() {
            let message =
                format!("not recovered {RECOVERS_WITHIN:?} after the trigger ended: {invariant}: {message}");
            self.checker.record_violation(Violation { invariant: "calm", at: self.now, message });
        }
    }
}
