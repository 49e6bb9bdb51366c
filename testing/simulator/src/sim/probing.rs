//! A model of the shells' probes. A probe opens several connections, and the first answer decides.

use std::time::Duration;

use coterie_common::{Effort, Finding, HostEvidence, MemberId, ProbeOrder, Timeouts};
use coterie_peer::core::{Input as PeerInput, Peer};
use coterie_seed::core::Input as SeedInput;

use super::Simulation;
use super::queue::{Probe, SimEvent};
use crate::check::observed::Observed;
use crate::model::host::{Host, ProcessId};
use crate::model::middlebox::{Interception, Proxy};
use crate::plan::injected_bug::InjectedBug;

/// The interval at which a probe checks whether a paused process has resumed.
const PAUSE_POLL_EVERY: Duration = Duration::from_millis(10);

/// The longest delay of an answer that is treated as zero.
const NEGLIGIBLE_DELAY: Duration = Duration::from_micros(500);

impl Simulation {
    pub(super) fn start_probe(&mut self, from: ProcessId, target: Option<MemberId>, order: ProbeOrder) {
        let gives_up = self.plan.injected_bug == Some(InjectedBug::ProbeTimeoutTooShort)
            && matches!(from.0, Host::Seed(_));
        let effective = if gives_up { ProbeOrder { effort: Effort::FirstOnly, ..order } } else { order };
        let (connect_time, answers, connections) = self.traffic.network.probe(
            from.0.address(),
            &effective,
            self.plan.swarm.is_secure,
            &mut self.rng,
        );
        let connections = connections.max(self.unanswered_connections(from.0, &effective));
        self.observe(&Observed::Probing { by: from.0, connections });
        self.observe(&Observed::ProbeOrdered { by: from.0, target: order.address, timeout: order.timeout });
        self.tally.marks.add("connections_of_probes", connections as u64);
        self.mark_sites(from.0, order);
        let connect_time = connect_time.filter(|_| self.accepts(from.0, order));
        let timeout = if gives_up {
            order.timeout / 100
        } else if let Some(time) = connect_time {
            order.timeout_at(time)
        } else {
            order.connect_timeout
        };
        let until = self.now + timeout;
        let probe = Probe { from, target, order, until, connect_time };
        let event = if answers < timeout {
            SimEvent::ProbeArrives(probe)
        } else {
            SimEvent::ProbeEnds(probe, Finding::Silent)
        };
        self.schedule((self.now + answers).min(until), event);
    }

    /// Counts a seed's probe of a member behind a site's link, if the probe follows a break. Its connect timeout is then short.
    fn mark_sites(&mut self, from: Host, order: ProbeOrder) {
        if !matches!(from, Host::Seed(_)) || order.connect_timeout == order.timeout {
            return;
        }
        let sites = &self.traffic.network.sites;
        if Timeouts::default().is_distant(sites.round_trip_max(from.address(), order.address)) {
            self.tally.marks.hit("probes_of_distant_sites");
        }
        if !sites.jitter(from.address(), order.address).is_zero() {
            self.tally.marks.hit("probes_of_jittery_sites");
        }
    }

    /// Returns the number of connections that a probe of a silent target attempts, or 0 if the target responds. If no
    /// connection opens, the probe tries all. If a paused process's kernel accepts them, it stops at its limit.
    fn unanswered_connections(&self, from: Host, order: &ProbeOrder) -> usize {
        let is_powered_off = Host::at(order.address).is_some_and(|host| self.is_powered_off(host));
        let opens_at = order.connect_schedule().len();
        match self.interception(from, order.address) {
            Some(Interception::Proxied(Proxy::Closes)) => return opens_at,
            Some(Interception::Proxied(Proxy::StaysSilent)) => return opens_at.min(order.open_at_once()),
            Some(Interception::Refused | Interception::Impostor(_)) => return 0,
            None => {}
        }
        if is_powered_off || !self.traffic.network.connects(from.address(), order.address) {
            opens_at
        } else if self.is_target_paused(*order) {
            opens_at.min(order.open_at_once())
        } else {
            0
        }
    }

    /// Returns whether the target's kernel or a middlebox would accept a connection now.
    fn accepts(&self, from: Host, order: ProbeOrder) -> bool {
        if let Some(interception) = self.interception(from, order.address) {
            return interception != Interception::Refused;
        }
        let host = Host::at(order.address).filter(|host| !self.is_powered_off(*host));
        host.is_some_and(|host| {
            self.has_process(host) && self.traffic.network.connects(from.address(), order.address)
        })
    }

    pub(super) fn handle_probe_arrival(&mut self, probe: Probe) {
        let Probe { from, order, until, .. } = probe;
        let finding = self.finding(from.0, order);
        // A ping to a paused process waits in its socket, and the process answers when it resumes.
        let again = self.now + PAUSE_POLL_EVERY;
        if finding == Finding::Silent && self.is_target_paused(order) && again < until {
            return self.schedule(again, SimEvent::ProbeArrives(probe));
        }
        // A busy process answers after its backlog, if it still runs then.
        let waits = if finding.is_dead() == Some(false) { self.answers_after(order) } else { Duration::ZERO };
        if waits > NEGLIGIBLE_DELAY && self.now + waits < until {
            let at = self.now + waits;
            return self.schedule(at, SimEvent::ProbeAnswered(probe));
        }
        if self.now + waits >= until {
            if waits >= order.timeout && order.effort == Effort::Whole {
                self.record_too_busy(from.0, order);
            }
            let finding = Finding::Silent;
            return self.schedule(until, SimEvent::ProbeEnds(probe, finding));
        }
        self.end_probe(probe);
    }

    /// Schedules the end of a probe with the target's current state as its finding.
    pub(super) fn end_probe(&mut self, probe: Probe) {
        let Probe { from, order, until, .. } = probe;
        let finding = self.finding(from.0, order);
        let at = if finding == Finding::Silent { until } else { self.now };
        self.schedule(at, SimEvent::ProbeEnds(probe, finding));
    }

    /// Records that a seed could not reach a peer, because the peer's backlog exceeds the whole probe timeout.
    fn record_too_busy(&mut self, from: Host, order: ProbeOrder) {
        let (Host::Seed(seed), Some(Host::Peer(index))) = (from, Host::at(order.address)) else { return };
        self.tally.marks.hit("probes_of_the_busy");
        let id = self.seeds[seed].id;
        self.checker.truth_mut().set_unreachable(id, order.address);
        self.update_reached(index);
    }

    fn answers_after(&self, order: ProbeOrder) -> Duration {
        match Host::at(order.address) {
            Some(host @ Host::Peer(index)) if index < self.peers.len() => self.backlog(host),
            _ => Duration::ZERO,
        }
    }

    fn is_target_paused(&self, order: ProbeOrder) -> bool {
        match Host::at(order.address) {
            Some(Host::Peer(index)) => self.peers.get(index).is_some_and(|process| process.is_paused),
            Some(Host::Seed(_)) | None => false,
        }
    }

    /// Returns the finding of a probe that arrives now.
    fn finding(&self, from: Host, order: ProbeOrder) -> Finding {
        let Some(host) = Host::at(order.address) else { return Finding::Refused };
        match self.interception(from, order.address) {
            Some(Interception::Refused) => return Finding::Refused,
            // A probe treats a connection that closes without an answer as silence.
            Some(Interception::Proxied(_)) => return Finding::Silent,
            Some(Interception::Impostor(run_id)) if run_id == order.run_id => return Finding::Alive,
            Some(Interception::Impostor(run_id)) => return Finding::OtherLife(run_id),
            None => {}
        }
        if !self.traffic.network.connects(from.address(), order.address) || self.is_powered_off(host) {
            return Finding::Silent;
        }
        let Host::Peer(index) = host else { return Finding::Refused };
        let Some(process) = self.peers.get(index) else { return Finding::Refused };
        match process.core.as_ref().map(Peer::run_id) {
            None => Finding::Refused,
            Some(_) if process.is_paused => Finding::Silent,
            Some(run_id) if run_id == order.run_id => Finding::Alive,
            Some(run_id) => Finding::OtherLife(run_id),
        }
    }

    pub(super) fn handle_probe_end(&mut self, probe: Probe, finding: Finding) {
        let Probe { from: (from, start), target, order, connect_time, .. } = probe;
        let host = HostEvidence::Unknown;
        match (from, target) {
            (Host::Peer(index), Some(target)) => {
                self.step_peer(index, start, PeerInput::Probed { target, finding, host, connect_time });
            }
            (Host::Seed(index), _) => {
                let target = order.target();
                let seed = self.seeds[index].id;
                self.observe(&Observed::Probed { seed, target, finding });
                self.step_seed(index, start, SeedInput::Probed { target, finding, host, connect_time });
            }
            (Host::Peer(_), None) => unreachable!("peers probe members"),
        }
    }
}
