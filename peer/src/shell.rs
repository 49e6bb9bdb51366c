//! The interface of release b7a2f8a for running a peer in this process, as a layer over [`tokio_shell`].
//!
//! Like that release, it supports only clusters without keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use coterie_common::identity::seed_list::SeedEntry;
use coterie_common::net::task::until_stopped;
use coterie_common::net::tcp::Bound;
use coterie_common::net::{Authenticator, EventLogOptions, Failure};
use coterie_common::{Address, Epoch, Incarnation, MemberId, View};
use tokio::sync::broadcast;
use tokio::task::JoinHandle;

use crate::core::{Config, Effect};
use crate::tokio_shell::{self, PeerStatus, SUBSCRIBER_LAG_MAX, StepObserver};

#[cfg(feature = "cli")]
pub use crate::tokio_shell::{PeerArgs, main};

/// The options for starting a peer.
#[derive(Clone, Debug)]
pub struct Options {
    /// The address at which other nodes reach this peer.
    pub address: Address,
    /// The initial seed list.
    pub seeds: Vec<SeedEntry>,
    /// The name of the seed list's file, for the `LISTENING` line.
    pub config: String,
    /// The options of the event log.
    pub journal: EventLogOptions,
    /// Whether to read console input from stdin.
    pub console: bool,
    /// The core's configuration.
    pub core: Config,
}

/// An event that a peer sends to its subscribers.
#[derive(Clone, Debug)]
pub enum Happening {
    /// A new broadcast was received.
    Message {
        /// The address of the member that broadcast it.
        origin: Address,
        /// The payload.
        content: Bytes,
    },
    /// The view has changed.
    View(Arc<View>),
}

/// A snapshot of a peer's state.
#[derive(Clone, Debug)]
pub struct Look {
    /// The view.
    pub view: View,
    /// The incarnation, while the peer is a member.
    pub incarnation: Option<Incarnation>,
    /// The linked peers.
    pub neighbours: Vec<MemberId>,
    /// The counters by name. `jurors_replaced` also appears under its earlier name, `witnesses_replaced`.
    pub counters: BTreeMap<&'static str, u64>,
}

/// A handle to a peer that runs in this process.
#[derive(Clone, Debug)]
pub struct Handle {
    peer: tokio_shell::Handle,
    events: broadcast::Sender<Happening>,
}

impl Handle {
    /// Broadcasts a message to all other members. Waits while a link is congested.
    pub async fn broadcast(&self, content: impl Into<Bytes>) {
        self.peer.broadcast(content).await;
    }

    /// Subscribes to future events. A subscriber that lags receives the number of events that it missed.
    pub fn subscribe(&self) -> broadcast::Receiver<Happening> {
        self.events.subscribe()
    }

    /// Returns a snapshot of the peer's state, or `None` if it has stopped.
    pub async fn look(&self) -> Option<Look> {
        let PeerStatus { view, incarnation, neighbours, mut counters, .. } = self.peer.status().await?;
        if let Some(&count) = counters.get("jurors_replaced") {
            counters.insert("witnesses_replaced", count);
        }
        Some(Look { view, incarnation, neighbours, counters })
    }

    /// Makes the peer leave the cluster and stop.
    pub async fn stop(&self) {
        self.peer.stop().await;
    }
}

/// Runs a peer until `shutdown` completes, then makes it leave the cluster.
pub async fn run(
    listener: Bound,
    options: Options,
    shutdown: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let (handle, running) = start(listener, options)?;
    until_stopped(running, shutdown, async || handle.stop().await).await
}

/// Starts a peer in this process. Fails if the seed list has keys.
pub fn start(
    listener: Bound,
    options: Options,
) -> Result<(Handle, JoinHandle<Result<(), Failure>>), Failure> {
    let Options { address, seeds, config, journal, console, core } = options;
    if seeds.iter().any(|seed| seed.key.is_some()) {
        return Err(Failure::usage(
            "the seed list has keys, but `coterie_peer::shell` cannot join a secure cluster; use the `coterie` crate",
        ));
    }
    let auth = Authenticator::default();
    let options = tokio_shell::Options {
        address,
        seeds,
        config,
        http: None,
        http_monitor: None,
        dns: None,
        consul: None,
        journal,
        console,
        core,
        auth,
    };
    let events = broadcast::channel(SUBSCRIBER_LAG_MAX).0;
    let (peer, running) = tokio_shell::start_observed(listener, options, Some(publisher(events.clone())))?;
    Ok((Handle { peer, events }, running))
}

/// Returns an observer that sends each step's messages and new view to `events`. It runs in the peer's task, because a
/// task that forwarded events could miss some without the subscriber learning of it.
fn publisher(events: broadcast::Sender<Happening>) -> StepObserver {
    let mut epoch = Epoch(0);
    Box::new(move |effects, view| {
        let is_new_view = std::mem::replace(&mut epoch, view.epoch) != view.epoch;
        if events.receiver_count() == 0 {
            return;
        }
        for effect in effects {
            if let Effect::Deliver(rumor) = effect {
                let content = rumor.content.clone();
                let _ = events.send(Happening::Message { origin: rumor.origin, content });
            }
        }
        if is_new_view {
            let _ = events.send(Happening::View(Arc::new(view.clone())));
        }
    })
}
