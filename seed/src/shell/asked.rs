//! What a seed answers over HTTP: what it tells every observer, on a session with itself.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use coterie_common::message::{SeedNumbers, SeedStatus, SessionMessage};
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, Guard};
use coterie_outlets::{KnownMembers, Later, Number, follow_seed};
use tokio::sync::watch;

use super::node::Handle;
use crate::core::counters::explain;

/// On whose behalf a peer says what came this way.
const VIA: &str = "http";

/// A seed that is asked.
#[derive(Debug)]
pub(super) struct AskedSeed {
    pub(super) handle: Handle,
    /// Where it speaks with others.
    pub(super) local: SocketAddr,
    pub(super) guard: Guard,
}

impl coterie_outlets::AskedNode for AskedSeed {
    fn follow(&self, known: Arc<watch::Sender<KnownMembers>>) -> Later<()> {
        Box::pin(follow_seed(self.guard.clone(), self.local.to_string(), known))
    }

    fn numbers(&self) -> Later<Vec<Number>> {
        let (guard, local) = (self.guard.clone(), self.local.to_string());
        let status = async move { Observer::open(&guard, &local).await?.status().await };
        Box::pin(async move { status.await.map_or_else(|_: Failure| Vec::new(), numbers) })
    }

    fn seeds(&self) -> Later<Vec<String>> {
        let local = self.local.to_string();
        Box::pin(async move { vec![local] })
    }

    fn say(&self, content: Bytes) -> Later<Result<(), String>> {
        let (guard, local) = (self.guard.clone(), self.local.to_string());
        Box::pin(async move {
            let is_answer = |message| match message {
                SessionMessage::Said(said) => Some(said),
                _ => None,
            };
            let asked = async {
                let question = SessionMessage::Say { content, via: VIA.to_owned() };
                Observer::open(&guard, &local).await?.ask(question, is_answer).await
            };
            asked.await.map_err(|failure: Failure| failure.to_string())?.map(drop)
        })
    }

    fn set_warning(&self, what: String, why: Option<String>) -> Later<()> {
        let handle = self.handle.clone();
        Box::pin(async move { handle.set_warning(what, why).await })
    }

    fn leave(&self) -> Later<()> {
        let handle = self.handle.clone();
        Box::pin(async move { handle.stop().await })
    }
}

fn numbers(status: SeedStatus) -> Vec<Number> {
    let SeedNumbers { counters, measured, health, probes, clock: _ } = status.numbers;
    let counted = counters
        .iter()
        .map(|(name, count)| Number::counter(name, explain(name).unwrap_or("counted by this seed"), *count));
    let gauges = [
        ("term", "The term of the log", status.term),
        ("applied", "The last entry of the log that was applied", status.applied),
        ("seeds", "Seeds of the cluster", status.seeds.len() as u64),
        ("seeds_available", "Seeds with a vote that take part, as this one sees it", status.available),
        ("led", "Whether a leader is known: 1, or 0", u64::from(status.leader.is_some())),
        ("sessions", "Sessions that this seed holds", status.sessions),
        ("unwell", "How unwell it is by its own measure: from 1, well, to 8", u64::from(health)),
        ("doubts_probes", "Probes under way that doubts made", probes),
        ("troubles", "What keeps it from its work, as `coterie status` tells", status.troubles.len() as u64),
    ];
    let gauges = gauges.map(|(name, help, value)| Number::gauge(name, help, value));
    let measured = measured.into_iter().map(|(name, times)| Number::times(&name, times));
    counted.chain(gauges).chain(measured).collect()
}
