//! The inputs and effects of the seed's core.
//!
//! These two types are the core's whole interface to the outside. The simulator replaces the network, the disk and the
//! clock by producing inputs and performing effects.
//!
//! Queries are not inputs. They are methods of `Seed` that change nothing.

use std::collections::{BTreeMap, BTreeSet};

use coterie_common::wire::message::{
    Answer, CloseReason, ClusterId, Joiner, Lease, LogPosition, MeshMessage, SeedId,
};
use coterie_common::{
    EventLine, Finding, HostEvidence, KeyChange, Message, ProbeOrder, Version, VersionRange, Wire,
};

use super::bootstrap::Bootstrap;
use super::entry::{Body, Entry};
use super::registry::Registry;
use coterie_common::ProbeTarget;

/// The ID of a session. The shell assigns it and never reuses it within one run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId(pub u64);

/// A committed log entry.
#[derive(Clone, Debug, PartialEq)]
pub struct Commit {
    /// The log index. It becomes the incarnation of a member that the entry admits, and the epoch of the resulting
    /// view.
    pub index: u64,
    /// The content of the entry.
    pub payload: Payload,
}

impl Commit {
    /// Creates the commit for the entry at `index`, which was appended in `term`.
    ///
    /// Drops deaths whose ballot is from another term. A leader may append them after it was re-elected, when it no
    /// longer tracks their votes.
    pub fn appended_in(term: u64, index: u64, mut payload: Payload) -> Self {
        if let Payload::Entry(Entry { body: Body::Deaths(records), .. }) = &mut payload {
            records.retain(|record| record.ballot.term == term);
        }
        Commit { index, payload }
    }

    /// Returns the cluster version that a seed must support to apply this entry.
    pub fn version(&self) -> Version {
        match &self.payload {
            Payload::Entry(entry) => entry.version,
            Payload::Seeds(_) | Payload::Blank => Version::default(),
        }
    }
}

/// The content of a committed entry.
#[derive(Clone, Debug, PartialEq)]
pub enum Payload {
    /// An application entry.
    Entry(Entry),
    /// Raft's membership entry, with the voter sets in force from here on. During joint consensus there are two, and a
    /// majority of each must agree (Raft, section 6).
    Seeds(Vec<BTreeSet<SeedId>>),
    /// Raft's no-op entry, by which a new leader commits earlier entries. It only advances the applied index.
    Blank,
}

/// An event that the shell passes to the core.
#[derive(Clone, Debug, PartialEq)]
pub enum Input {
    /// The core's deadline has arrived.
    Wake,
    /// A message arrived on a session. The first message also announces the session to the core.
    Session {
        /// The session on which the message arrived.
        session: SessionId,
        /// The encoding of the message.
        wire: Wire,
        /// The message.
        message: Message,
    },
    /// The next message of this session is an operator's request from `actor`.
    Operator {
        /// The session.
        session: SessionId,
        /// The encoding of that message.
        wire: Wire,
        /// The origin of the session's connection.
        actor: Box<coterie_common::history::Actor>,
    },
    /// A session has written its queued messages. Sent once per `Effect::Push`, and never for `Effect::Send`.
    SessionDrained(SessionId),
    /// A long message is under way on a connection. The core ignores this unless the connection is a session.
    SessionProgress(SessionId, coterie_common::wire::transfer::Progress),
    /// A session has ended. The core may already have closed and forgotten it.
    SessionClosed(SessionId),
    /// Like `SessionClosed`, if the remote host has closed or reset the connection.
    SessionHungUp(SessionId),
    /// The outbound connection to another seed completed its handshake, so this seed can send to it. Messages may
    /// already have arrived on the inbound connection.
    SeedUp {
        /// The other seed.
        seed: SeedId,
        /// The ID of its data directory.
        directory_id: u64,
        /// The listen address that it claims.
        address: String,
        /// The chain of key rotations that leads to its current key.
        key_changes: Vec<KeyChange>,
    },
    /// Another seed's hello was accepted, on a connection in either direction. Sent before its `SeedUp`.
    SeedVersions {
        /// The other seed.
        seed: SeedId,
        /// The versions that it supports.
        versions: VersionRange,
    },
    /// Entries up to this index were committed earlier, according to another seed or to this seed's disk at startup.
    /// Sent before any entry of that log.
    CommittedBefore {
        /// The cluster of that log. A seed without a cluster may meet seeds of several.
        cluster: ClusterId,
        /// The highest index known to be committed.
        index: u64,
    },
    /// The outbound connection to a seed has ended. The shell redials unless that seed was removed. Messages may still
    /// arrive on the inbound connection.
    SeedDown(SeedId),
    /// The inbound connection from a seed has ended, so its sessions are no longer known. The outbound connection may
    /// still work.
    SeedSilent(SeedId),
    /// Both connections with the leader have ended and its port refuses new ones, so it has probably crashed.
    SeedRefuses {
        /// The seed whose port refuses.
        seed: SeedId,
        /// The end of this seed's log.
        last: LogPosition,
    },
    /// A message arrived from another seed.
    Mesh {
        /// The sender.
        from: SeedId,
        /// The message.
        message: MeshMessage,
    },
    /// Raft reports the leader. This seed is named only after it has applied an entry of its own term, because only
    /// then does its registry contain every committed entry.
    Leader {
        /// The leader, if one is known.
        leader: Option<SeedId>,
        /// The current term.
        term: u64,
    },
    /// Entries were committed. They always arrive in log order.
    Committed(Vec<Commit>),
    /// A snapshot replaces the registry, because this seed was too far behind to receive the entries.
    Restored(Box<Registry>),
    /// A proposed entry will never be in the log, because this seed does not lead yet.
    ProposalFailed(Entry),
    /// A proposed entry has an unknown outcome, because this seed lost leadership or the response was lost. It may
    /// still be committed, so a retry must be idempotent.
    ProposalLost(Entry),
    /// An [`Effect::ChangeVoters`] failed. A successful change appears only in the log.
    VotersUnchanged,
    /// This seed will bootstrap a cluster with other empty seeds, or join their bootstrap. Sent before its log starts.
    /// The bootstrap entry may still be lost with the only seed that has it, and is then proposed again.
    Bootstrap(Bootstrap),
    /// This seed, whose log is empty, takes the ID that an existing cluster has recorded for it. Sent before its log
    /// starts, and therefore before it can lead or vote.
    IdAssigned {
        /// The new ID.
        id: SeedId,
        /// The seeds of the cluster.
        seeds: BTreeMap<SeedId, String>,
    },
    /// A probe has ended. Every `Effect::Probe` results in exactly one of these.
    Probed {
        /// The probed process.
        target: ProbeTarget,
        /// The result of the probe.
        finding: Finding,
        /// The ICMP evidence received during the probe.
        host: HostEvidence,
        /// The time that the first open connection took to open, or `None` if none opened.
        connect_time: Option<std::time::Duration>,
    },
    /// The response to an `Effect::ReadIndex`. Every such effect results in exactly one of these.
    ReadReady {
        /// The ID of the read.
        read: u64,
        /// The index that must be applied before the read is answered, or `None` if no leader could confirm one.
        index: Option<u64>,
    },
    /// A registration from within this process, without a session.
    Register {
        /// The ID that `Effect::Reply` repeats.
        request: u64,
        /// The joiner.
        joiner: Joiner,
    },
    /// Shut down gracefully. The shell stops Raft afterwards, so entries may still be applied.
    Stop,
}

/// An action for the shell. The shell performs effects in order, except that it batches each [`Effect::Propose`] and
/// appends the batch at the end of its loop iteration.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Send a message on a session.
    Send {
        /// The session that the effect applies to.
        to: SessionId,
        /// The message.
        message: Message,
    },
    /// Send a lease message on a session. If the log has a voter change that is not applied yet, the shell omits the
    /// grant, because the member would count it against the old voters.
    Grant {
        /// The session that the effect applies to.
        to: SessionId,
        /// The lease.
        lease: Lease,
    },
    /// Send one message on many sessions, and report `Input::SessionDrained` for each. The shell encodes it once per
    /// wire format.
    Push {
        /// The sessions.
        to: Vec<SessionId>,
        /// The message.
        message: Message,
    },
    /// Send one message on many sessions. The shell encodes it once per wire format, and reports nothing.
    SendShared {
        /// The sessions.
        to: Vec<SessionId>,
        /// The message.
        message: Message,
    },
    /// Close a session after its queued messages are written. The core does not refer to it again.
    Close {
        /// The session that the effect applies to.
        session: SessionId,
        /// The reason, which is sent before the session closes.
        reason: CloseReason,
    },
    /// Send a message to another seed. The message is silently dropped if that seed is not connected.
    ToSeed {
        /// The recipient.
        to: SeedId,
        /// The message.
        message: MeshMessage,
    },
    /// Append an entry to the log. Only the leader emits this, which `Context::take_effects` asserts.
    Propose(Entry),
    /// Start a probe. The result arrives as `Input::Probed`.
    Probe(ProbeOrder),
    /// Get the index that a linearizable read must wait for. The leader confirms its leadership with a majority
    /// (Ongaro's thesis, section 6.4).
    ReadIndex(u64),
    /// The answer to [`Input::Register`].
    Reply {
        /// The ID of the request.
        request: u64,
        /// The answer.
        answer: Answer,
    },
    /// Keep connections to exactly these seeds. Emitted whenever either set may have changed, even if it has not.
    Seeds {
        /// The current seeds and their addresses.
        seeds: BTreeMap<SeedId, String>,
        /// The removed seeds that no longer vote.
        gone: BTreeSet<SeedId>,
    },
    /// Change Raft's voters to this set by joint consensus. A new voter first catches up on all but the latest entries.
    ChangeVoters(BTreeSet<SeedId>),
    /// Accept vote requests despite a recent heartbeat from the leader of this term, because that leader has crashed.
    IgnoreLeader(u64),
    /// Start an election now, if this term is still the latest.
    StartElection(u64),
    /// Write a line to the event log.
    Log(EventLine),
    /// Warn the operator, on stderr.
    Warn(String),
}
