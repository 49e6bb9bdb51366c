//! A peer, for those in the same process.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use coterie_common::message::Rumor;
use coterie_common::{Change, Epoch, Histogram, Incarnation, MemberId, Tags, View};
use tokio::sync::{broadcast, mpsc, oneshot};

use super::Arrival;
use super::activity::ActiveUntil;
use crate::core::Input;

/// What a peer tells those who listen.
#[derive(Clone, Debug)]
pub enum PeerEvent {
    /// A message was heard for the first time.
    Message(Rumor),
    /// The view has changed. It is not copied for everybody who listens: who wants the members looks, or follows.
    Changed {
        /// Its epoch.
        epoch: Epoch,
        /// How many members it has.
        members: usize,
        /// What led to it from the view before.
        changes: Arc<[Change]>,
    },
    /// The view does not continue the previous one: the cluster has another name, or its seeds were restored. A
    /// subscriber must read the view again.
    Anew,
    /// The next `Changed` comes from a whole view. It omits members that joined and ended in between.
    Skipped,
    /// The seeds have no room for the tags that it is to carry.
    TagsRefused {
        /// Which.
        tags: Tags,
        /// For what reason.
        why: String,
    },
}

/// A peer as it is now.
#[derive(Clone, Debug)]
pub struct Look {
    /// Its view.
    pub view: View,
    /// How often it has discarded its view because the seeds have another history.
    pub epoch_resets: u64,
    /// Its incarnation, while it is a member.
    pub incarnation: Option<Incarnation>,
    /// The peers it is linked with.
    pub neighbours: Vec<MemberId>,
    /// How many members it suspects.
    pub suspicions: usize,
    /// How unwell it is by its own measure, from 1, well, to 8; and how many probes its doubts have under way.
    pub strain: (u32, usize),
    /// What it has counted.
    pub counters: BTreeMap<&'static str, u64>,
    /// How long what took.
    pub measured: BTreeMap<&'static str, Histogram>,
}

/// A running peer, for those in the same process.
#[derive(Clone, Debug)]
pub struct Handle {
    arrivals: mpsc::Sender<Arrival>,
    words: mpsc::Sender<Bytes>,
    happenings: broadcast::Sender<PeerEvent>,
    active_until: ActiveUntil,
}

impl Handle {
    pub(super) fn new(
        arrivals: mpsc::Sender<Arrival>,
        words: mpsc::Sender<Bytes>,
        happenings: broadcast::Sender<PeerEvent>,
    ) -> Self {
        Handle { arrivals, words, happenings, active_until: ActiveUntil::default() }
    }

    /// Until when the peer may take itself for a member.
    pub fn active_until(&self) -> &ActiveUntil {
        &self.active_until
    }

    /// Says something to every peer. Waits while a neighbour has more to read than it takes in.
    pub async fn broadcast(&self, content: impl Into<Bytes>) {
        let _ = self.words.send(content.into()).await;
    }

    /// Has this peer and others look after a member of whom its user complains, for this reason.
    pub async fn complain(&self, of: MemberId, why: String) {
        let _ = self.arrivals.send(Arrival::Told(Input::Complain { of, why })).await;
    }

    /// Carries these tags from now on, and no others. At most [`coterie_common::limits::TAG_BYTES_MAX`] bytes of them.
    pub async fn carry(&self, tags: Tags) {
        let _ = self.arrivals.send(Arrival::Told(Input::Carry(tags))).await;
    }

    /// What happens from now on. A subscriber that is too slow is told how many it missed.
    pub fn subscribe(&self) -> broadcast::Receiver<PeerEvent> {
        self.happenings.subscribe()
    }

    /// The peer as it is now; none if it has ended.
    pub async fn look(&self) -> Option<Look> {
        let (reply, look) = oneshot::channel();
        self.arrivals.send(Arrival::Look(reply)).await.ok()?;
        look.await.ok()
    }

    /// The seeds in force, as their lists name them; none if it has ended.
    pub async fn seeds(&self) -> Option<Vec<String>> {
        let (reply, seeds) = oneshot::channel();
        self.arrivals.send(Arrival::Seeds(reply)).await.ok()?;
        seeds.await.ok()
    }

    /// Sets or clears the health warning about `what`.
    pub async fn set_warning(&self, what: String, why: Option<String>) {
        let _ = self.arrivals.send(Arrival::Warning(what, why)).await;
    }

    /// Leaves the cluster and ends.
    pub async fn stop(&self) {
        let _ = self.arrivals.send(Arrival::Stop).await;
    }
}
