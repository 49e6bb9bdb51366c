//! Recovery when the seeds have a different history from this peer's view. `seeds/rollback` explains the check.

use std::sync::Arc;

use coterie_common::state::record::TopicUpdate;
use coterie_common::state::rollback::contradicts;
use coterie_common::wire::message::Roster;
use coterie_common::{CatalogUpdate, Ended, Epoch, EventLine, Incarnation, Leaders, MemberId, View};

use crate::core::Counter;
use crate::core::Peer;
use crate::core::cut_off::CutOff;
use crate::core::effect::{Effect, LossReason, SeedSlot};
use crate::core::seeds::{Comparison, Part, PartEpochs, Rollback};
use crate::core::topics::Topics;

/// Lists every part of the seeds' state that a peer holds.
fn known_epochs(view: &View, leaders: &Leaders, topics: &Topics) -> PartEpochs {
    let topics = topics.states().map(|(topic, state)| (Part::Topic(topic.clone()), state.epoch));
    let parts = [(Part::View, view.epoch), (Part::Leaders, leaders.epoch)].into_iter().chain(topics);
    parts.filter(|(_, epoch)| *epoch > Epoch(0)).collect()
}

impl Peer {
    /// Starts or continues the history check. `own` is `None` while this peer joins or leaves.
    pub(super) fn poll_history(&mut self, own: Option<MemberId>) {
        let view = self.membership.view();
        let known = || known_epochs(view, self.elections.leaders(), &self.topics);
        self.seeds.poll_history(&mut self.cx, own, view, known);
    }

    /// Compares what this peer holds with the answer to the read, if the history check has one.
    pub(super) fn poll_history_read(&mut self) {
        let view = self.membership.view();
        let known = || known_epochs(view, self.elections.leaders(), &self.topics);
        let compared = self
            .seeds
            .compare_read(&mut self.cx, view.len(), known, |seed, topic| self.topics.epoch_at(seed, topic));
        if let Err(rollback) = compared {
            self.handle_rollback(&rollback);
        }
    }

    /// Returns whether an admission at `epoch` replaces all that this peer holds, so that no history check is needed.
    pub(super) fn is_replaced_by_admission(&self, epoch: Epoch) -> bool {
        let known = known_epochs(self.membership.view(), self.elections.leaders(), &self.topics);
        known.iter().all(|(part, own)| *part == Part::View && *own <= epoch)
    }

    /// Handles a seed's announcement of the leaders.
    pub(super) fn handle_leaders(&mut self, seed: SeedSlot, leaders: Arc<Leaders>) {
        let known = self.elections.leaders();
        if contradicts(known.as_ref(), leaders.as_ref()) {
            let was_joining = self.membership.is_joining();
            self.handle_rollback(&Rollback { part: Part::Leaders, own: known.epoch, theirs: leaders.epoch });
            if !was_joining {
                return;
            }
        }
        self.seeds.record_leaders(seed, Arc::clone(&leaders));
        self.elections.handle_leaders(&mut self.cx, leaders);
    }

    /// Handles a seed's push of a topic.
    pub(super) fn handle_topic(&mut self, seed: SeedSlot, update: &TopicUpdate) {
        if let Err(own) = self.topics.handle_update(seed, update) {
            self.handle_rollback(&Rollback {
                part: Part::Topic(update.topic.clone()),
                own,
                theirs: update.epoch,
            });
        }
    }

    /// Handles the answer to a linearizable read about `member`.
    pub(super) fn handle_confirmed(
        &mut self,
        seed: SeedSlot,
        member: MemberId,
        epoch: Epoch,
        is_member: bool,
    ) {
        if self.membership.id() != Some(member) {
            return;
        }
        match self.seeds.handle_confirmed(seed, self.membership.view(), epoch, is_member) {
            Some(Comparison::Consistent) => {
                self.topics.handle_history_read(seed);
                self.elections.handle_history_read();
                // A restore of all seeds can discard these records without changing the view.
                self.shard_groups.sender.restart();
                self.tolerance.sender.restart();
            }
            Some(Comparison::Removed) => self.handle_own_removal(epoch, member.incarnation, 1),
            Some(Comparison::Diverged) => self.reset_epochs(epoch),
            None => {}
        }
    }

    /// Handles the answer to a list request.
    pub(super) fn handle_list(&mut self, seed: SeedSlot, roster: &Roster) {
        let services = self.services.take_pending(seed);
        let has_other_services = self.contradicts_catalog(roster, services.as_deref());
        let view = self.membership.view();
        let found = self.seeds.handle_list(&mut self.cx, seed, view, &roster.view(), has_other_services);
        if found == Comparison::Diverged {
            self.reset_epochs(roster.epoch);
        }
    }

    /// Handles a whole view, which a seed sends when it no longer has all the changes that this peer missed.
    pub(super) fn handle_whole_view(
        &mut self,
        seed: SeedSlot,
        roster: Roster,
        ended: &[Ended],
        services: Option<&CatalogUpdate>,
    ) {
        if self.contradicts_view(seed, &roster, ended) {
            let was_joining = self.membership.is_joining();
            self.reset_epochs(roster.epoch);
            if !was_joining {
                return;
            }
        }
        self.apply_whole_view(seed, roster, ended, services);
    }

    /// Discards the view if the admission that `seed` reports cannot belong to the view's history.
    pub(super) fn check_admission(
        &mut self,
        seed: SeedSlot,
        incarnation: Incarnation,
        roster: &Roster,
        services: Option<&CatalogUpdate>,
    ) {
        let view = self.membership.view();
        let own = MemberId { address: self.cx.me, incarnation };
        let reuses_epoch = incarnation.0 <= view.epoch.0 && view.get(own).is_none();
        // An admission at the view's epoch replaces neither the view nor the catalog, and a history check may not follow.
        let has_other_history =
            !self.seeds.is_verified(seed) && (reuses_epoch || self.contradicts_catalog(roster, services));
        if has_other_history || self.contradicts_view(seed, roster, &[]) {
            self.reset_epochs(roster.epoch);
        }
    }

    /// Returns whether `seed` reports that this member ended at an epoch at which the view still has it.
    pub(super) fn end_contradicts_view(&self, seed: SeedSlot, ended_at: Epoch) -> bool {
        self.membership.is_member()
            && ended_at <= self.membership.view().epoch
            && !self.seeds.is_verified(seed)
            && self.seeds.is_newer_than_admission(seed)
    }

    /// Returns whether a committed view contradicts this peer's. This needs no linearizable read, because an old view
    /// of the same history never does.
    fn contradicts_view(&self, seed: SeedSlot, roster: &Roster, ended: &[Ended]) -> bool {
        let view = self.membership.view();
        !view.is_empty() && !self.seeds.is_verified(seed) && !view.is_consistent_with(&roster.view(), ended)
    }

    /// Returns whether `roster` is at the view's epoch and came with other services than this peer has. Two histories
    /// can commit different advertisements of a member and still have equal views.
    fn contradicts_catalog(&self, roster: &Roster, services: Option<&CatalogUpdate>) -> bool {
        let view = self.membership.view();
        roster.epoch == view.epoch && services.is_some_and(|it| self.services.differs_from(it, view))
    }

    /// Applies a whole view, and reports that changes were skipped if it replaces an earlier one.
    pub(super) fn apply_whole_view(
        &mut self,
        seed: SeedSlot,
        roster: Roster,
        ended: &[Ended],
        services: Option<&CatalogUpdate>,
    ) {
        let had_view = self.membership.view().epoch != Epoch(0);
        if had_view && roster.epoch > self.membership.view().epoch {
            self.check_cut_off(&self.membership.view().difference(&roster.view(), ended));
        }
        let from = self.seeds.name_of(seed);
        let delta = self.membership.apply_whole_view(&mut self.cx, from, roster, ended);
        if delta.is_some() {
            let (none, view) = (CatalogUpdate::default(), self.membership.view());
            let catalog = services.unwrap_or(&none);
            self.services.replace(catalog, view);
            self.advertisement.handle_whole_catalog(&mut self.cx, catalog, view.epoch);
            self.instances.handle_whole_catalog(&mut self.cx, catalog, view.epoch);
        }
        if let Some(delta) = delta.as_ref().filter(|_| had_view) {
            delta.changes().iter().for_each(|change| self.count_change(change));
            self.cx.emit(Effect::ChangesSkipped);
            if delta.changes().is_empty() {
                self.cx.emit(Effect::Changed { epoch: self.membership.view().epoch, changes: Vec::new() });
            }
        }
        self.handle_view_delta(delta);
    }

    /// Handles a rollback that the seeds' view at epoch `theirs` proves.
    pub(super) fn reset_epochs(&mut self, theirs: Epoch) {
        self.handle_rollback(&Rollback { part: Part::View, own: self.membership.view().epoch, theirs });
    }

    /// Discards all state from the seeds, whichever part proves the rollback. A member rejoins on new sessions with a new
    /// incarnation. A joiner keeps its sessions.
    fn handle_rollback(&mut self, Rollback { part, own, theirs }: &Rollback) {
        // A leaving peer does not rejoin. It keeps its view, because no changes lead to the seeds'.
        if self.membership.is_leaving() {
            return;
        }
        let members = self.membership.view().len();
        self.forget_history(false);
        self.cx.count(Counter::EpochResets);
        self.cx.log(EventLine::new("EPOCHS_RESET").with("from", *own).with("to", *theirs));
        self.cx.warn(format!(
            "the seeds' {part} at epoch {theirs} does not continue this peer's {part} at epoch {own}. The seeds \
             were probably restored from an older copy, so epochs and incarnations may repeat. Rejoining"
        ));
        if self.membership.is_member() {
            self.drop_links();
            // All members rejoin at about the same time, so use the delay for a mass removal.
            let pause = self.membership.begin_rejoin(&mut self.cx, members);
            self.seeds.restart_sessions(&mut self.cx);
            self.seeds.delay_registration(self.cx.now + pause);
        }
        self.seeds.forget_history();
        self.membership.forget_view(&mut self.cx);
        self.gossip.reset_epochs(self.membership.run_id());
    }

    /// Resets the modules that hold records or pushed state, after a rollback or a change of cluster. A successor cluster
    /// continues the view, so the catalog stays in that case.
    pub(super) fn forget_history(&mut self, is_successor: bool) {
        self.rejoin.handle_new_history(self.membership.view(), self.services.catalog(), is_successor);
        self.elections.handle_cluster_changed(&mut self.cx);
        self.shard_groups.handle_removed(&mut self.cx, LossReason::ClusterChanged);
        self.topics.forget_history();
        self.tolerance.sender.handle_removed();
        self.cut_off = CutOff::default();
        if !is_successor {
            self.services.forget_history();
            self.advertisement.handle_removed();
            self.instances.sender.handle_removed();
        }
    }
}
