//! A stand-in for the seed's task. It owns the registry for Raft, and skips every entry instead of applying it.

use coterie_seed::core::Registry;
use coterie_seed::raft::{StateRequest, Store};
use tokio::sync::{mpsc, watch};

/// Spawns the stand-in. Returns the channel for Raft's requests and a watch on the applied index.
pub(crate) fn spawn_registry_owner(store: &Store) -> (mpsc::Sender<StateRequest>, watch::Receiver<u64>) {
    let mut registry: Registry = store.snapshot().unwrap().unwrap_or_default();
    let (sender, mut requests) = mpsc::channel(16);
    let (applying, applied) = watch::channel(registry.applied());
    tokio::spawn(async move {
        while let Some(request) = requests.recv().await {
            match request {
                StateRequest::Apply(commits, done) => {
                    commits.iter().for_each(|commit| registry.skip(commit.index));
                    let _ = done.send(());
                }
                StateRequest::Copy(reply) => drop(reply.send(registry.clone())),
                StateRequest::Replace(other, done) => {
                    registry = *other;
                    let _ = done.send(());
                }
            }
            applying.send_replace(registry.applied());
        }
    });
    (sender, applied)
}
