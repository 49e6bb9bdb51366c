//! Opens, writes, reads and closes simulated connections.
//!
//! Frames that a busy node does not read queue up in the sender's bounded outbox.
//!
//! As in the shells, a congested link skips gossip and catches up later, and a connection with a full outbox is closed.
//! The ratios match `common/src/base/limits.rs`, but the sizes are scaled down.

use std::fmt;
use std::time::Duration;

use coterie_common::base::limits::GOSSIP_REQUESTS_MAX;
use coterie_common::wire::message::{LinkMessage, MeshMessage, SeedId, SyncMessage};
use coterie_common::{Address, Instant, Message, Version, Wire, wire::codec};
use coterie_peer::core::{ConnectionId, DialFailure, Input as PeerInput, SeedSlot};
use coterie_seed::core::{Input as SeedInput, SessionId};

use super::Simulation;
use super::queue::SimEvent;
use crate::check::observed::{Observed, is_suspicion_traffic};
use crate::model::host::Host;
use crate::model::tcp::{Packet, Purpose, TcpConnection, TcpEnd, UNACKNOWLEDGED_MAX};

/// How long a shell waits for a connection to be opened.
const DIAL_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a seed waits before it dials another seed again.
const REDIAL: Duration = Duration::from_millis(250);

/// The time that a seed takes to find that a port refuses connections.
const REFUSES_AFTER: Duration = Duration::from_micros(200);

/// The number of queued inputs at which a node stops reading.
const INBOX_MAX: usize = 64;

/// Divisors of the outbox size. A link skips gossip when its outbox is 1/4 full, and catches up below 1/16.
const GOSSIP_DIVISORS: (usize, usize) = (4, 16);

/// The time that a process takes to write a frame to its kernel.
const WRITTEN_AFTER: Duration = Duration::from_micros(20);

/// Displays the variant name of a message.
struct MessageName<'a>(&'a Message);

impl fmt::Display for MessageName<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.0 {
            Message::Link(message) => format!("{message:?}"),
            Message::Session(message) => format!("{message:?}"),
            Message::Mesh(message) => format!("{message:?}"),
            other => format!("{other:?}"),
        };
        f.write_str(text.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default())
    }
}

impl Simulation {
    // ---- writing ----

    pub(super) fn send_message(&mut self, id: u64, from: Host, message: Message) {
        if is_suspicion_traffic(&message) {
            self.observe(&Observed::SuspicionFrameSent);
        }
        let Some(message) = self.tamper_with_message(id, from, message) else { return };
        let message = self.garble(from, message);
        if self.enforce_outbox_limit(id, from, &message) {
            return;
        }
        self.send(id, from, Packet::Message(Box::new(message)));
    }

    pub(super) fn send(&mut self, id: u64, from: Host, packet: Packet) {
        let Some(connection) = self.traffic.connections.get_mut(id) else { return };
        let side = connection.side(from);
        if !connection.is_open(side) {
            return;
        }
        let ends_here = matches!(packet, Packet::End);
        self.transmit(id, side, packet);
        if ends_here {
            self.traffic.connections.close(id, side);
        }
    }

    /// Schedules the arrival of a packet, or holds it back if the path is cut or earlier packets are held back.
    fn transmit(&mut self, id: u64, side: usize, packet: Packet) {
        let Some(connection) = self.traffic.connections.get(id) else { return };
        let from = connection.ends[side].host;
        let to = connection.ends[1 - side].host;
        let waits = connection.is_stalled(side);
        let here = from.address();
        let there = to.address();
        if self.traffic.network.resets(here, there) && self.traffic.network.refuses(here, there) {
            self.tally.marks.hit("connections_reset");
            self.send_reset(id, side, from, to);
        }
        let opened = if side == 0 { (here, there) } else { (there, here) };
        let passes = self.traffic.network.passes(here, there)
            && !self.traffic.network.outgoing_cuts().contains(&opened)
            && !self.is_powered_off(to);
        if passes
            && !waits
            && let Packet::Message(message) = &packet
        {
            self.traffic
                .network
                .sites
                .enqueue(here, there, || codec::encode(message, Wire::Native, here).len());
        }
        let delay = self.traffic.network.delay(here, there, &mut self.rng);
        let now = self.now;
        let Some(connection) = self.traffic.connections.get_mut(id) else { return };
        if connection.is_dead_end {
            return;
        }
        if !passes || waits {
            return connection.stall(side, packet);
        }
        let at = connection.queue(1 - side, now + delay);
        if let Packet::Message(message) = &packet {
            let [sent, arrives] = [now, at].map(|time| time.as_nanos() as f64 / 1e6);
            let name = MessageName(message);
            self.sink.write_frame(format_args!("{sent:>12.3} > {arrives:.3} {from} > {to} {name}"));
        }
        self.schedule(at, SimEvent::Packet { connection: id, side: 1 - side, packet });
    }

    /// Resends the packets that were held back, after a partition heals.
    pub(super) fn release_stalled(&mut self) {
        for (id, side, packet) in self.traffic.connections.unstall() {
            self.transmit(id, side, packet);
        }
    }

    /// Handles the TCP timeout of one end. If the other end has been unreachable since `since`, this end discards its
    /// unsent packets and closes without notifying the other.
    pub(super) fn handle_tcp_timeout(&mut self, id: u64, side: usize, since: Instant) {
        let Some(connection) = self.traffic.connections.get(id) else { return };
        let here = connection.ends[side];
        let there = connection.ends[1 - side];
        let [from, to] = connection.ends.map(|end| end.host.address());
        let reaches = self.traffic.network.connects(from, to);
        // A restarted host does not keep the connection alive, because it does not know it.
        let is_reachable =
            reaches && !self.is_powered_off(there.host) && there.start == self.start_of(there.host);
        if is_reachable || self.traffic.network.healed_at() > since || !connection.is_open(side) {
            return;
        }
        let purpose = connection.purpose;
        let is_there = here.start == self.start_of(here.host) && self.has_process(here.host);
        let dialler = connection.ends[0].host;
        self.traffic.connections.abandon(id, side);
        if is_there {
            match (here.host, purpose) {
                (Host::Peer(index), _) if !matches!(purpose, Purpose::Session(_)) => self.step_peer(
                    index,
                    here.start,
                    PeerInput::ConnectionTimedOut { connection: ConnectionId(id) },
                ),
                _ => self.handle_connection_end(id, side, here, purpose, dialler),
            }
        }
    }

    /// Starts the TCP timeout of every connection that is cut off now.
    pub(super) fn arm_keepalive(&mut self) {
        let since = self.now;
        for (id, [a, b]) in self.traffic.connections.ends() {
            let reach = self.traffic.network.connects(a.address(), b.address());
            if !reach || self.is_powered_off(a) || self.is_powered_off(b) {
                for side in 0..2 {
                    self.after(UNACKNOWLEDGED_MAX, SimEvent::TcpTimeout { connection: id, side, since });
                }
            }
        }
    }

    /// Resets the connections that a host had before it lost power. A real kernel would do so on the next packet. The
    /// model sends the resets right after the restart.
    pub(super) fn reset_old_connections(&mut self, host: Host) {
        let start = self.start_of(host);
        for id in self.traffic.connections.of(host) {
            let Some(connection) = self.traffic.connections.get_mut(id) else { continue };
            let side = connection.side(host);
            if connection.ends[side].start == start {
                continue;
            }
            let other = connection.ends[1 - side].host;
            let delay = Duration::from_millis(1);
            let lag = self.traffic.network.delay(host.address(), other.address(), &mut self.rng);
            self.after(delay + lag, SimEvent::Packet { connection: id, side: 1 - side, packet: Packet::End });
        }
    }

    // ---- reading ----

    fn read(&mut self, id: u64, side: usize, packet: Packet) {
        let Some(connection) = self.traffic.connections.get(id) else { return };
        let end @ TcpEnd { host, start } = connection.ends[side];
        let purpose = connection.purpose;
        if self.is_powered_off(host) {
            return;
        }
        if !connection.is_open(side) || start != self.start_of(host) || !self.has_process(host) {
            // No process reads this end, so reset the other end, after the packets that are in flight to it.
            let other = connection.ends[1 - side].host;
            let is_rejected = self.traffic.network.resets(host.address(), other.address());
            if matches!(packet, Packet::Message(_)) && connection.is_open(1 - side) && !is_rejected {
                let delay = self.traffic.network.delay(host.address(), other.address(), &mut self.rng);
                let at = self.now + delay;
                let Some(connection) = self.traffic.connections.get_mut(id) else { return };
                let at = connection.queue(1 - side, at);
                self.schedule(at, SimEvent::Packet { connection: id, side: 1 - side, packet: Packet::End });
            }
            return;
        }
        match packet {
            Packet::End => {
                let dialler = connection.ends[0].host;
                self.traffic.connections.close(id, side);
                if let (Host::Seed(index), Purpose::Session(_)) = (host, purpose) {
                    self.observe(&Observed::SessionHungUp { peer: dialler.address() });
                    return self.step_seed(index, start, SeedInput::SessionHungUp(SessionId(id)));
                }
                self.handle_connection_end(id, side, end, purpose, dialler);
            }
            Packet::Message(message) => self.handle_message(id, side, end, purpose, *message),
        }
    }

    /// Closes a connection in the shell of `host`, which then notifies its own core.
    pub(super) fn close_connection(&mut self, id: u64, host: Host) {
        let Some(connection) = self.traffic.connections.get(id) else { return };
        let side = connection.side(host);
        let end = connection.ends[side];
        let purpose = connection.purpose;
        let dialler = connection.ends[0].host;
        self.send(id, host, Packet::End);
        self.handle_connection_end(id, side, end, purpose, dialler);
    }

    /// Notifies the process at one end that the connection has ended.
    fn handle_connection_end(&mut self, id: u64, side: usize, end: TcpEnd, purpose: Purpose, dialler: Host) {
        let TcpEnd { host, start } = end;
        match (host, purpose) {
            (Host::Peer(index), Purpose::Session(slot)) => {
                if self.traffic.session(index, slot) == Some(id) {
                    self.traffic.remove_session(index, slot);
                    self.step_peer(
                        index,
                        start,
                        PeerInput::SessionDown { seed: slot, reason: "is down".to_owned() },
                    );
                }
            }
            (Host::Peer(index), _) => {
                self.step_peer(index, start, PeerInput::ConnectionEnded { connection: ConnectionId(id) });
            }
            (Host::Seed(index), Purpose::Mesh(slot, other)) if side == 0 => {
                if self.traffic.mesh(index, slot) == Some(id) {
                    self.traffic.remove_mesh(index, slot);
                    self.step_seed(index, start, SeedInput::SeedDown(other));
                    let there = Host::Seed(slot);
                    let is_answered = !self.is_powered_off(there)
                        && self.traffic.network.connects(host.address(), there.address());
                    let is_proxied = self.traffic.network.proxy(there.address()).is_some();
                    if is_answered && !is_proxied && !self.has_process(there) {
                        let last = self.seeds[index].directory().last;
                        let refuses = SeedInput::SeedRefuses { seed: other, last };
                        self.after(REFUSES_AFTER, SimEvent::Seed(index, start, Box::new(refuses)));
                    }
                    self.after(REDIAL, SimEvent::OpenMesh { from: index, start, to: slot });
                }
            }
            (Host::Seed(index), Purpose::Mesh(..)) => {
                if let Host::Seed(dialler) = dialler {
                    let silent = self.seeds[dialler].id;
                    self.step_seed(index, start, SeedInput::SeedSilent(silent));
                }
            }
            (Host::Seed(index), _) => {
                self.step_seed(index, start, SeedInput::SessionClosed(SessionId(id)));
            }
        }
    }

    /// Returns the index of the seed that dialled a connection.
    fn mesh_host(&self, id: u64) -> Option<usize> {
        match self.traffic.connections.get(id)?.ends[0].host {
            Host::Seed(index) => Some(index),
            Host::Peer(_) => None,
        }
    }

    fn mesh_dialler(&self, id: u64) -> Option<SeedId> {
        self.mesh_host(id).map(|index| self.seeds[index].id)
    }

    fn handle_message(&mut self, id: u64, side: usize, end: TcpEnd, purpose: Purpose, message: Message) {
        let TcpEnd { host, start } = end;
        self.observe_frame(id, side, &message);
        match (host, purpose, message) {
            (Host::Peer(index), Purpose::Session(seed), message) => {
                if self.traffic.session(index, seed) == Some(id) {
                    self.step_peer(index, start, PeerInput::Session { seed, message });
                }
            }
            (Host::Peer(index), Purpose::VoteRequest(juror), Message::Link(message)) if side == 0 => {
                self.step_peer(index, start, PeerInput::JurorAnswered { juror, message });
            }
            (Host::Peer(index), _, message) => {
                let connection = ConnectionId(id);
                self.step_peer(index, start, PeerInput::Frame { connection, wire: Wire::Native, message });
            }
            (Host::Seed(index), Purpose::Mesh(..), Message::Mesh(message)) => {
                if let (MeshMessage::Directory(state), Some(of)) = (&message, self.mesh_host(id)) {
                    self.handle_directory_state(index, of, *state);
                }
                if let Some(from) = self.mesh_dialler(id) {
                    self.step_seed(index, start, SeedInput::Mesh { from, message });
                }
            }
            (Host::Seed(index), _, message) => {
                let session = SessionId(id);
                self.step_seed(index, start, SeedInput::Session { session, wire: Wire::Native, message });
            }
        }
    }

    // ---- opening ----

    /// Schedules `opened` for the end of a peer's TCP handshake. If lost packets delay that beyond the shell's limit, the
    /// peer gets `failed` instead.
    pub(super) fn after_handshake(&mut self, peer: usize, to: Address, opened: SimEvent, failed: PeerInput) {
        let mut delay = self.handshake(Host::Peer(peer), to);
        if self.plan.swarm.is_secure {
            delay += self.traffic.network.tls_handshake(self.peers[peer].address, to);
        }
        if delay <= DIAL_TIME_MAX {
            self.after(delay, opened);
        } else {
            self.after(DIAL_TIME_MAX, SimEvent::Peer(peer, self.start_of(Host::Peer(peer)), failed));
        }
    }

    pub(super) fn dial(&mut self, from: usize, start: u64, address: Address) {
        let host = Host::Peer(from);
        let target = Host::at(address);
        if let Some((target, interception)) = target.zip(self.interception(host, address))
            && self.start_of(host) == start
        {
            let input = match self.open_intercepted(host, target, Purpose::Link, interception) {
                Some(id) => PeerInput::Dialled { address, connection: ConnectionId(id) },
                None => PeerInput::DialFailed { address, failure: DialFailure::Refused },
            };
            return self.step_peer(from, start, input);
        }
        let silent = !self.traffic.network.connects(host.address(), address)
            || target.is_none_or(|t| self.is_powered_off(t));
        if silent {
            let failed = PeerInput::DialFailed { address, failure: DialFailure::Other };
            return self.after(DIAL_TIME_MAX, SimEvent::Peer(from, start, failed));
        }
        let input = match target {
            Some(target) if self.has_process(target) && self.start_of(host) == start => {
                let ends = [self.end(host), self.end(target)];
                let connection = ConnectionId(self.traffic.connections.open(ends, Purpose::Link));
                PeerInput::Dialled { address, connection }
            }
            _ => PeerInput::DialFailed { address, failure: DialFailure::Refused },
        };
        self.step_peer(from, start, input);
    }

    pub(super) fn open_session(
        &mut self,
        from: usize,
        start: u64,
        slot: SeedSlot,
        address: Address,
        repeat_after: Option<Duration>,
        waited: Duration,
    ) {
        let host = Host::Peer(from);
        let Some(seed) = Host::at(address) else { return };
        if self.start_of(host) != start || !self.has_process(host) {
            return;
        }
        let interception = self.interception(host, address);
        if let Some(id) =
            interception.and_then(|it| self.open_intercepted(host, seed, Purpose::Session(slot), it))
        {
            self.traffic.insert_session(from, slot, id);
            return self.step_peer(from, start, PeerInput::SessionUp { seed: slot });
        }
        if !self.traffic.network.connects(host.address(), seed.address()) || self.is_powered_off(seed) {
            if let Some(pause) = repeat_after.filter(|pause| waited + *pause < DIAL_TIME_MAX) {
                let waited = waited + pause;
                return self.after(
                    pause,
                    SimEvent::OpenSession { from, start, slot, address, repeat_after, waited },
                );
            }
            let down = PeerInput::SessionDown { seed: slot, reason: "is down".to_owned() };
            return self.after(DIAL_TIME_MAX.saturating_sub(waited), SimEvent::Peer(from, start, down));
        }
        let input = if self.has_process(seed) {
            let ends = [self.end(host), self.end(seed)];
            let id = self.traffic.connections.open(ends, Purpose::Session(slot));
            self.traffic.insert_session(from, slot, id);
            PeerInput::SessionUp { seed: slot }
        } else {
            PeerInput::SessionDown { seed: slot, reason: "is down".to_owned() }
        };
        self.step_peer(from, start, input);
    }

    /// Opens a mesh connection, or schedules a retry.
    pub(super) fn open_mesh(&mut self, from: usize, start: u64, to: usize) {
        let host = Host::Seed(from);
        let target = Host::Seed(to);
        if self.start_of(host) != start || !self.has_process(host) {
            return;
        }
        let reachable =
            self.traffic.network.connects(host.address(), target.address()) && self.has_process(target);
        // The model lets a paused seed complete its dial. Its core could then send on the new connection before it
        // learns that the other seed was rolled back, which a shell never does.
        let misses_rollback =
            self.seeds[from].process.is_paused && self.max_version(target) < Version::LATEST;
        if !reachable || self.seeds[to].process.is_paused || misses_rollback {
            return self.after(REDIAL, SimEvent::OpenMesh { from, start, to });
        }
        let Some(other) = self.handshake_seeds(from, to) else {
            return self.after(REDIAL, SimEvent::OpenMesh { from, start, to });
        };
        if self.reject_stale_copy(from, to) {
            return self.after(REDIAL, SimEvent::OpenMesh { from, start, to });
        }
        let ends = [self.end(host), self.end(target)];
        let id = self.traffic.connections.open(ends, Purpose::Mesh(to, other));
        self.traffic.insert_mesh(from, to, id);
        let directory_id = self.seeds[to].directory_id;
        let address = target.address().to_string();
        self.step_seed(
            from,
            start,
            SeedInput::SeedUp { seed: other, directory_id, address, key_changes: Vec::new() },
        );
    }

    // ---- backpressure: receiving ----

    /// Delivers an arriving packet, or leaves it unread if the node is busy.
    pub(super) fn handle_packet(&mut self, id: u64, side: usize, packet: Packet) {
        let Some(connection) = self.traffic.connections.get(id) else { return };
        let host = connection.ends[side].host;
        // Mesh messages have their own queue.
        let may_wait = self.load.has_contention() && !matches!(connection.purpose, Purpose::Mesh(..));
        let is_behind = connection.has_unread(side) || self.is_inbox_full(host);
        if !may_wait {
            return self.read(id, side, packet);
        }
        if !connection.is_open(side) || !is_behind {
            self.read(id, side, packet);
            return self.notify_drained(id, 1 - side);
        }
        self.traffic.leave_unread(id, side, packet);
    }

    fn is_inbox_full(&self, host: Host) -> bool {
        let waiting = match host {
            Host::Peer(index) => self.peers[index].waiting(),
            Host::Seed(index) => self.seeds[index].process.waiting(),
        };
        waiting >= INBOX_MAX
    }

    /// Reads from a node's connections in round-robin order until its inbox is full.
    pub(super) fn resume_reading(&mut self, host: Host) {
        while !self.is_inbox_full(host) {
            let Some((id, side, packet)) = self.traffic.next_unread(host) else { return };
            self.read(id, side, packet);
            self.notify_drained(id, 1 - side);
        }
    }

    // ---- backpressure: sending ----

    /// Applies the outbox limits, and returns whether `message` must be dropped. Skips gossip on a congested link.
    /// Closes a connection whose outbox is full, because a node never waits for a slow reader.
    fn enforce_outbox_limit(&mut self, id: u64, from: Host, message: &Message) -> bool {
        let Some(limit) = self.plan.swarm.cpu_model.as_ref().map(|prices| prices.outbox) else {
            return false;
        };
        let Some(connection) = self.traffic.connections.get_mut(id) else { return false };
        let side = connection.side(from);
        let queued = connection.outbox_len(side);
        if message.rumor().is_some() && queued >= limit / GOSSIP_DIVISORS.0 {
            connection.awaits(side).capacity = true;
            self.tally.marks.hit("gossip_left_out");
            return true;
        }
        if queued < limit
            || !connection.is_open(side)
            || queued < limit + exempt_frames(connection, side, limit)
        {
            return false;
        }
        let end = connection.ends[side];
        let purpose = connection.purpose;
        let dialler = connection.ends[0].host;
        self.tally.marks.hit("connections_cut_off");
        self.send(id, from, Packet::End);
        match (from, purpose) {
            (Host::Peer(index), Purpose::Link | Purpose::VoteRequest(_)) => {
                self.step_peer(
                    index,
                    end.start,
                    PeerInput::SendQueueOverflowed { connection: ConnectionId(id) },
                );
            }
            (Host::Peer(_) | Host::Seed(_), _) => {
                self.handle_connection_end(id, side, end, purpose, dialler);
            }
        }
        true
    }

    /// Arranges to notify a seed when its push has been written.
    pub(super) fn await_drained(&mut self, session: SessionId, index: usize, start: u64) {
        if self.load.has_contention()
            && let Some(connection) = self.traffic.connections.get_mut(session.0)
        {
            let side = connection.side(Host::Seed(index));
            if connection.outbox_len(side) > 0 {
                connection.awaits(side).drained = true;
                return;
            }
        }
        let drained = Box::new(SeedInput::SessionDrained(session));
        self.after(WRITTEN_AFTER, SimEvent::Seed(index, start, drained));
    }

    /// Sends the notifications that `side` is waiting for, if its outbox has drained enough.
    fn notify_drained(&mut self, id: u64, side: usize) {
        let limit = self.plan.swarm.cpu_model.as_ref().map_or(0, |prices| prices.outbox);
        let Some(connection) = self.traffic.connections.get_mut(id) else { return };
        let queued = connection.outbox_len(side);
        let end = connection.ends[side];
        let awaits = connection.awaits(side);
        let is_drained = queued == 0 && std::mem::take(&mut awaits.drained);
        let has_capacity = queued < limit / GOSSIP_DIVISORS.1 && std::mem::take(&mut awaits.capacity);
        match end.host {
            Host::Seed(index) if is_drained => {
                self.step_seed(index, end.start, SeedInput::SessionDrained(SessionId(id)));
            }
            Host::Peer(index) if has_capacity => {
                self.step_peer(
                    index,
                    end.start,
                    PeerInput::SendQueueDrained { connection: ConnectionId(id) },
                );
            }
            Host::Seed(_) | Host::Peer(_) => {}
        }
    }
}

/// Returns the number of queued frames that do not count toward the `limit` of a simulated outbox.
fn exempt_frames(connection: &TcpConnection, side: usize, limit: usize) -> usize {
    // A real outbox counts a rumor when it is sent, so rumors never exceed their share. This one counts it on arrival.
    let rumors = connection.count_queued(side, |message| message.rumor().is_some());
    // This outbox is up to 1,024 times smaller than a real one, but the window of requests has its real size.
    let repairs = connection.count_queued(side, |message| {
        matches!(
            message,
            Message::Link(LinkMessage::Sync(SyncMessage::Request { .. } | SyncMessage::Served { .. }))
        )
    });
    rumors.saturating_sub(limit / GOSSIP_DIVISORS.0) + repairs.min(2 * GOSSIP_REQUESTS_MAX)
}
