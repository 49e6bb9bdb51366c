//! Applies faults, and keeps the ground truth about reachability up to date.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use coterie_common::wire::message::Revoked;
use coterie_common::wire::message::SeedId;
use coterie_peer::core::{Input as PeerInput, Peer};
use coterie_seed::core::Input as SeedInput;

use super::Simulation;
use super::queue::SimEvent;
use super::teams::LARGE_TAG_BYTES;
use crate::check::observed::Observed;
use crate::model::host::Host;
use crate::model::tcp::Packet;
use crate::plan::fault::Fault;
use crate::plan::injected_bug::InjectedBug;
use crate::plan::trigger::Trigger;

impl Simulation {
    pub(super) fn apply_fault(&mut self, fault: &Fault) {
        self.sink.write_line(format_args!("{:>12.3} -- {fault:?}", self.now.as_nanos() as f64 / 1e6));
        self.observe_fault(fault);
        match fault {
            Fault::Kill(host) => self.end_process(*host),
            Fault::PowerOff(host) => self.power_off(*host),
            Fault::Start(Host::Peer(index)) => self.start_peer(*index),
            Fault::Start(Host::Seed(index)) => self.start_seed(*index),
            Fault::Pause(host, time) => self.pause(*host, *time),
            Fault::Leave(index) if self.plan.injected_bug == Some(InjectedBug::LeaveNotAnnounced) => {
                let member = self.peers[*index].core.as_ref().and_then(Peer::incarnation);
                self.observe_departure(*index, member);
                self.end_process(Host::Peer(*index));
            }
            Fault::Leave(index) => {
                let start = self.peers[*index].start;
                self.step_peer(*index, start, PeerInput::Stop);
            }
            Fault::Slow(host, by) => self.traffic.network.slow(host.address(), *by),
            Fault::Site(hosts, link) => {
                self.traffic.network.sites.set(hosts.iter().map(|host| host.address()).collect(), *link);
                self.observe(&Observed::SiteAdded { hosts, round_trip: link.round_trip + link.jitter });
            }
            Fault::ResetConnections(host) => self.reset_connections(*host),
            Fault::LargeBroadcast(peer, bytes) => {
                let content = self.broadcasts.next_content(&"x".repeat(*bytes));
                self.step_peer(*peer, self.peers[*peer].start, PeerInput::Broadcast(content));
            }
            Fault::Cut(from, to) => self.traffic.network.cut(from.address(), to.address()),
            Fault::Partition(some, others) => self.partition(some, others),
            Fault::DropInbound(host) => self.traffic.network.drop_inbound(host.address()),
            Fault::RestoreInbound(host) => {
                self.traffic.network.restore_inbound(self.now, host.address());
                self.release_stalled();
            }
            Fault::DropOutbound(host) => self.traffic.network.drop_outbound(host.address()),
            Fault::CutOutgoing(peer, targets) => self.cut_outgoing(*peer, targets),
            Fault::PacketLoss(percent) => self.traffic.network.set_loss(f64::from(*percent) / 100.0),
            Fault::PacketLossAt(host, percent) => {
                self.traffic.network.set_loss_at(host.address(), f64::from(*percent) / 100.0);
            }
            Fault::Firewall(peer, rule, sources) => {
                for source in sources {
                    self.traffic.network.add_firewall(source.address(), Host::Peer(*peer).address(), *rule);
                }
            }
            Fault::Proxy(host, proxy) => self.traffic.network.set_proxy(host.address(), *proxy),
            Fault::Impostor(peer) => self.start_impostor(*peer),
            Fault::Heal => self.heal_network(),
            Fault::BackUpSeeds => self.back_up_seeds(),
            Fault::RestoreSeeds(downtime) => self.restore_seeds(*downtime),
            Fault::ForceNewCluster => self.recover_without_loss(),
            Fault::RecoverFrom(index) => self.begin_recovery(*index),
            Fault::SetLease(lease) => self.set_lease(*lease),
            Fault::Advertise(peer, state) => self.advertise(*peer, *state),
            Fault::Campaign(peer, election) => self.add_candidate(*peer, *election),
            Fault::Resign(peer, election) => self.resign(*peer, *election),
            Fault::JoinGroup(peer, worker) => self.add_worker(*peer, *worker),
            Fault::WithdrawFromGroup(peer, group) => self.withdraw(*peer, *group),
            Fault::DropShard(peer) => self.drop_shard(*peer),
            Fault::FailWork(peer, mask, time) => self.fail_work(*peer, *mask, *time),
            Fault::FailWorkers(peer, time) => self.fail_workers(*peer, *time),
            Fault::TakeSharedName(peer) => self.set_tag(*peer, "name", "worker".to_owned()),
            Fault::RepeatReleases(peer) => self.repeat_releases(*peer),
            Fault::RequestLease(peer) => self.request_lease(*peer),
            Fault::ExpireShardLease(peer) => self.expire_shard_lease(*peer),
            Fault::WatchGroup(peer, group) => self.watch_group(*peer, *group),
            Fault::UnwatchGroup(peer, group) => self.unwatch_group(*peer, *group),
            Fault::Revoke(peer) => self.revoke(*peer, Revoked::Member),
            Fault::RevokeKeepingToken(peer) => self.revoke(*peer, Revoked::MemberOnly),
            Fault::RenewToken { is_reusable } => self.renew_token(*is_reusable),
            Fault::KillAllSeeds => {
                (0..self.seeds.len()).for_each(|index| self.end_process(Host::Seed(index)));
            }
            Fault::Wipe(index) => self.wipe(*index),
            Fault::CopyDirectory(index, restored_after) => self.copy_directory(*index, *restored_after),
            Fault::RestoreDirectory(index) => self.restore_directory(*index),
            Fault::UseForeignDirectory(index, time) => self.use_foreign_directory(*index, *time),
            Fault::UseOwnDirectory(index) => self.use_own_directory(*index),
            Fault::AddSeed(index) => self.add_seed(*index),
            Fault::RemoveSeed(index) => self.remove_seed(*index),
            Fault::ReplaceSeed(index) => self.replace_seed(*index),
            Fault::Install(host, max_version) => self.install(*host, *max_version),
            Fault::Upgrade(index, target) => self.request_upgrade(*index, *target),
            Fault::DeposeLeader => {
                let leading = self
                    .seeds
                    .iter()
                    .position(|seed| seed.process.is_running() && seed.replica.is_leader(seed.id));
                self.elect(leading);
            }
            Fault::FailElection(voters) => self.fail_election(voters),
            Fault::Broadcast(index) => drop(self.broadcast(*index)),
            Fault::SetTags(peer) => self.set_tag(*peer, "turn", self.now.as_nanos().to_string()),
            Fault::SetForbiddenTags(peer) => self.set_tag(*peer, "name", "db".to_owned()),
            Fault::SetLargeTags(peer) => self.set_tag(*peer, "turn", "x".repeat(LARGE_TAG_BYTES)),
            Fault::Trigger(trigger) => self.trigger(trigger),
        }
        self.tamper_with_witnesses(fault);
        if !fault.is_use_of_shard_group()
            && !matches!(
                fault,
                Fault::Start(_)
                    | Fault::Broadcast(_)
                    | Fault::SetTags(_)
                    | Fault::SetForbiddenTags(_)
                    | Fault::SetLargeTags(_)
                    | Fault::Advertise(..)
                    | Fault::Campaign(..)
                    | Fault::Resign(..)
                    | Fault::DeposeLeader
                    | Fault::PacketLoss(_)
            )
        {
            self.arm_keepalive();
        }
        (0..self.peers.len()).for_each(|index| self.update_reached(index));
        self.update_calm();
    }

    /// Cuts all paths between the two groups, in both directions.
    fn partition(&mut self, some: &[Host], others: &[Host]) {
        for (a, b) in some.iter().flat_map(|a| others.iter().map(move |b| (a.address(), b.address()))) {
            self.traffic.network.cut(a, b);
            self.traffic.network.cut(b, a);
        }
    }

    fn reset_connections(&mut self, host: Host) {
        for id in self.traffic.connections.of(host) {
            for side in 0..2 {
                self.after(Duration::ZERO, SimEvent::Packet { connection: id, side, packet: Packet::End });
            }
        }
    }

    fn cut_outgoing(&mut self, peer: usize, targets: &[Host]) {
        self.mark_if_leader(peer, "leaders_cut_outgoing");
        let peer = Host::Peer(peer).address();
        targets.iter().for_each(|target| self.traffic.network.cut_outgoing(peer, target.address()));
        self.observe(&Observed::OutgoingCut { peer });
        self.tamper_with_leaderships(InjectedBug::LapsesIgnoreLeases);
    }

    /// Reports the extent of a fault to the invariants.
    fn observe_fault(&mut self, fault: &Fault) {
        match fault {
            Fault::Partition(some, others) => {
                let fewer = some.len().min(others.len());
                let more = some.len().max(others.len());
                let links = fewer * more.min(self.plan.swarm.max_neighbours);
                self.observe(&Observed::LinksCut { links });
            }
            Fault::Cut(..) => self.observe(&Observed::LinksCut { links: 1 }),
            Fault::Firewall(_, _, others) | Fault::CutOutgoing(_, others) => {
                self.observe(&Observed::LinksCut { links: others.len().min(self.plan.swarm.max_neighbours) });
            }
            other => self.observe(&Observed::HostsAffected { hosts: self.affected_hosts(other) }),
        }
    }

    /// Returns the number of hosts that a fault affects.
    fn affected_hosts(&self, fault: &Fault) -> usize {
        match fault {
            Fault::KillAllSeeds | Fault::DeposeLeader => self.seeds.len(),
            Fault::PacketLoss(_)
            | Fault::RestoreSeeds(_)
            | Fault::ForceNewCluster
            | Fault::RecoverFrom(_) => self.peers.len(),
            Fault::Trigger(Trigger::MassDeath(peers)) => peers.len(),
            Fault::Trigger(_) => self.peers.len() + self.seeds.len(),
            Fault::Heal | Fault::Broadcast(_) | Fault::SetTags(_) | Fault::Upgrade(..) => 0,
            Fault::Campaign(..) | Fault::Resign(..) | Fault::Advertise(..) => 0,
            Fault::SetForbiddenTags(_) | Fault::SetLargeTags(_) => 0,
            other if other.is_use_of_shard_group() => 0,
            other => other.hosts().len(),
        }
    }

    /// Ends a process. Its kernel closes its connections.
    pub(super) fn end_process(&mut self, host: Host) {
        if !self.has_process(host) {
            return;
        }
        for id in self.traffic.connections.of(host) {
            let own = self
                .traffic
                .connections
                .get(id)
                .is_some_and(|c| c.ends[c.side(host)].start == self.start_of(host));
            if own {
                self.send(id, host, Packet::End);
            }
        }
        self.forget_process(host);
        if let Host::Peer(index) = host {
            self.witness_exit(index);
        }
    }

    /// Powers a host off. Its connections end without notice.
    fn power_off(&mut self, host: Host) {
        if !self.has_process(host) {
            return;
        }
        self.tally.marks.hit("hosts_dark");
        self.forget_process(host);
        match host {
            Host::Peer(index) => {
                self.peers[index].is_powered_off = true;
                self.statements.forget_host(index);
                self.power_programs_off(index);
            }
            Host::Seed(index) => self.seeds[index].process.is_powered_off = true,
        }
    }

    fn forget_process(&mut self, host: Host) {
        match host {
            Host::Peer(index) => {
                self.orphan_programs(index);
                if let Some(core) = self.peers[index].core.take() {
                    let saved = self.view_savers.remove(&index).then(|| core.view_to_save()).flatten();
                    self.saved_views.extend(saved.map(|saved| (index, saved)));
                    self.tally.marks.add_counters(core.counters());
                }
                self.traffic.forget_dialled(host);
                self.end_campaigns(index);
                self.end_candidacies(index);
                self.update_reached(index);
            }
            Host::Seed(index) => {
                if let Some(core) = self.seeds[index].process.core.take() {
                    self.tally.marks.add_counters(core.counters());
                }
                self.seeds[index].replica.crash();
                self.seeds[index].participates = false;
                self.traffic.forget_dialled(host);
            }
        }
    }

    fn pause(&mut self, host: Host, time: Duration) {
        match host {
            Host::Peer(index) => {
                self.peers[index].is_paused = true;
                self.mark_if_leader(index, "leaders_paused");
            }
            Host::Seed(index) => self.seeds[index].process.is_paused = true,
        }
        self.after(time, SimEvent::Resume(host));
    }

    pub(super) fn resume(&mut self, host: Host) {
        match host {
            Host::Peer(index) => {
                let process = &mut self.peers[index];
                if !std::mem::replace(&mut process.is_paused, false) {
                    return;
                }
                process.enqueue_held();
                let start = process.start;
                self.process_pending(host);
                self.step_peer(index, start, PeerInput::Wake);
                self.update_reached(index);
            }
            Host::Seed(index) => {
                let process = &mut self.seeds[index].process;
                if !std::mem::replace(&mut process.is_paused, false) {
                    return;
                }
                process.enqueue_held();
                let start = process.start;
                self.process_pending(host);
                self.step_seed(index, start, SeedInput::Wake);
                // The disk kept writing during the pause, so apply what was committed meanwhile.
                self.deliver_committed(index);
                (0..self.peers.len()).for_each(|peer| self.update_reached(peer));
            }
        }
        self.update_calm();
    }

    pub(super) fn heal_network(&mut self) {
        self.observe(&Observed::Healed);
        self.traffic.network.heal(self.now);
        self.release_stalled();
    }

    /// Heals the network except for the cuts of outgoing connections.
    pub(super) fn heal_all_but_outgoing(&mut self) {
        let cuts = self.traffic.network.outgoing_cuts().clone();
        self.observe(&Observed::Healed);
        self.traffic.network.heal(self.now);
        for (peer, target) in cuts {
            self.traffic.network.cut_outgoing(peer, target);
            self.observe(&Observed::OutgoingCut { peer });
            self.observe(&Observed::LinksCut { links: 1 });
        }
        self.release_stalled();
        self.arm_keepalive();
    }

    /// Makes a peer send a broadcast if it is a member, and returns the content.
    pub(super) fn broadcast(&mut self, index: usize) -> Option<Bytes> {
        self.peers[index].core.as_ref()?.incarnation()?;
        let start = self.peers[index].start;
        let content = if self.plan.swarm.has_heavy_gossip {
            self.broadcasts.next_mixed_content()
        } else {
            self.broadcasts.next_content("message")
        };
        self.step_peer(index, start, PeerInput::Broadcast(content.clone()));
        Some(content)
    }

    // ---- ground truth ----

    /// Records which seeds can reliably reach a peer, and whether anything keeps the peer from getting a lease.
    pub(super) fn update_reached(&mut self, index: usize) {
        let process = &self.peers[index];
        let run_id = process.core.as_ref().filter(|_| process.is_running() && !self.load.can_starve());
        let run_id = run_id.map(Peer::run_id);
        let is_lossy = self.traffic.network.loss_at(process.address) > 0.2;
        let reaches = |seed: &Host| {
            !is_lossy
                && self.traffic.network.connects(seed.address(), process.address)
                && self.interception(*seed, process.address).is_none()
        };
        let seeds = self.seeds.iter().enumerate().filter(|(seed, _)| reaches(&Host::Seed(*seed)));
        let seeds: BTreeSet<SeedId> = seeds.map(|(_, seed)| seed.id).collect();
        let address = process.address;
        let network = &self.traffic.network;
        let is_connected = |seed: Host| reaches(&seed) && network.connects(address, seed.address());
        let is_unhindered = network.loss_at(address) == 0.0
            && !self.operator.has_revoked(index)
            && (0..self.seeds.len()).map(Host::Seed).all(is_connected);
        let truth = self.checker.truth_mut();
        truth.set_reachable(self.now, address, run_id.map(|run_id| (run_id, seeds)));
        truth.set_unhindered(self.now, address, run_id.filter(|_| is_unhindered));
    }

    pub(super) fn update_calm(&mut self) {
        let calm = self.traffic.network.is_healthy()
            && self.peers.iter().all(|process| !process.is_paused && !process.is_powered_off)
            && self.seeds.iter().all(|seed| seed.process.is_running() || seed.is_lost || !seed.is_listed)
            && self.seeds.iter().all(|seed| !seed.has_foreign_directory())
            && !(0..self.peers.len()).any(|index| self.is_abandoned(index))
            && !self.load.has_trigger()
            && self.plan.injected_bug != Some(InjectedBug::ClockTooFast);
        self.checker.truth_mut().set_calm(self.now, calm);
    }
}
