//! The peer's implementation of the interface that the HTTP server and the hooks use.

use std::sync::Arc;

use bytes::Bytes;
use coterie_integrations::{KnownMembers, Later, Number};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;

use super::metrics::metrics;
use super::node::{Handle, PeerEvent};

/// A `NodeApi` backed by a running peer.
#[derive(Debug)]
pub(super) struct AskedPeer(pub(super) Handle);

impl coterie_integrations::AskedNode for AskedPeer {
    fn follow(&self, known: Arc<watch::Sender<KnownMembers>>) -> Later<()> {
        let handle = self.0.clone();
        let mut events = self.0.subscribe();
        Box::pin(async move {
            // Read the whole view at the start, and again after a reset or after missing events.
            while let Some(look) = handle.look().await {
                // A peer without a view has not joined yet, or is rejoining.
                if !look.view.is_empty() {
                    known.send_modify(|known| known.begin(look.view));
                }
                loop {
                    match events.recv().await {
                        Ok(PeerEvent::Changed { epoch, changes, .. }) => {
                            known.send_modify(|known| known.change(epoch, &changes));
                        }
                        Ok(PeerEvent::Skipped) => known.send_modify(KnownMembers::skip),
                        Ok(PeerEvent::Message(_) | PeerEvent::TagsRefused { .. }) => {}
                        Ok(PeerEvent::Anew) | Err(RecvError::Lagged(_)) => break,
                        Err(RecvError::Closed) => return,
                    }
                }
            }
        })
    }

    fn numbers(&self) -> Later<Vec<Number>> {
        let handle = self.0.clone();
        Box::pin(async move { handle.look().await.as_ref().map(metrics).unwrap_or_default() })
    }

    fn seeds(&self) -> Later<Vec<String>> {
        let handle = self.0.clone();
        Box::pin(async move { handle.seeds().await.unwrap_or_default() })
    }

    fn say(&self, content: Bytes) -> Later<Result<(), String>> {
        let handle = self.0.clone();
        Box::pin(async move {
            if handle.look().await.is_none_or(|look| look.incarnation.is_none()) {
                return Err("this peer is not a member now; retry when /ready returns 200".to_owned());
            }
            handle.broadcast(content).await;
            Ok(())
        })
    }

    fn set_warning(&self, what: String, why: Option<String>) -> Later<()> {
        let handle = self.0.clone();
        Box::pin(async move { handle.set_warning(what, why).await })
    }

    fn leave(&self) -> Later<()> {
        let handle = self.0.clone();
        Box::pin(async move { handle.stop().await })
    }
}
