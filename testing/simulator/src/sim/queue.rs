//! The queue of scheduled simulation events.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::rc::Rc;
use std::time::Duration;

use coterie_common::wire::message::{ExitStatement, SeedId};
use coterie_common::{Address, Finding, Instant, MemberId, ProbeOrder, RunId, Version};
use coterie_peer::core::{Input as PeerInput, SeedSlot};
use coterie_seed::core::{Entry, Input as SeedInput};

use super::workers::Release;
use crate::model::host::{Host, ProcessId};
use crate::model::replicated_log::LogSlot;
use crate::model::tcp::Packet;
use crate::plan::fault::Fault;
use crate::plan::trigger::Trigger;

/// A scheduled event.
#[derive(Debug)]
pub(super) enum SimEvent {
    Wake(Host),
    /// The next process in this machine's run queue gets a CPU core.
    Turn(usize),
    /// A process finishes a step.
    StepEnds(Host, u64),
    TriggerEnds(Trigger),
    /// Checks whether a trigger's backlog has drained. At `deadline` it counts as drained in any case.
    DrainCheck {
        deadline: Instant,
    },
    /// The cluster must have recovered from the last trigger by now.
    RecoveryDue,
    Peer(usize, u64, PeerInput),
    Seed(usize, u64, Box<SeedInput>),
    Packet {
        connection: u64,
        side: usize,
        packet: Packet,
    },
    TcpTimeout {
        connection: u64,
        side: usize,
        since: Instant,
    },
    Dial {
        from: usize,
        start: u64,
        address: Address,
    },
    OpenSession {
        from: usize,
        start: u64,
        slot: SeedSlot,
        address: Address,
        /// How often the peer repeats an unanswered connection.
        repeat_after: Option<Duration>,
        /// The time since the first one.
        waited: Duration,
    },
    OpenMesh {
        from: usize,
        start: u64,
        to: usize,
    },
    ProbeArrives(Probe),
    ProbeAnswered(Probe),
    ProbeEnds(Probe, Finding),
    Written {
        seed: usize,
        start: u64,
        term: u64,
        len: usize,
    },
    Append(Append),
    Ack {
        from: SeedId,
        to: usize,
        to_start: u64,
        term: u64,
        written: usize,
    },
    ProposalFailed {
        seed: usize,
        start: u64,
        entry: Box<Entry>,
    },
    /// `--force-new-cluster` has waited for the leases.
    RecoveryEnds {
        survivor: usize,
    },
    ImpostorRegisters {
        peer: usize,
        run_id: RunId,
    },
    RevocationDue {
        revoked: coterie_common::wire::message::Revoked,
        run_id: RunId,
    },
    TokenRead {
        peer: usize,
        start: u64,
    },
    /// The operator notices that a seed is too old for a cluster at version `needed`.
    SeedOutdated {
        seed: usize,
        needed: Version,
    },
    /// The idle tasks of this peer's application campaign again.
    CampaignsDue(usize),
    /// The idle workers of this peer join their shard groups again.
    CandidaciesDue(usize),
    /// A candidacy of this peer fails.
    CandidacyFails(usize, coterie_peer::core::CandidacyId),
    /// An application has finished its work on some shards.
    ReleaseDue(Release),
    /// The witness of this peer reports the statement of a process that has ended.
    ExitReportDue(usize, Box<ExitStatement>),
    LogTick,
    Resume(Host),
    Fault(Fault),
}

/// A probe in flight.
#[derive(Clone, Copy, Debug)]
pub(super) struct Probe {
    pub(super) from: ProcessId,
    /// The member, if a peer probes.
    pub(super) target: Option<MemberId>,
    pub(super) order: ProbeOrder,
    pub(super) until: Instant,
    /// The time that the first open connection takes to open.
    pub(super) connect_time: Option<Duration>,
}

/// A leader's AppendEntries request.
#[derive(Debug)]
pub(super) struct Append {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) to_start: u64,
    pub(super) term: u64,
    pub(super) first_index: usize,
    pub(super) entries: Vec<Rc<LogSlot>>,
    pub(super) committed: usize,
}

/// A priority queue of events, earliest first.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: BinaryHeap<Reverse<Queued>>,
    /// The number of events that were ever pushed.
    count: u64,
}

impl Queue {
    pub(super) fn push(&mut self, at: Instant, event: SimEvent) {
        self.count += 1;
        self.waiting.push(Reverse(Queued { at, number: self.count, event: Box::new(event) }));
    }

    /// Removes and returns the next event, if it is due by `end`.
    pub(super) fn pop_until(&mut self, end: Instant) -> Option<(Instant, SimEvent)> {
        self.waiting.peek().filter(|Reverse(queued)| queued.at <= end)?;
        let Reverse(Queued { at, event, .. }) = self.waiting.pop()?;
        Some((at, *event))
    }
}

/// A queued event, ordered by time and then by insertion order.
#[derive(Debug)]
struct Queued {
    at: Instant,
    number: u64,
    /// Boxed, because the heap moves its elements often.
    event: Box<SimEvent>,
}

impl PartialEq for Queued {
    fn eq(&self, other: &Self) -> bool {
        self.number == other.number
    }
}

impl Eq for Queued {}

impl PartialOrd for Queued {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Queued {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}
