//! Fetches the first admission as the changes since a saved view.

use coterie_common::wire::message::{
    CompactChange, ContentDigest, Registration, SessionMessage, TransferMessage,
};
use coterie_common::{Change, Epoch, Incarnation};

use crate::core::effect::SeedSlot;
use crate::core::{Peer, SavedView};

impl Peer {
    /// Gives a peer that has not joined yet the view that an earlier process has saved.
    pub fn resume_from(&mut self, saved: SavedView) {
        if !self.membership.was_member() {
            self.saved_view = Some(saved);
        }
    }

    /// Returns the view and the catalog for a later process, unless they are incomplete.
    pub fn view_to_save(&self) -> Option<SavedView> {
        let (cluster, catalog) = (self.cluster()?, self.complete_catalog()?.clone());
        let view = self.view().clone();
        let degrees =
            view.members().map(|it| (it.id.address, self.membership.degree(it.id.address))).collect();
        Some(SavedView { cluster, view, catalog, degrees })
    }

    /// Returns whether a connected seed had a quorum at its last answer to a ping, whatever its cluster.
    pub fn reaches_quorum(&self) -> bool {
        self.seeds.has_ready_seed()
    }

    /// Returns the epoch of the saved view, after which `seed` should send the changes. Discards another cluster's view.
    pub(super) fn saved_epoch_for(&mut self, seed: SeedSlot) -> Option<Epoch> {
        let named = self.seeds.cluster_of(seed);
        if let Some(saved) = self.saved_view.take_if(|saved| Some(saved.cluster) != named) {
            self.cx.warn(format!(
                "ignoring the saved view, because it belongs to another cluster, {}",
                saved.cluster
            ));
        }
        self.saved_view.as_ref().map(|saved| saved.view.epoch)
    }

    /// Applies a message of the fetched admission to the saved view. Returns any other message.
    pub(super) fn advance_saved_view(
        &mut self,
        seed: SeedSlot,
        message: SessionMessage,
    ) -> Option<SessionMessage> {
        let is_fetched = self.seeds.is_fetching_admission() && self.seeds.is_registering_at(seed);
        let Some(saved) = self.saved_view.as_mut().filter(|_| is_fetched) else { return Some(message) };
        match message {
            SessionMessage::Changes { previous, epoch, changes } => {
                self.apply_to_saved_view(seed, previous, epoch, Some(changes));
            }
            SessionMessage::CompactChanges { previous, epoch, changes } => {
                let changes = CompactChange::expand(changes, &saved.view);
                self.apply_to_saved_view(seed, previous, epoch, changes);
            }
            // The seed no longer has all the changes.
            SessionMessage::Whole { roster, .. } => {
                let services = self.services.take_pending(seed).unwrap_or_default();
                *saved = SavedView::new(saved.cluster, &roster.into_inner(), &services);
            }
            SessionMessage::Transfer(TransferMessage::Resumed(incarnation, digest)) => {
                self.adopt_saved_view(seed, incarnation, &digest);
            }
            other => return Some(other),
        }
        None
    }

    /// Skips a push that does not continue the saved view. The digest then differs.
    fn apply_to_saved_view(
        &mut self,
        seed: SeedSlot,
        previous: Epoch,
        epoch: Epoch,
        changes: Option<Vec<Change>>,
    ) {
        let Some(saved) = &mut self.saved_view else { return };
        let continues = (previous..epoch).contains(&saved.view.epoch)
            && self.services.pending(seed).expand(&saved.catalog);
        let services = self.services.take_pending(seed);
        if let Some(changes) = changes.filter(|_| continues) {
            saved.apply(epoch, changes, services.as_deref());
        }
    }

    /// Treats the saved view as the admission if it equals the seed's view. Otherwise fetches the whole one.
    fn adopt_saved_view(&mut self, seed: SeedSlot, incarnation: Incarnation, digest: &ContentDigest) {
        let Some(saved) = self.saved_view.take().filter(|saved| saved.matches(digest)) else {
            return self.handle_resumed(seed, incarnation, digest);
        };
        let (roster, services) = saved.to_whole();
        self.handle_registration(
            seed,
            Registration::Admitted { incarnation, roster: roster.into() },
            Some(&services),
        );
    }
}
