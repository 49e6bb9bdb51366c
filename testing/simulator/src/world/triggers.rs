//! Starts and ends triggers, and checks that the cluster recovers from them.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use coterie_common::message::{Cause, LinkMessage};
use coterie_common::{Instant, Message};
use coterie_peer::core::Input as PeerInput;

use super::ending::RunPhase;
use super::{Happening, World};
use crate::check::observed::Observed;
use crate::check::report::Violation;
use crate::model::host::Host;
use crate::model::machine::{Machines, Prices};
use crate::model::tcp::Use;
use crate::plan::fault::Fault;
use crate::plan::trigger::Trigger;

/// The time limit for recovery after a trigger's backlog has drained.
const CALM_WITHIN: Duration = Duration::from_secs(10);

/// The maximum time that a trigger's backlog gets to drain.
const SPENT_WITHIN: Duration = Duration::from_secs(20);

/// The number of unsolicited vote requests that add one unit to the budget of the `proportion` invariant. Each request
/// costs two frames.
const QUESTIONS_OF_A_REASON: usize = 20;

/// The largest backlog at which a node counts as idle.
const AT_REST: Duration = Duration::from_millis(50);

/// The state of CPU contention and of the active trigger.
#[derive(Debug)]
pub(super) struct Load {
    /// The CPU schedulers, if the run models CPU contention.
    pub(super) machines: Option<Machines>,
    on: Option<Trigger>,
    /// Each node's connections with unread packets, in reading order.
    pub(super) unread: BTreeMap<Host, VecDeque<u64>>,
    /// The factor by which disks are slowed down, if they are.
    pub(super) disks_slowed: Option<u32>,
}

impl Load {
    pub(super) fn new(prices: Option<&Prices>) -> Self {
        Load { machines: prices.map(Machines::new), on: None, unread: BTreeMap::new(), disks_slowed: None }
    }

    pub(super) fn is_on(&self) -> bool {
        self.on.is_some()
    }

    /// Returns whether the active trigger can make a node too busy to answer.
    pub(super) fn starves(&self) -> bool {
        matches!(self.on, Some(Trigger::Steal(..) | Trigger::Flood(_) | Trigger::MassJoin))
    }
}

impl World {
    pub(super) fn trigger(&mut self, trigger: &Trigger) {
        self.tally.marks.hit(trigger.name());
        self.load.on = Some(trigger.clone());
        let peers = self.peers.len();
        match trigger {
            Trigger::Steal(times, _) => {
                if let Some(machines) = &mut self.load.machines {
                    machines.slow_down(*times);
                }
            }
            Trigger::StopAll(time) => {
                let seeds = (0..self.seeds.len()).map(Host::Seed);
                for host in seeds.chain((0..peers).map(Host::Peer)).collect::<Vec<_>>() {
                    self.fault(&Fault::Pause(host, *time));
                }
            }
            Trigger::Flood(messages) => {
                for message in 0..*messages {
                    for index in 0..peers {
                        let at = Duration::from_millis(u64::from(message));
                        let start = self.peers[index].start;
                        self.words.said += 1;
                        let words = PeerInput::Broadcast(format!("flood {}", self.words.said).into());
                        if self.peers[index].core.as_ref().is_some_and(|core| core.incarnation().is_some()) {
                            self.after(at, Happening::Peer(index, start, words));
                        }
                    }
                }
            }
            Trigger::Questions(askers) => askers.iter().for_each(|index| self.ask_about_everybody(*index)),
            Trigger::MassDeath(dead) => dead.iter().for_each(|index| self.end_process(Host::Peer(*index))),
            Trigger::MassJoin => (0..peers).for_each(|index| self.start_peer(index)),
            Trigger::SlowDisks(times, _) => self.load.disks_slowed = Some(*times),
            Trigger::UplinkGone(_) => {
                let seeds = (0..self.seeds.len()).map(Host::Seed).collect();
                self.fault(&Fault::Partition(seeds, (0..peers).map(Host::Peer).collect()));
            }
        }
        self.after(trigger.lasts(), Happening::TriggerEnds(trigger.clone()));
    }

    /// Makes a peer send each neighbour a vote request about every other member.
    fn ask_about_everybody(&mut self, index: usize) {
        let host = Host::Peer(index);
        let Some(view) = self.peers[index].core.as_ref().map(|core| core.view().clone()) else { return };
        let cluster = self.checker.truth().registry().cluster();
        let is_link =
            |id: &u64| self.traffic.connections.get(*id).is_some_and(|it| matches!(it.purpose, Use::Link));
        let links: Vec<u64> = self.traffic.connections.of(host).into_iter().filter(is_link).collect();
        let questions = links.len() * view.members().len();
        self.observe(&Observed::Hit { hosts: questions / QUESTIONS_OF_A_REASON });
        for id in links {
            for suspect in view.members().map(|member| member.id).filter(|id| id.address != host.address()) {
                let cause = Cause::PingsMissed;
                let requester = host.address();
                let question = LinkMessage::SuspectRequest { suspect, cause, requester, cluster };
                self.send_message(id, host, Message::Link(question));
            }
        }
    }

    pub(super) fn end_trigger(&mut self, trigger: &Trigger) {
        match trigger {
            Trigger::Steal(..) => {
                if let Some(machines) = &mut self.load.machines {
                    machines.slow_down(1);
                }
            }
            Trigger::SlowDisks(..) => self.load.disks_slowed = None,
            Trigger::UplinkGone(_) => self.heal_network(),
            // These end by themselves.
            Trigger::StopAll(_)
            | Trigger::Flood(_)
            | Trigger::Questions(_)
            | Trigger::MassDeath(_)
            | Trigger::MassJoin => {}
        }
        // Wait first, because the trigger's last messages are still in flight.
        self.after(AT_REST, Happening::TriggerSpent { at_last: self.now + SPENT_WITHIN });
    }

    /// Waits until the trigger's backlog has drained, and then starts the recovery period. Any backlog that remains at
    /// `deadline` is attributed to suspicions, not to the trigger.
    pub(super) fn spend_trigger(&mut self, at_last: Instant) {
        let nodes = (0..self.peers.len()).map(Host::Peer).chain((0..self.seeds.len()).map(Host::Seed));
        let waits = nodes.map(|host| self.backlog(host)).max().unwrap_or_default();
        let is_unread = self.load.unread.values().any(|connections| !connections.is_empty());
        if (is_unread || waits > AT_REST) && self.now < at_last {
            return self.after(AT_REST, Happening::TriggerSpent { at_last });
        }
        self.load.on = None;
        (0..self.peers.len()).for_each(|index| self.update_reached(index));
        self.update_calm();
        self.after(CALM_WITHIN, Happening::CalmDue);
    }

    /// Records a violation if the cluster has not recovered from the last trigger.
    pub(super) fn demand_calm(&mut self) {
        // After fault injection the convergence check takes over, and the final broadcasts may be in flight.
        if self.load.is_on() || !matches!(self.phase, RunPhase::Chaos) {
            return;
        }
        if let Some((demand, what)) = self.unsettled() {
            let what = format!("not recovered {CALM_WITHIN:?} after the trigger ended: {demand}: {what}");
            self.checker.object(Violation { invariant: "calm", at: self.now, what });
        }
    }
}
