//! The seed's implementation of `NodeApi`. It answers HTTP queries through an observer session with itself.

use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use coterie_common::message::SessionMessage;
use coterie_common::net::observer::Observer;
use coterie_common::net::{Failure, Guard};
use coterie_integrations::{KnownMembers, Later, Number, follow_seed};
use tokio::sync::watch;

use super::metrics::metrics;
use super::node::Handle;

/// The `via` label of a broadcast that was submitted through this API.
const VIA: &str = "http";

/// The interface through which the HTTP server and the hooks query a seed.
#[derive(Debug)]
pub(super) struct AskedSeed {
    pub(super) handle: Handle,
    /// The address at which this host reaches the seed's protocol port.
    pub(super) local: SocketAddr,
    pub(super) guard: Guard,
}

impl coterie_integrations::AskedNode for AskedSeed {
    fn follow(&self, known: Arc<watch::Sender<KnownMembers>>) -> Later<()> {
        Box::pin(follow_seed(self.guard.clone(), self.local.to_string(), known))
    }

    fn numbers(&self) -> Later<Vec<Number>> {
        let guard = self.guard.clone();
        let local = self.local.to_string();
        let status = async move { Observer::open(&guard, &local).await?.status().await };
        Box::pin(async move { status.await.map_or_else(|_: Failure| Vec::new(), |status| metrics(&status)) })
    }

    fn seeds(&self) -> Later<Vec<String>> {
        let local = self.local.to_string();
        Box::pin(async move { vec![local] })
    }

    fn say(&self, content: Bytes) -> Later<Result<(), String>> {
        let guard = self.guard.clone();
        let local = self.local.to_string();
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
