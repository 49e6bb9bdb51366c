//! The events that other tasks send to the node's task.

use std::collections::BTreeMap;

use coterie_common::access::denials::Denial;
use coterie_common::health::metric::Metrics;
use coterie_common::health::warnings::Warning;
use coterie_common::net::Stream;
use coterie_common::wire::message::{Answer, Joiner, ProblemList, SeedId};
use coterie_common::{EventLine, Finding, HostEvidence, ProbeOrder, PublicKey, Rejection, Token};
use tokio::sync::{mpsc, oneshot};

use crate::core::Registry;
use crate::raft::Consensus;

/// Both ends of a channel to the node's task.
pub(super) type Queue<T> = (mpsc::Sender<T>, mpsc::Receiver<T>);

/// A copy of the registry, the known leader and the counters.
type Inspection = (Registry, Option<SeedId>, BTreeMap<&'static str, u64>);

/// The result of a background task, or a request through a `Handle`.
#[derive(Debug)]
pub(super) enum TaskEvent {
    Accepted(Stream),
    Dialled(SeedId, Result<Stream, String>),
    PortRefused(SeedId),
    Probed(ProbeOrder, Finding, HostEvidence, Option<std::time::Duration>),
    ReadReady(u64, Option<u64>),
    VotersUnchanged(String),
    RaftStarted(Box<std::io::Result<Consensus>>),
    Register(Joiner, oneshot::Sender<Answer>),
    Inspect(oneshot::Sender<Inspection>),
    Metrics(oneshot::Sender<Metrics>),
    Problems(oneshot::Sender<ProblemList>),
    Holders(oneshot::Sender<usize>),
    TakeSnapshot,
    WriteFailed(std::io::Error),
    Warning(Warning, Option<String>),
    /// A listener or the HTTP server has refused a client.
    Denied(Denial),
    Log(EventLine),
    CheckToken(Box<Token>, oneshot::Sender<Result<(), Rejection>>),
    SeedKeys(oneshot::Sender<Vec<PublicKey>>),
    Stop,
    Stopped,
}
